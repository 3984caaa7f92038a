package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
)

// repository is a repository of a registry.
type repository struct{ host, name string }

// The names of repositories and tags, by the OCI distribution specification.
var (
	nameForm = regexp.MustCompile(`^[a-z0-9]+([._-]+[a-z0-9]+)*(/[a-z0-9]+([._-]+[a-z0-9]+)*)*$`)
	tagForm  = regexp.MustCompile(`^[a-zA-Z0-9_][a-zA-Z0-9._-]{0,127}$`)
)

var hostForm = regexp.MustCompile(`^([A-Za-z0-9.-]+|\[[0-9A-Fa-f:]+\])(:[0-9]+)?$`)

// repositoryOf finds the repository that a client means: ns names the registry. Without it, the
// first part of the name does if it looks like a host. Otherwise it is Docker Hub, as Docker's own
// clients mean it.
func repositoryOf(ns, name string) (repository, error) {
	if ns == "" {
		ns = "docker.io"
		if first, rest, ok := strings.Cut(name, "/"); ok && (strings.ContainsAny(first, ".:") || first == "localhost") {
			ns, name = first, rest
		}
	}
	if !hostForm.MatchString(ns) {
		return repository{}, fmt.Errorf("%q is no name of a registry", ns)
	}
	if !nameForm.MatchString(name) {
		return repository{}, fmt.Errorf("%q is no name of a repository", name)
	}
	return repository{strings.ToLower(ns), name}, nil
}

// url returns the address of something in the repository. Registries on this machine are asked
// without TLS, all others with it.
func (r repository) url(rest string) string {
	at, scheme := r.host, "https"
	if at == "docker.io" || at == "index.docker.io" {
		at = "registry-1.docker.io"
	}
	if onLoopback(at) {
		scheme = "http"
	}
	return (&url.URL{Scheme: scheme, Host: at, Path: "/v2/" + r.name + "/" + rest}).String()
}

func onLoopback(at string) bool {
	name := strings.Trim(at, "[]")
	if h, _, err := net.SplitHostPort(at); err == nil {
		name = h
	}
	ip := net.ParseIP(name)
	return name == "localhost" || ip != nil && ip.IsLoopback()
}

// mayAsk reports whether the mirror may ask a host.
func (m *Mirror) mayAsk(at string) bool {
	if len(m.cfg.Origins) == 0 {
		return true
	}
	for _, pattern := range m.cfg.Origins {
		if ok, err := path.Match(strings.ToLower(pattern), strings.ToLower(at)); ok && err == nil {
			return true
		}
	}
	return false
}

// OriginError is an answer of an origin that is no success. The client gets it as it is.
type OriginError struct {
	Status int
	Header http.Header
	Text   []byte
}

// Error returns the origin's own words.
func (e *OriginError) Error() string {
	return fmt.Sprintf("the origin answers %d: %s", e.Status, e.Text)
}

// down reports whether another try may succeed: the origin could not be asked, or not now.
func down(err error) bool {
	var said *OriginError
	if errors.Is(err, errNotContent) || errors.Is(err, errUnverified) {
		return false
	}
	return !errors.As(err, &said) || said.Status >= 500 || said.Status == http.StatusTooManyRequests
}

// errTokenServer marks a 401 that is due to an outage of the registry's token server.
var errTokenServer = errors.New("the token server is unavailable")

// denied reports whether the origin has refused a request, which revokes its earlier responses.
func denied(err error) bool {
	var said *OriginError
	if !errors.As(err, &said) || errors.Is(err, errTokenServer) {
		return false
	}
	return slices.Contains([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound, http.StatusGone}, said.Status)
}

// isWebPage reports whether a response is a page for people, such as a sign-in or maintenance page.
// HTML files that a registry or hub stores come with a digest or a commit.
func isWebPage(header http.Header) bool {
	media, _, _ := strings.Cut(strings.ToLower(header.Get("Content-Type")), ";")
	media = strings.TrimSpace(media)
	return (media == "text/html" || media == "application/xhtml+xml") &&
		header.Get("Docker-Content-Digest") == "" && header.Get("X-Repo-Commit") == ""
}

// maxErrorText is how much of an origin's error is passed on, in bytes.
const maxErrorText = 64 << 10

// origins asks the origins.
type origins struct {
	client *http.Client
	tokens *lru.Cache[string, token] // for everybody, by repository
}

// token lets everybody read a public repository, for a while.
type token struct {
	authorization string
	until         time.Time
}

// answerTime is how long an origin may take to begin its answer.
const answerTime = 30 * time.Second

func newOrigins(t http.RoundTripper) *origins {
	if t == nil {
		usual := http.DefaultTransport.(*http.Transport).Clone()
		usual.ResponseHeaderTimeout, usual.DisableCompression = answerTime, true
		t = usual
	}
	return &origins{client: &http.Client{Transport: t}, tokens: newCache[string, token](maxTokens)}
}

// ask asks an origin something, with the client's authorization. Without one it gets a token for
// everybody if a registry wants that. Any answer but a success is an *OriginError.
func (o *origins) ask(ctx context.Context, q question) (*http.Response, error) {
	anonymous := q.header.Get("Authorization") == ""
	if anonymous {
		if known := o.known(q.at); known != "" {
			q.header = withAuthorization(q.header, known)
		}
	}
	got, err := o.send(ctx, q)
	var said *OriginError
	if !anonymous || !errors.As(err, &said) || said.Status != http.StatusUnauthorized {
		return got, err
	}
	authorization, failed := o.authorization(ctx, q.at, said.Header.Get("WWW-Authenticate"))
	if failed != nil {
		if !errors.Is(failed, errNoTokens) && down(failed) {
			err = fmt.Errorf("%w: %w", errTokenServer, err)
		}
		return nil, err
	}
	q.header = withAuthorization(q.header, authorization)
	return o.send(ctx, q)
}

func withAuthorization(header http.Header, authorization string) http.Header {
	header = header.Clone()
	header.Set("Authorization", authorization)
	return header
}

func (o *origins) send(ctx context.Context, q question) (*http.Response, error) {
	r, err := http.NewRequestWithContext(ctx, q.method, q.at, bytes.NewReader(q.body))
	if err != nil {
		return nil, err
	}
	r.Header = q.header.Clone()
	asks := *o.client
	asks.CheckRedirect = stayOutside
	if q.redirects {
		asks.CheckRedirect = stayThere
	}
	got, err := asks.Do(r)
	if err != nil {
		return nil, err
	}
	if got.StatusCode < 300 || q.redirects && got.StatusCode < 400 {
		return got, nil
	}
	defer got.Body.Close()
	text, err := io.ReadAll(io.LimitReader(got.Body, maxErrorText))
	if err != nil {
		return nil, err
	}
	return nil, &OriginError{Status: got.StatusCode, Header: got.Header, Text: text}
}

const (
	// soon is how long an origin may take if what it has said before would do. Clients of model hubs
	// wait for ten seconds.
	soon = 5 * time.Second
	// silentTime is for how long it is not asked then.
	silentTime = 30 * time.Second
)

var errSilent = errors.New("the origin did not answer a moment ago")

// askSoon asks an origin. If it is known what the origin has said before, it has to answer soon.
func (m *Mirror) askSoon(ctx context.Context, q question, known bool) (*http.Response, error) {
	if !known {
		return m.origins.ask(ctx, q)
	}
	return m.askInTime(ctx, q, m.silent.note)
}

// askInTime sends a request that fails if the origin is known to be silent, or does not respond
// within soon. In the latter case it calls onTimeout, if that is not nil, with the origin's host.
func (m *Mirror) askInTime(ctx context.Context, q question, onTimeout func(host string)) (*http.Response, error) {
	at, err := url.Parse(q.at)
	if err != nil {
		return nil, err
	}
	if m.silent.has(at.Host, silentTime) {
		return nil, errSilent
	}
	ctx, cancel := context.WithCancel(ctx)
	late := time.AfterFunc(soon, cancel)
	got, err := m.origins.ask(ctx, q)
	inTime := late.Stop()
	if !inTime && onTimeout != nil {
		onTimeout(at.Host)
	}
	if err == nil && inTime {
		got.Body = ending{got.Body, cancel}
		return got, nil
	}
	cancel()
	if err == nil { // it came just as its time was over
		got.Body.Close()
		err = errSilent
	}
	return nil, err
}

// ending is the body of an answer, which ends something when it is closed.
type ending struct {
	io.ReadCloser
	end func()
}

// Close closes the body.
func (e ending) Close() error {
	defer e.end()
	return e.ReadCloser.Close()
}

// stayThere follows redirects only within one host.
func stayThere(next *http.Request, before []*http.Request) error {
	if next.URL.Host != before[0].URL.Host || len(before) > 5 {
		return http.ErrUseLastResponse
	}
	return nil
}

// stayOutside follows redirects, as to the servers that keep the files of a registry. But no origin
// elsewhere leads this machine to what listens only for itself.
func stayOutside(next *http.Request, before []*http.Request) error {
	if len(before) > 5 {
		return errors.New("too many redirects")
	}
	ip := net.ParseIP(next.URL.Hostname())
	if onLoopback(next.URL.Host) && !onLoopback(before[0].URL.Host) || ip != nil && (ip.IsLinkLocalUnicast() || ip.IsUnspecified()) {
		return fmt.Errorf("a redirect to %s, which is on this machine or its link", next.URL.Host)
	}
	return nil
}

// place is the part of an address for which a token counts: all of one repository.
func place(at string) string {
	for _, kind := range []string{"/manifests/", "/blobs/", "/referrers/", "/tags/"} {
		if i := strings.LastIndex(at, kind); i >= 0 {
			return at[:i]
		}
	}
	return at
}

func (o *origins) known(at string) string {
	if t, ok := o.tokens.Get(place(at)); ok && time.Now().Before(t.until) {
		return t.authorization
	}
	return ""
}

var errNoTokens = errors.New("the registry gives no tokens")

var challengePart = regexp.MustCompile(`([a-z]+)="([^"]*)"`)

const (
	// tokenLife is how long a token counts if the registry does not say.
	tokenLife = time.Minute
	maxTokens = 10_000
)

// authorization gets a token that everybody can have, from where the registry says.
func (o *origins) authorization(ctx context.Context, at, challenge string) (string, error) {
	scheme, rest, _ := strings.Cut(challenge, " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return "", errNoTokens
	}
	parts := url.Values{}
	for _, part := range challengePart.FindAllStringSubmatch(rest, -1) {
		parts.Set(part[1], part[2])
	}
	realm, err := url.Parse(parts.Get("realm"))
	if err != nil || realm.Scheme != "https" && !(realm.Scheme == "http" && onLoopback(realm.Host)) {
		return "", fmt.Errorf("realm %q: want an https address", parts.Get("realm"))
	}
	parts.Del("realm")
	realm.RawQuery = parts.Encode()
	got, err := o.send(ctx, question{method: http.MethodGet, at: realm.String(), header: http.Header{}})
	if err != nil {
		return "", err
	}
	defer got.Body.Close()
	var given struct {
		Token       string `json:"token"`
		AccessToken string `json:"access_token"`
		ExpiresIn   int    `json:"expires_in"`
	}
	if err := json.NewDecoder(io.LimitReader(got.Body, maxErrorText)).Decode(&given); err != nil {
		return "", err
	}
	if given.Token == "" {
		given.Token = given.AccessToken
	}
	life := max(time.Duration(given.ExpiresIn)*time.Second, tokenLife)
	o.tokens.Add(place(at), token{"Bearer " + given.Token, time.Now().Add(life * 9 / 10)})
	return "Bearer " + given.Token, nil
}
