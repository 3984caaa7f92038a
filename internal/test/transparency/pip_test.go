//go:build long

package transparency

import (
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"
)

// indexDomain ends the host names of the Python indexes.
const indexDomain = ".index.example"

// An index is a Python package index. Its version of a project is its own name.
type index struct {
	Name     string // higher names have higher versions
	Projects []string
	Password string // empty for a public index
	Refusal  int    // the status without the password; 302 leads to a sign-in page
	Rootless bool   // it has no page /simple/
	Delay    time.Duration
}

func (x *index) host() string { return x.Name + indexDomain }

var projects = []string{"one", "two", "three"}

// drawIndexes returns a public index and one or two more, in the order in which pip asks them.
func drawIndexes(rng *rand.Rand) (all []*index) {
	for i, name := range []string{"a", "b", "c"}[:pick(rng, 2, 3, 3)] {
		x := &index{Name: name, Delay: pick(rng, 10*ms, 10*ms, 10*ms, 4000*ms, 8000*ms)}
		x.Projects = slices.DeleteFunc(slices.Clone(projects), func(string) bool { return rng.IntN(3) == 0 })
		if i > 0 && rng.IntN(5) > 0 {
			x.Password, x.Refusal = "of-"+name, pick(rng, 401, 401, 403, 404, 404, 302)
		}
		x.Rootless = rng.IntN(3) == 0
		all = append(all, x)
	}
	if len(all) == 3 && all[1].Password != "" && all[2].Password != "" && rng.IntN(3) == 0 {
		all[2].Password = all[1].Password
	}
	rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// serveIndex responds for one of the indexes.
func (o *origins) serveIndex(w http.ResponseWriter, r *http.Request, viaMirror bool) {
	x := o.indexes[slices.IndexFunc(o.indexes, func(x *index) bool { return x.host() == r.Host })]
	_, password, _ := r.BasicAuth()
	if password != "" {
		o.update(func() { o.seen[access{r.Host, password, viaMirror}] = true })
	}
	sleep(r.Context(), x.Delay)
	w.Header().Set("Content-Type", "text/html")
	switch kind, project, _ := strings.Cut(strings.Trim(r.URL.Path, "/"), "/"); {
	case kind == "login":
		io.WriteString(w, "sign in")
	case x.Password != "" && password != x.Password && x.Refusal == http.StatusFound:
		http.Redirect(w, r, "/login?next="+r.URL.Path, x.Refusal)
	case x.Password != "" && password != x.Password:
		w.WriteHeader(x.Refusal)
	case slices.Contains(x.Projects, project), r.URL.Path == "/simple/" && !x.Rootless:
		io.WriteString(w, x.Name)
	default:
		w.WriteHeader(http.StatusNotFound)
	}
}

// A pip models pip 23.0 with --no-input. It keeps the latest password of each server, and sends
// that for URLs that have none.
type pip struct {
	client *http.Client
	prefix string // precedes the host of an index
	logins map[string][2]string
}

// get returns the body of a success. pip skips an index that fails, but an error ends it.
func (p *pip) get(url, password string) (string, error) {
	r, _ := http.NewRequest(http.MethodGet, p.prefix+url, nil)
	r.Header = http.Header{"User-Agent": {"pip/23.0"}, "Accept": {"application/vnd.pypi.simple.v1+html"}}
	if password != "" {
		host, _, _ := strings.Cut(url, "/")
		p.logins[r.Host] = [2]string{host + "+joe", password}
	}
	if login, ok := p.logins[r.Host]; ok {
		r.SetBasicAuth(login[0], login[1])
	}
	for range 6 {
		resp, err := p.client.Do(r)
		if err != nil && strings.Contains(err.Error(), "timeout") {
			continue
		}
		if err != nil {
			return "", err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if resp.StatusCode != http.StatusOK || string(body) == "sign in" {
			return "", nil
		}
		return string(body), err
	}
	return "", nil
}

// install returns the index from which pip has installed a project, or "" if it has failed.
func (p *pip) install(indexes []*index, project string) string {
	var best string
	for _, x := range indexes {
		version, err := p.get(x.host()+"/simple/"+project+"/", x.Password)
		if err != nil {
			return ""
		}
		best = max(best, version)
	}
	if best != "" {
		best, _ = p.get(best+indexDomain+"/files/"+project, "")
	}
	return best
}

// installWithPip installs all projects from several indexes, directly and through a mirror.
func (h *history) installWithPip() {
	newPip := func(l *listener, prefix string) *pip {
		transport := &http.Transport{ResponseHeaderTimeout: timeouts["pip/25.0"], DisableKeepAlives: true}
		transport.DialContext = h.origins.dialer(l)
		return &pip{&http.Client{Transport: transport}, prefix, map[string][2]string{}}
	}
	indexes := h.origins.indexes
	direct, mirrored := newPip(h.direct, "http://"), newPip(pick(h.rng, h.mirrors...), prefix)
	// pip has one login for the mirror, so it may not get the files of a second private index.
	mayFail := len(slices.DeleteFunc(slices.Clone(indexes), func(x *index) bool { return x.Password == "" })) > 1
	for _, project := range projects {
		want, got := direct.install(indexes, project), mirrored.install(indexes, project)
		h.t.Logf("pip installs %s from %q; directly from %q", project, got, want)
		if got != want && (got != "" || !mayFail) {
			h.violate(1, "pip installs %s from %q, but directly from %q", project, got, want)
		}
	}
}
