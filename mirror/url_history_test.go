package mirror_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// Requests by URL get what the origin would answer, in random histories of origins with random
// habits.
func TestURLHistories(t *testing.T) {
	t.Parallel()
	seeds := append(sizetest.Search(t, 1, sizetest.Of(2, 6, 60)), sizetest.Regressions[uint64](1061189227, 878679409)...)
	sizetest.EachSeed(t, seeds, func(t *testing.T, seed uint64) {
		synctest.Test(t, func(t *testing.T) {
			h := newURLHistory(t, seed)
			events := []func(){h.one, h.one, h.one, h.one, h.crowd, h.crowd, h.replace, h.replace, h.changeAccess, h.outage, h.pause}
			for step := 0; step < 80 && !t.Failed(); step++ {
				pick(h.rng, events)()
			}
		})
	})
}

const urlMaxAge = 30 * time.Second

type urlHistory struct {
	t        *testing.T
	rng      *rand.Rand
	origin   *web
	machines []*machine
	private  bool
	uris     []string

	mu sync.Mutex
	// latest has the last complete response from a working origin, by URI and credential.
	latest map[string]urlResult
	// admitted has the URIs and credentials that the origin has ever accepted.
	admitted map[string]bool
}

type urlRequest struct {
	machine     int
	method, uri string
	header      http.Header
}

type urlResult struct {
	urlRequest
	status int
}

func newURLHistory(t *testing.T, seed uint64) *urlHistory {
	rng := rand.New(rand.NewPCG(seed, 99))
	h := &urlHistory{t: t, rng: rng, origin: newWeb(), private: rng.IntN(4) > 0, latest: map[string]urlResult{}, admitted: map[string]bool{}}
	h.origin.latency, h.origin.rate = pick(rng, []time.Duration{0, 20 * time.Millisecond, 400 * time.Millisecond}), pick(rng, []int{0, 1 << 20})
	for i := range 4 {
		uri := fmt.Sprintf(pick(rng, []string{"/f%d", "/a%%2Fb/%d", "/f?n=%d&x=%%zz;y", "//f/../%d"}), i)
		f := webFile{
			size:         pick(rng, []int{0, 1, 3000, 200_000, 300_000}),
			validator:    pick(rng, []string{"etag", "etag", "etag", "date", "date", "weak", "none"}),
			cacheControl: pick(rng, []string{"", "", "", "max-age=30", "public, max-age=30", "no-cache", "no-store", "private, max-age=30", "must-revalidate", "public, must-revalidate, max-age=30"}),
			vary:         pick(rng, []string{"", "", "", "Accept", "Accept-Encoding", "User-Agent"}),
			secret:       pick(rng, []string{"", "", "", "", "Authorization", "Cookie", "Private-Token"}), password: "a",
			head:   pick(rng, []int{0, 0, 0, 0, 0, 0, 0, 403, 405, 500}),
			cookie: rng.IntN(6) == 0, chunked: rng.IntN(5) == 0, noRanges: rng.IntN(4) == 0,
			compresses: rng.IntN(5) == 0, age: pick(rng, []int{0, 0, 10, 1644}),
		}
		if !strings.Contains(uri, "?") && !strings.Contains(uri, "..") && rng.IntN(4) == 0 {
			f.redirect = pick(rng, []string{"cdn.example", "10.0.0.1"})
			f.rotates = f.redirect == "cdn.example" && rng.IntN(2) == 0
		}
		t.Logf("%s: %+v", uri, f)
		h.uris = append(h.uris, uri)
		h.origin.add(uri, f)
	}
	h.machines = webCluster(t, 3, h.origin, func(cfg *mirror.Config) { cfg.Private = h.private })
	return h
}

func (h *urlHistory) request(uri string) urlRequest {
	q := urlRequest{h.rng.IntN(len(h.machines)), http.MethodGet, uri, http.Header{"User-Agent": {pick(h.rng, []string{"x", "y"})}}}
	set := func(name string, values ...string) {
		if value := pick(h.rng, values); value != "" && name != "" {
			q.header.Set(name, value)
		}
	}
	set("Accept", "", "", "text/a")
	set("Accept-Encoding", "", "gzip")
	set("Cargo-Protocol", "", "", "version=1")
	set("Authorization", "", "", "", loginAt("/https/listed.example/", aliceBasic))
	set(h.origin.files[uri].secret, "", "a", "a", "a", "b")
	switch h.rng.IntN(12) {
	case 0:
		q.method = http.MethodHead
	case 1:
		set("Range", "bytes=1-100", "bytes=-5", "bytes=0-")
		set("If-Range", "", `"0"`, `"1"`)
	case 2:
		set("If-None-Match", `"0"`, `"1"`)
	case 3:
		set("Cache-Control", "no-cache", "max-age=0", "no-store", "no-cache, no-store")
	}
	return q
}

func (h *urlHistory) one() { h.check(h.request(pick(h.rng, h.uris))) }

func (h *urlHistory) crowd() {
	uri := pick(h.rng, h.uris)
	var clients sync.WaitGroup
	for range 6 {
		q, delay := h.request(uri), time.Duration(h.rng.IntN(50))*time.Millisecond
		clients.Go(func() {
			time.Sleep(delay) // bubble: that of the test
			h.check(q)
		})
	}
	if h.rng.IntN(3) == 0 {
		time.Sleep(time.Duration(h.rng.IntN(50))*time.Millisecond + time.Microsecond) // bubble: that of the test
		h.origin.set(func() { h.origin.files[uri].changes = append(h.origin.files[uri].changes, time.Now()) })
	}
	clients.Wait()
}

func (h *urlHistory) replace() {
	time.Sleep(time.Millisecond) // bubble: that of the test
	f := h.origin.files[pick(h.rng, h.uris)]
	h.origin.set(func() { f.changes = append(f.changes, time.Now()) })
	time.Sleep(time.Millisecond) // bubble: that of the test
}

func (h *urlHistory) changeAccess() {
	f := h.origin.files[pick(h.rng, h.uris)]
	h.origin.set(func() { f.gone, f.password = h.rng.IntN(4) == 0, pick(h.rng, []string{"a", "b"}) })
}

func (h *urlHistory) pause() {
	time.Sleep(pick(h.rng, []time.Duration{time.Second, 20 * time.Second, 2 * time.Minute})) // bubble: that of the test
}

func (q urlRequest) key(f *webFile) string { return q.uri + " " + q.header.Get(f.secret) }

// direct returns the origin's response to q, at the end of its redirect, if a version were current.
func (h *urlHistory) direct(q urlRequest, f webFile, version int) *httptest.ResponseRecorder {
	f.changes, f.redirect = f.changes[:version+1], ""
	r := httptest.NewRequest(q.method, "https://files.example"+q.uri, nil)
	r.Header = q.header
	w := httptest.NewRecorder()
	(&web{files: map[string]*webFile{q.uri: &f}}).answer(w, r)
	return w
}

// matches reports whether got is the origin's response for a version that was current at time t or
// later. A cache may serve a range that the origin would ignore, and a HEAD that it would refuse.
func (h *urlHistory) matches(q urlRequest, got *httptest.ResponseRecorder, f webFile, t time.Time) bool {
	plain := q
	if plain.header = q.header.Clone(); got.Header().Get("Content-Encoding") == "" {
		plain.header.Del("Accept-Encoding")
	}
	if f.rotates && f.redirect != "" { // Its targets have equal tags, which thus do not identify a client's copy.
		plain.header.Del("If-None-Match")
	}
	able := f
	able.head, able.noRanges = 0, false
	for version := len(f.changes) - 1; version >= 0; version-- {
		for _, want := range []*httptest.ResponseRecorder{h.direct(q, f, version), h.direct(q, able, version), h.direct(plain, able, version), h.direct(plain, f, version)} {
			bodiless := q.method == http.MethodHead || got.Code >= 300
			if got.Code == want.Code && (bodiless || bytes.Equal(got.Body.Bytes(), want.Body.Bytes())) {
				return true
			}
		}
		if sameWeakTag := f.validator == "weak" && version%2 == 1; f.changes[version].Before(t) && !sameWeakTag {
			break
		}
	}
	return false
}

// check sends a request while the origin works.
func (h *urlHistory) check(q urlRequest) {
	began := time.Now()
	got := h.machines[q.machine].fetch(q.method, q.uri, q.header)
	h.mu.Lock()
	defer h.mu.Unlock()
	var f webFile
	h.origin.set(func() { f = *h.origin.files[q.uri] })
	h.t.Logf("%v: %d, %s", q, got.Code, got.Header().Get("Cache-Status"))
	usable := !f.gone && f.admits(q.header)
	h.admitted[q.key(&f)] = h.admitted[q.key(&f)] || usable
	if h.latest[q.key(&f)] = (urlResult{q, got.Code}); got.Code == http.StatusFound && f.redirect != "" && usable {
		return // The client follows it itself.
	}
	if f.redirect == "10.0.0.1" && got.Code < 400 {
		h.t.Errorf("%v: the mirror has followed a redirect to a private address", q)
	}
	mayBeFresh := strings.Contains(f.cacheControl, "max-age") && !strings.Contains(f.cacheControl, "private") && f.secret == "" &&
		!strings.Contains(q.header.Get("Cache-Control"), "no-") && q.header.Get("Cache-Control") != "max-age=0"
	if !h.matches(q, got, f, began) {
		if f.gone = false; !mayBeFresh || !h.matches(q, got, f, began.Add(-urlMaxAge-time.Second)) {
			h.t.Errorf("%v: %d, %v, %.80q is not the origin's answer", q, got.Code, got.Header(), got.Body)
		}
	}
	if cookie := got.Header().Get("Set-Cookie"); cookie != "" && cookie != "client="+q.header.Get("User-Agent")+"; Path=/https/files.example/" {
		h.t.Errorf("%v: cookie %q", q, cookie)
	}
}

// outage fetches a URL, and then sends that request and others while the origin is down.
func (h *urlHistory) outage() {
	time.Sleep(time.Second) // bubble: that of the test
	q := h.request(pick(h.rng, h.uris))
	q.method = http.MethodGet
	for _, name := range []string{"Range", "If-Range", "If-None-Match", "Cache-Control"} {
		q.header.Del(name)
	}
	h.check(q)
	time.Sleep(4 * time.Second) // bubble: that of the test
	h.origin.set(func() { h.origin.down = true })
	defer h.origin.set(func() { h.origin.down = false })
	f := *h.origin.files[q.uri]
	status := h.latest[q.key(&f)].status
	storable := !strings.Contains(f.cacheControl, "no-store") && !strings.Contains(f.cacheControl, "private")
	personal := f.cookie && f.validator != "etag" && !strings.Contains(f.cacheControl, "public")
	if h.private && !strings.Contains(f.cacheControl, "max-age") {
		q.machine = h.rng.IntN(len(h.machines))
	}
	got := h.machines[q.machine].fetch(q.method, q.uri, q.header)
	switch {
	case status == http.StatusOK && storable && !personal && !strings.Contains(f.cacheControl, "must-revalidate") && got.Code != http.StatusOK && !f.gone:
		h.t.Errorf("%v: %d in an outage: %.200s", q, got.Code, got.Body)
	case status >= 400 && got.Code < 400 && !strings.Contains(f.cacheControl, "max-age"):
		h.t.Errorf("%v: %d in an outage, after %d", q, got.Code, status)
	}
	for range 3 {
		q := h.request(pick(h.rng, h.uris))
		f := *h.origin.files[q.uri]
		got := h.machines[q.machine].fetch(q.method, q.uri, q.header)
		if f.gone, f.password = false, q.header.Get(f.secret); got.Code >= 400 || got.Code == http.StatusFound {
			continue
		}
		forbidden := f.cacheControl == "no-store" || strings.HasPrefix(f.cacheControl, "private") || f.cacheControl == "must-revalidate"
		if forbidden || !h.admitted[q.key(&f)] || !h.matches(q, got, f, time.Time{}) {
			h.t.Errorf("%v: %d, %v, %.80q in an outage", q, got.Code, got.Header(), got.Body)
		}
	}
}
