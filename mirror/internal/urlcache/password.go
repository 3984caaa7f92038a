package urlcache

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
	"github.com/tapestry-dolr/tapestry/mirror/internal/responses"
)

// scopesPasswords matches the clients that send a password only to the URLs for which they have it.
var scopesPasswords = regexp.MustCompile(`^(npm|pnpm|yarn)/`)

// MayBeForOther reports whether the Authorization of a request may be meant for another origin, and
// is therefore withheld until this one asks for it. All origins have the mirror's host and port, so
// pip, uv and others send each the password of any. Clients configure a token by URL.
func MayBeForOther(r *http.Request) bool {
	credential := r.Header.Get("Authorization")
	isPassword := strings.HasPrefix(strings.ToLower(credential), "basic ")
	// npm also sends that of its registry for a dependency that is given as a URL of the same server.
	isOutsideRegistry := r.Header.Get("Pacote-Req-Type") == "tarball" && !strings.Contains(r.URL.Path, "/-/")
	return (isPassword && !scopesPasswords.MatchString(r.UserAgent())) || (credential != "" && isOutsideRegistry)
}

// A challenge is an origin, and the name of a password that a client has presented for it. The
// name derives from a principal, which is slow to guess. It is private, so peers cannot request it.
type challenge struct {
	origin   string
	password responses.Name
}

// otherOwner returns the origin that has accepted the password, if any, and whether that is not the
// one of asked.
func (c *Cache) otherOwner(asked challenge) (owner string, isOther bool) {
	owner, ok := c.owners.Get(asked.password)
	if !ok {
		r, _ := c.Records.Get(asked.password)
		owner = string(r.Body)
	}
	return owner, owner != "" && owner != asked.origin
}

var errChallenged = errors.New("the origin asks for the password")

// maxReplay is the size up to which a request's body is kept, to send it again with the password.
const maxReplay = 16 << 20

// Serve responds as the origin would. It returns an error only if it has written nothing.
func (c *Cache) Serve(w http.ResponseWriter, r Request) error {
	if !MayBeForOther(r.Request) || r.Proxied {
		return c.serve(w, r, nil, ordinary)
	}
	p, err := c.Gate.Identify(r.Context(), "any origin", r.Header.Get("Authorization"))
	if err != nil {
		return err
	}
	r.challenge = challenge{r.Target.Scheme + "://" + origin.NormalHost(r.Target), responses.Key{Method: "OWNER"}.For(string(p))}
	owner, isForOther := c.otherOwner(r.challenge)
	if c.Gate.GetsPasswords(r.Target) {
		return c.serve(w, r, nil, ordinary)
	}
	if isForOther || (owner == "" && !c.challenged.Has(r.challenge)) {
		body, err := io.ReadAll(io.LimitReader(r.Body, maxReplay))
		if err != nil {
			return err
		}
		anonymous := r.withoutPassword()
		anonymous.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body), r.Body))
		r.Body = io.NopCloser(bytes.NewReader(body))
		if err := c.serve(w, anonymous, &r, ordinary); err != errChallenged {
			return err
		}
		if len(body) == maxReplay {
			http.Error(w, "tapestry mirror: the origin has asked for your password only now; repeat the request", http.StatusServiceUnavailable)
			return nil
		}
	}
	c.awaitProbes(r.Context(), r.challenge)
	if _, isForOther := c.otherOwner(r.challenge); isForOther {
		return c.Serve(w, r)
	}
	return c.serve(w, r, nil, challenged)
}

// awaitProbes waits for the probes that may show a password to belong to another origin.
func (c *Cache) awaitProbes(ctx context.Context, asked challenge) {
	for done, value := range c.probes.Range {
		if other := value.(challenge); other.password == asked.password && other.origin != asked.origin {
			select {
			case <-done.(chan struct{}):
			case <-ctx.Done(): // The request then sends nothing.
			}
		}
	}
}

func (r Request) withoutPassword() Request {
	r.Request = r.Clone(r.Context())
	r.Header.Del("Authorization")
	return r
}

func (c *Cache) serve(w http.ResponseWriter, r Request, withheld *Request, role role) error {
	u, err := c.newRequest(w, r)
	if err != nil {
		return err
	}
	u.withheld, u.role = withheld, role
	return u.run()
}

// explainRefusal handles a response that may be due to the withheld password, and reports whether
// it has.
func (u *request) explainRefusal(resp *http.Response) (_ bool, err error) {
	host, status := u.Target.Host, resp.StatusCode
	if status == http.StatusNotFound && !u.hasCredentials() && u.cache.Gate.GetsPasswords(u.Target) {
		u.advise(status, "the client has sent no password for the private origin "+host+"; it must look that up by the mirror's address")
	}
	got, isRedirect := answerOf(resp), resp.Header.Get("Location") != "" && status/100 == 3
	if u.withheld == nil || !(got.refuses() || isRedirect) {
		return false, nil
	}
	reason := host + " has not asked for it; if it is a private server"
	owner, isForOther := u.cache.otherOwner(u.challenge)
	canStop := u.isProjectPage() && strings.HasPrefix(u.UserAgent(), "pip/")
	known, _ := u.cache.challenged.Get(u.challenge)
	isPrivate := status == http.StatusUnauthorized || ((canStop || !isForOther) && (known == got || u.askRoot(u.whole) == got))
	if isPrivate {
		u.cache.challenged.Put(u.challenge, got)
	}
	switch {
	case isPrivate && !isForOther:
		return true, errChallenged
	case isRedirect && !isPrivate:
		return false, nil
	case isForOther:
		reason = owner + " has accepted it; if it is for " + host + " too"
	}
	advice := "the password was not sent, because " + reason + ", start the daemon with --mirror-private-origin " + host
	u.advise(status, advice)
	u.w.Header().Set("Npm-Notice", advice) // npm prints this header, and not the body.
	u.w.Header()["Www-Authenticate"] = resp.Header["Www-Authenticate"]
	if isPrivate && canStop {
		// After any failure, pip may take a public package of the same name. But it stops at a URL that
		// it cannot open, and prints that.
		u.w.Header().Set("Location", "tapestry-mirror:password-withheld;the-daemon-needs:--mirror-private-origin="+host+
			";if-that-index-is-public:reach-it-by-another-name-of-the-mirror,such-as-localhost,without-a-password")
		status = http.StatusFound
	}
	http.Error(u.w, "tapestry mirror: "+http.StatusText(resp.StatusCode)+"; "+advice, status)
	return true, nil
}

// noteOwner records that the origin has accepted the client's password, if it has needed it.
// The probes for that would double the delay of a slow origin, so the client does not wait.
func (u *request) noteOwner(status int) {
	if !MayBeForOther(u.Request.Request) || u.Proxied {
		return
	}
	c, sent := u.cache, u.challenge
	owner, isForOther := c.otherOwner(sent)
	if isForOther {
		return
	}
	prober, done := u.clone(), make(chan struct{})
	c.probes.Store(done, sent)
	c.group.Go(func() { // A stopped group leaves done open, so that a closed mirror sends the password nowhere else.
		defer close(done)
		defer c.probes.Delete(done)
		if owner != "" || prober.neededPassword(status) {
			c.owners.Put(sent.password, sent.origin)
			c.put(sent.password, responses.Response{Status: http.StatusOK, Body: []byte(sent.origin), Time: time.Now()}) // It also defers the eviction.
		}
	})
}

// neededPassword reports whether an origin that has responded with status has accepted the
// password, and refuses clients without it. A public origin accepts any.
func (u *request) neededPassword(status int) bool {
	succeeded := status/100 == 2 || status == http.StatusNotModified
	if !succeeded && status != http.StatusNotFound && status/100 != 3 {
		return false
	}
	if refusal, _ := u.cache.challenged.Get(u.challenge); refusal.status == http.StatusUnauthorized {
		return true
	}
	anonymous := u.withoutPassword().Header
	if !succeeded { // Some origins also refuse that way.
		without := u.askRoot(anonymous)
		if !without.refuses() && without.location == "" {
			return false
		}
		root := u.askRoot(u.whole).status
		return root == http.StatusOK || (root == http.StatusNotFound && without.status == http.StatusUnauthorized)
	}
	if u.Method != http.MethodGet && u.Method != http.MethodHead {
		return false
	}
	without := u.probe(u.Method, u.Target, firstByte(anonymous), u.cache.publicFiles)
	return without.refuses() || (without.location != "" && without == u.askRoot(anonymous)) // a sign-in page
}

// isProjectPage reports whether the request is for a project of a Python index (PEP 503).
func (u *request) isProjectPage() bool {
	isPython := strings.HasPrefix(u.UserAgent(), "pip/") || strings.Contains(u.Header.Get("Accept"), "application/vnd.pypi.simple")
	return isPython && u.Method == http.MethodGet && len(u.Target.Path) > 1 && strings.HasSuffix(u.Target.Path, "/")
}

// An answer is a status, and the target of a redirect without its query.
type answer struct {
	status   int
	location string
}

func (a answer) refuses() bool {
	return a.status == http.StatusUnauthorized || a.status == http.StatusForbidden || a.status == http.StatusNotFound
}

func answerOf(resp *http.Response) answer {
	location, _, _ := strings.Cut(resp.Header.Get("Location"), "?")
	return answer{resp.StatusCode, location}
}

// askRoot requests the root of the index whose project the client wants. It returns the zero value
// if there is none, or that fails. It asks for no range, because some servers then send their page
// for 404 with status 206.
func (u *request) askRoot(header http.Header) answer {
	if !u.isProjectPage() {
		return answer{}
	}
	return u.probe(http.MethodGet, u.Target.ResolveReference(&url.URL{Path: "../"}), header, u.cache.publicRoots)
}

// probe sends a request and discards the body of the response. It returns the zero value if that
// fails, or if public shows that anonymous clients have recently got the URL. It outlasts the
// client, which may try again.
func (u *request) probe(method string, target *url.URL, header http.Header, public *lru.TTLMap[string, struct{}]) answer {
	isAnonymous := header.Get("Authorization") == "" && header.Get("Cookie") == ""
	if isAnonymous && public.Has(target.String()) {
		return answer{}
	}
	// A refusal takes no longer than that of the project, but a list of all projects may.
	ctx, cancel := context.WithTimeout(u.cache.group.Context(), origin.MinWait+2*time.Since(u.arrived))
	defer cancel()
	q := &http.Request{Method: method, URL: target, Header: header}
	resp, err := origin.Forwarder{Client: u.cache.Origin, Identified: true, Remote: u.Remote}.RoundTrip(q.WithContext(ctx))
	if err != nil {
		return answer{}
	}
	resp.Body.Close()
	if isAnonymous && resp.StatusCode/100 == 2 {
		public.Put(target.String(), struct{}{})
	}
	return answerOf(resp)
}

// advise warns once per host, because a client may turn to a public package of the same name.
func (u *request) advise(status int, advice string) {
	if !u.cache.advised.Has(u.Target.Host) {
		u.cache.advised.Put(u.Target.Host, struct{}{})
		u.cache.log.Warnw("a client's request has failed, and "+advice, "status", status)
	}
}
