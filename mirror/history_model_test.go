package mirror_test

import (
	"slices"
)

// accessModel says who may get which bytes from a mirror (rule 2), and who must get which image
// during an outage (rule 3). It sees only the registry's decisions and the results of pulls.
type accessModel struct {
	privateOverlay bool
	private        map[string]bool     // by repository
	content        map[string][]string // digests by repository
	rights         map[reader]*rights
	// latest is the image that a repository's tag has last named, by reader without a password.
	latest map[reader]image
	// throttled means that the registry responds with 429, so that a client gets only its own images.
	throttled bool
}

// reader is a password, or none, in a repository, as a machine knows it.
type reader struct {
	machine        int
	repo, password string
}

type rights struct {
	refused bool     // by the latest decision
	chosen  bool     // admitted while the repository was private
	visible []string // the content of the repository at the latest admission
	pulled  bool     // a pull has worked since the latest refusal
	own     image    // of the latest pull
}

func newAccessModel(privateOverlay bool) *accessModel {
	return &accessModel{privateOverlay, map[string]bool{}, map[string][]string{}, map[reader]*rights{}, map[reader]image{}, false}
}

// view returns the key for what r's machine knows. The members of a private overlay know the same.
func (m *accessModel) view(r reader) reader {
	if m.privateOverlay {
		r.machine = 0
	}
	return r
}

func (m *accessModel) of(r reader) *rights {
	if m.rights[m.view(r)] == nil {
		m.rights[m.view(r)] = &rights{}
	}
	return m.rights[m.view(r)]
}

func (r reader) anonymous() reader { return reader{r.machine, r.repo, ""} }

// decide records a decision of the registry about a request from a mirror.
func (m *accessModel) decide(r reader, admitted bool) {
	rights := m.of(r)
	rights.refused = !admitted
	if admitted {
		rights.chosen = rights.chosen || m.private[r.repo]
		rights.visible = m.content[r.repo]
	} else {
		rights.pulled = false
	}
}

// may reports whether a client may get a blob, whichever repository it names.
func (m *accessModel) may(client reader, digest string) bool {
	for r, rights := range m.rights { // unordered: any one suffices
		has := slices.Contains(rights.visible, digest) || (rights.chosen && !m.throttled && slices.Contains(m.content[r.repo], digest))
		own := r.password == client.password && r.machine == m.view(client).machine
		// An open overlay cannot withdraw what was public.
		if has && (own || r.password == "") && (!rights.refused || (r.password == "" && !m.privateOverlay)) {
			return true
		}
	}
	return false
}

// effective returns the reader whose rights matter for r.
func (m *accessModel) effective(r reader) reader {
	if m.private[r.repo] {
		return r
	}
	return r.anonymous()
}

func (m *accessModel) pulled(r reader, i image) {
	m.of(m.effective(r)).pulled = true
	m.of(r).own = i
	m.latest[m.view(r.anonymous())] = i
}

// forget withdraws all promises about a repository until it is pulled again.
func (m *accessModel) forget(repo string) {
	for r, rights := range m.rights { // unordered: they are independent
		rights.pulled = rights.pulled && r.repo != repo
	}
}

// must returns the image that r must get by its tag during an outage.
func (m *accessModel) must(r reader) (image, bool) {
	if m.throttled && m.private[r.repo] {
		return m.of(r).own, m.of(r).pulled
	}
	return m.latest[m.view(r.anonymous())], m.of(m.effective(r)).pulled
}
