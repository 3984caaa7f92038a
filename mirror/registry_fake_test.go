package mirror_test

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing/iotest"
	"time"
)

// quirks are ways in which real registries differ.
type quirks struct {
	Tokens         bool          // a token service instead of Basic authentication
	TwoChallenges  bool          // Basic is offered before Bearer
	NoScope        bool          // the challenge names no scope
	HidePrivate    bool          // 404 instead of 401 for a token without access
	SignIn         bool          // a redirect to a sign-in page instead of 401
	NoBlobHead     bool          // 401 for HEAD on blobs
	NoManifestHead bool          // 405 for HEAD on manifests
	NoDigest       bool          // no Docker-Content-Digest
	Chunked        bool          // no Content-Length for GET
	IgnoreRange    bool          // 200 for range requests
	Storage        string        // the URL to which blobs are redirected, signed for GET only
	TokenTTL       time.Duration // after which a token gets 400; 0 for never
	Pause          time.Duration
	CutAfter       int // bytes of a response after which the connection breaks; 0 for never
}

const (
	fakeHost   = "reg.example"
	aliceBasic = "Basic YWxpY2U6c2VjcmV0" // alice:secret
)

// fakeRegistry is an http.RoundTripper for a registry with its token service and storage. Only
// alice may read the repositories below private/.
type fakeRegistry struct {
	mu sync.Mutex
	quirks
	content    map[string][]byte // by repository and digest
	tags       map[string]string // digests by repository and tag
	tokens     map[string]fakeToken
	revoked    bool // alice has lost her access
	allPrivate bool
	// policy, if not nil, decides who may read. It is called with the lock.
	policy func(r *http.Request, repo, password string) bool
	// signedRights, if not nil, decides what a token allows when it is issued. That overrides
	// policy for the token's lifetime. It is called with the lock.
	signedRights   func(repo, password string) bool
	quotaExhausted bool // anonymous requests get 429
	tagDelay       time.Duration
	// outage, if not nil, replaces the response. It is called without the lock.
	outage    func(*http.Request) (*http.Response, error)
	requests  []string
	blobBytes int
	leaks     []string // requests that took a credential elsewhere
}

type fakeToken struct {
	password, scope string
	issued          time.Time
	allowed         bool // by signedRights
}

func newFakeRegistry(q quirks) *fakeRegistry {
	return &fakeRegistry{quirks: q, content: map[string][]byte{}, tags: map[string]string{}, tokens: map[string]fakeToken{}}
}

func (f *fakeRegistry) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

// takeCounts returns and resets the requests and the bytes of blobs so far.
func (f *fakeRegistry) takeCounts() (requests []string, blobBytes int) {
	f.set(func() { requests, blobBytes, f.requests, f.blobBytes = f.requests, f.blobBytes, nil, 0 })
	return requests, blobBytes
}

// image is the content of a pushed or pulled image.
type image struct {
	manifest []byte
	blobs    [][]byte // the config first
}

func (i image) equal(other image) bool {
	return bytes.Equal(i.manifest, other.manifest) && bytes.Equal(bytes.Join(i.blobs, nil), bytes.Join(other.blobs, nil))
}

func manifestOf(blobs ...[]byte) []byte {
	var parts []string
	for _, b := range blobs {
		parts = append(parts, fmt.Sprintf(`{"digest":%q,"size":%d}`, digestOf(b), len(b)))
	}
	return fmt.Appendf(nil, `{%s,"config":%s,"layers":[%s]}`, ociManifest, parts[0], strings.Join(parts[1:], ","))
}

// push adds an image with the tag "latest".
func (f *fakeRegistry) push(repo string, layers ...[]byte) image {
	i := image{blobs: append([][]byte{fmt.Appendf(nil, `{"diff_ids":[%q]}`, digestOf(layers[0]))}, layers...)}
	i.manifest = manifestOf(i.blobs...)
	f.pushManifest(repo, i.manifest)
	f.set(func() {
		for _, b := range i.blobs {
			f.content[repo+"@"+digestOf(b)] = b
		}
	})
	return i
}

// pushManifest adds a manifest without checking that the repository has its parts.
func (f *fakeRegistry) pushManifest(repo string, manifest []byte) {
	f.set(func() { f.content[repo+"@"+digestOf(manifest)], f.tags[repo+":latest"] = manifest, digestOf(manifest) })
}

// sleep waits for d, unless the request is canceled first.
func sleep(r *http.Request, d time.Duration) error {
	select {
	case <-time.After(d): // bubble: the calling test's
		return nil
	case <-r.Context().Done():
		return r.Context().Err()
	}
}

// RoundTrip implements http.RoundTripper.
func (f *fakeRegistry) RoundTrip(r *http.Request) (*http.Response, error) {
	var outage func(*http.Request) (*http.Response, error)
	var delay time.Duration
	f.set(func() { outage, delay = f.outage, f.tagDelay })
	if outage != nil {
		if resp, err := outage(r); resp != nil || err != nil {
			return resp, err
		}
	}
	if strings.HasSuffix(r.URL.Path, "/latest") && delay > 0 {
		if err := sleep(r, delay); err != nil {
			return nil, err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	w := httptest.NewRecorder()
	isBlob := f.serve(w, r)
	f.requests = append(f.requests, fmt.Sprint(r.Method, " ", r.URL.Host, r.URL.Path[:min(len(r.URL.Path), 40)], " ", w.Code))
	resp, body := w.Result(), w.Body.Bytes()
	if resp.Request = r; r.Method == http.MethodHead {
		resp.Body = http.NoBody
		return resp, nil
	}
	if resp.ContentLength = int64(len(body)); f.Chunked {
		resp.ContentLength = -1
		resp.Header.Del("Content-Length")
	}
	if isBlob && resp.StatusCode < 300 {
		var rest io.Reader = http.NoBody
		if f.CutAfter > 0 && len(body) > f.CutAfter {
			body, rest = body[:f.CutAfter], iotest.ErrReader(io.ErrUnexpectedEOF)
		}
		if r.Header.Get("Range") != "bytes=0-0" { // which stands in for HEAD
			f.blobBytes += len(body)
		}
		resp.Body = io.NopCloser(io.MultiReader(pause{r, f.Pause}, bytes.NewReader(body), rest))
	}
	return resp, nil
}

// pause is an empty reader that takes its time.
type pause struct {
	r *http.Request
	d time.Duration
}

func (p pause) Read([]byte) (int, error) {
	if err := sleep(p.r, p.d); err != nil {
		return 0, err
	}
	return 0, io.EOF
}

var fakePath = regexp.MustCompile(`^/v2/(.+)/(manifests|blobs|tags)/([^/]+)$`)

func ociError(w http.ResponseWriter, status int, code string) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	fmt.Fprintf(w, `{"errors":[{"code":%q}]}`, code)
}

func (f *fakeRegistry) serve(w http.ResponseWriter, r *http.Request) (isBlob bool) {
	authorization := r.Header.Get("Authorization")
	if key, ok := strings.CutPrefix(r.URL.Path, "/storage/"); ok {
		if authorization != "" {
			f.leaks = append(f.leaks, r.URL.String())
		}
		if r.Method == http.MethodHead {
			w.WriteHeader(http.StatusForbidden)
			return false
		}
		f.send(w, r, f.content[key])
		return true
	}
	if r.URL.Host != fakeHost && r.URL.Host != "auth.example" && authorization == aliceBasic {
		f.leaks = append(f.leaks, r.URL.String())
	}
	if r.URL.Path == "/login" {
		w.Header().Set("Content-Type", "text/html")
		return false
	}
	if r.URL.Path == "/token" {
		token := fmt.Sprint("t", len(f.tokens))
		scope := strings.Join(r.URL.Query()["scope"], " ")
		repo := strings.TrimSuffix(strings.TrimPrefix(scope, "repository:"), ":pull")
		allowed := f.signedRights != nil && f.signedRights(repo, authorization)
		f.tokens["Bearer "+token] = fakeToken{authorization, scope, time.Now(), allowed}
		fmt.Fprintf(w, `{"token":%q,"expires_in":%.0f}`, token, cmp.Or(f.TokenTTL, time.Hour).Seconds())
		return false
	}
	parts := fakePath.FindStringSubmatch(r.URL.Path)
	if parts == nil {
		f.challenge(w, "")
		return false
	}
	repo, kind, ref := parts[1], parts[2], parts[3]
	if f.admit(w, r, repo, kind) {
		return f.serveRepository(w, r, repo, kind, ref)
	}
	return false
}

func (f *fakeRegistry) admit(w http.ResponseWriter, r *http.Request, repo, kind string) bool {
	password := r.Header.Get("Authorization")
	token := f.tokens[password]
	if f.Tokens {
		password = token.password
	}
	validToken := strings.Contains(token.scope, ":"+repo+":")
	forbidden := (f.allPrivate || strings.HasPrefix(repo, "private/")) && (f.revoked || password != aliceBasic)
	switch {
	case f.Tokens && !validToken:
	case validToken && f.TokenTTL > 0 && time.Since(token.issued) > f.TokenTTL:
		ociError(w, http.StatusBadRequest, "DENIED")
		return false
	case password == "" && f.quotaExhausted:
		ociError(w, http.StatusTooManyRequests, "TOOMANYREQUESTS")
		return false
	case f.signedRights != nil && (f.policy == nil || token.allowed != f.signedRights(repo, password)):
		forbidden = !token.allowed // An outdated token is no decision, so policy does not see it.
	case f.policy != nil:
		forbidden = !f.policy(r, repo, password)
	}
	switch {
	case forbidden && f.SignIn:
		http.Redirect(w, r, "https://sso.example/login", http.StatusFound)
	case forbidden && validToken && f.HidePrivate:
		ociError(w, http.StatusNotFound, "NAME_UNKNOWN")
	case forbidden, f.Tokens && !validToken, f.NoBlobHead && kind == "blobs" && r.Method == http.MethodHead:
		f.challenge(w, repo)
	case f.NoManifestHead && kind == "manifests" && r.Method == http.MethodHead:
		ociError(w, http.StatusMethodNotAllowed, "UNSUPPORTED")
	default:
		return true
	}
	return false
}

func (f *fakeRegistry) serveRepository(w http.ResponseWriter, r *http.Request, repo, kind, ref string) (isBlob bool) {
	w.Header().Set("Ratelimit-Remaining", "76;w=21600")
	if kind == "tags" {
		last := r.URL.Query().Get("last")
		if last == "" {
			w.Header().Set("Link", `</v2/`+repo+`/tags/list?last=a&n=1>; rel="next"`)
		}
		fmt.Fprintf(w, `{"tags":["%sa"]}`, last)
		return false
	}
	if d, ok := f.tags[repo+":"+ref]; ok {
		ref = d
	}
	data, ok := f.content[repo+"@"+ref]
	switch {
	case !ok:
		ociError(w, http.StatusNotFound, "MANIFEST_UNKNOWN")
		return false
	case kind == "blobs" && f.Storage != "":
		http.Redirect(w, r, f.Storage+"/storage/"+repo+"@"+ref, http.StatusTemporaryRedirect)
		return false
	case kind == "manifests":
		w.Header().Set("Content-Type", "application/vnd.oci.image.manifest.v1+json")
	}
	if !f.NoDigest {
		w.Header().Set("Docker-Content-Digest", ref)
	}
	f.send(w, r, data)
	return kind == "blobs"
}

func (f *fakeRegistry) send(w http.ResponseWriter, r *http.Request, data []byte) {
	if f.IgnoreRange {
		r = &http.Request{Method: r.Method}
	}
	if w.Header().Get("Content-Type") == "" {
		w.Header().Set("Content-Type", "application/octet-stream")
	}
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(data))
}

func (f *fakeRegistry) challenge(w http.ResponseWriter, repo string) {
	if !f.Tokens || f.TwoChallenges {
		w.Header().Add("Www-Authenticate", `Basic realm="test"`)
	}
	if f.Tokens {
		challenge := `Bearer realm="https://auth.example/token?tenant=a",service="test"`
		if repo != "" && !f.NoScope {
			challenge += `,scope="repository:` + repo + `:pull"`
		}
		w.Header().Add("Www-Authenticate", challenge)
	}
	ociError(w, http.StatusUnauthorized, "UNAUTHORIZED")
}

func respondWith(status int) func(*http.Request) (*http.Response, error) {
	return func(r *http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: status, Header: http.Header{}, Body: http.NoBody, Request: r}, nil
	}
}

// outages are the ways in which a registry fails.
var outages = []struct {
	name    string
	respond func(*http.Request) (*http.Response, error)
}{
	{"refuses connections", func(*http.Request) (*http.Response, error) { return nil, errors.New("connection refused") }},
	{"responds with 503", respondWith(http.StatusServiceUnavailable)},
	{"responds with 429", respondWith(http.StatusTooManyRequests)},
	{"token service fails", func(r *http.Request) (*http.Response, error) {
		if r.URL.Path == "/token" {
			return respondWith(http.StatusServiceUnavailable)(r)
		}
		r.Header.Del("Authorization") // all tokens have expired
		return nil, nil
	}},
	{"hangs", func(r *http.Request) (*http.Response, error) { return nil, sleep(r, 1000*time.Hour) }},
}

// RoundTrip sends a request to the machine's mirror.
func (m *machine) RoundTrip(r *http.Request) (resp *http.Response, err error) {
	defer func() {
		if p := recover(); p == http.ErrAbortHandler {
			err = io.ErrUnexpectedEOF
		} else if p != nil {
			panic(p)
		}
	}()
	w, r := httptest.NewRecorder(), r.Clone(r.Context())
	if r.Host = r.URL.Host; r.Body == nil {
		r.Body = http.NoBody
	}
	m.ServeHTTP(w, r)
	resp = w.Result()
	resp.Request = r
	return resp, nil
}

// puller pulls images with the requests of containerd, Podman or ORAS.
type puller struct {
	podman   bool
	lazy     bool   // like ORAS, it neither requests /v2/ nor names the registry in the query
	password string // an Authorization value, or empty
}

var (
	containerd      = puller{}
	containerdAlice = puller{password: aliceBasic}
	realmParameter  = regexp.MustCompile(`Bearer realm="([^"]*)"`)
)

// session is one pull.
type session struct {
	puller
	client        http.Client
	base, query   string
	repo          string
	authorization string
}

// statusError is an unsuccessful response.
type statusError struct {
	status int
	body   string
}

func (e statusError) Error() string { return fmt.Sprint(e.status, " ", e.body) }

// pull pulls an image from a machine's mirror, or from the registry.
func (p puller) pull(from http.RoundTripper, repo, ref string) (image, error) {
	return p.pullMissing(from, repo, ref, nil)
}

// pullMissing is like pull, but does not request the blobs that are present.
func (p puller) pullMissing(from http.RoundTripper, repo, ref string, present map[string][]byte) (i image, err error) {
	s := &session{puller: p, client: http.Client{Transport: from}, base: "https://" + fakeHost, repo: repo}
	s.client.CheckRedirect = func(r *http.Request, _ []*http.Request) error {
		r.Header.Del("Authorization")
		return nil
	}
	if _, mirrored := from.(*machine); mirrored && (p.podman || p.lazy) {
		s.base, s.repo = "http://127.0.0.1:5050", fakeHost+"/"+repo
		s.password = loginAt("/v2/"+s.repo, p.password)
	} else if mirrored {
		s.base, s.query = "http://127.0.0.1:5050", "?ns="+fakeHost
	}
	if p.podman {
		resp, _, err := s.send(http.MethodGet, s.base+"/v2/", 0)
		if err == nil {
			err = s.authenticate(resp)
		}
		if err != nil {
			return i, err
		}
	} else if resp, _, err := s.fetch(http.MethodHead, "manifests/"+ref, 0); err == nil && resp.Header.Get("Docker-Content-Digest") != "" {
		ref = resp.Header.Get("Docker-Content-Digest")
	} else if err != nil && (resp == nil || resp.StatusCode != http.StatusMethodNotAllowed) {
		return i, err
	}
	if _, i.manifest, err = s.fetch(http.MethodGet, "manifests/"+ref, 0); err != nil {
		return i, err
	}
	for _, d := range regexp.MustCompile(`sha256:[0-9a-f]{64}`).FindAllString(string(i.manifest), -1) {
		if blob, ok := present[d]; ok {
			i.blobs = append(i.blobs, blob)
			continue
		}
		blob, err := s.blob(d)
		if err != nil {
			return i, err
		}
		i.blobs = append(i.blobs, blob)
	}
	return i, nil
}

// blob downloads a blob, and resumes as long as it makes progress.
func (s *session) blob(digest string) (all []byte, err error) {
	for {
		_, data, err := s.fetch(http.MethodGet, "blobs/"+digest, len(all))
		if all = append(all, data...); err == nil || len(data) == 0 {
			return all, err
		}
	}
}

func (s *session) fetch(method, path string, offset int) (*http.Response, []byte, error) {
	url := s.base + "/v2/" + s.repo + "/" + path + s.query
	resp, body, err := s.send(method, url, offset)
	if err == nil && resp.StatusCode == http.StatusUnauthorized && !s.podman && s.authorization == "" {
		if err = s.authenticate(resp); err == nil {
			resp, body, err = s.send(method, url, offset)
		}
	}
	if err == nil && resp.StatusCode >= 300 {
		if method == http.MethodHead {
			body = nil // a ResponseRecorder keeps it
		}
		return resp, nil, statusError{resp.StatusCode, string(body)}
	}
	return resp, body, err
}

func (s *session) send(method, url string, offset int) (*http.Response, []byte, error) {
	r := httptest.NewRequest(method, url, nil)
	r.RequestURI = ""
	r.Header.Set("Accept", "application/vnd.oci.image.manifest.v1+json, */*")
	if s.authorization != "" {
		r.Header.Set("Authorization", s.authorization)
	}
	if offset > 0 {
		r.Header.Set("Range", "bytes="+strconv.Itoa(offset)+"-")
	}
	resp, err := s.client.Do(r)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp, body, err
}

// authenticate answers the challenge in resp, if it has one.
func (s *session) authenticate(resp *http.Response) error {
	challenges := strings.Join(resp.Header.Values("Www-Authenticate"), ", ")
	if challenges != "" {
		s.authorization = s.password
	}
	realm := realmParameter.FindStringSubmatch(challenges)
	if realm == nil {
		return nil
	}
	base, _, _ := strings.Cut(realm[1], "?")
	_, body, err := s.send(http.MethodGet, base+"?scope=repository:"+s.repo+":pull", 0)
	var issued struct{ Token string }
	if err == nil {
		err = json.Unmarshal(body, &issued)
	}
	s.authorization = "Bearer " + issued.Token
	return err
}
