package mirror_test

import (
	"cmp"
	"compress/gzip"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func bubble(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

func (o *web) current(uri string) []byte {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.files[uri].content(uri, len(o.files[uri].changes)-1, nil)
}

var gzipped = http.Header{"Accept-Encoding": {"gzip"}}

// The origin sends one copy to a crowd, and one for each new version.
func TestURLIsDownloadedOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.rate, origin.latency = 1<<20, 20*time.Millisecond
		all := webCluster(t, 4, origin)
		for uri, f := range map[string]webFile{
			"/etag": {size: 1<<20 + 1, validator: "etag"}, "/date": {size: 100, validator: "date"}, "/chunked": {size: 100_000, validator: "etag", chunked: true},
			"/fresh": {size: 100_000, cacheControl: "max-age=20"}, "/signed": {size: 100_000, validator: "etag", redirect: "cdn.example"},
			"/weak": {size: 1 << 20, validator: "etag", compresses: true}, "/large": {size: 1 << 20, validator: "date", cacheControl: "max-age=20"},
		} {
			file := origin.add(uri, f)
			for range 2 {
				origin.set(func() { origin.sent, origin.requests = 0, nil })
				var clients sync.WaitGroup
				for i := range 30 {
					clients.Go(func() { checkBody(t, uri, all[i%3].fetch("GET", uri, gzipped), origin.current(uri)) })
				}
				clients.Wait()
				checkBody(t, uri+", later", all[3].fetch("GET", uri, gzipped), origin.current(uri))
				if origin.sent < f.size || origin.sent > f.size+1000 || len(origin.requests) > 14*(1+min(len(f.redirect), 1)) {
					t.Errorf("%s: the origin has sent %d bytes of %d, and got %d requests", uri, origin.sent, f.size, len(origin.requests))
				}
				origin.set(func() { file.changes = append(file.changes, time.Now()) })
				time.Sleep(21 * time.Second) // bubble: that of the test
			}
		}
	})
}

// Each machine is the downloader once, so that it is also the root of the claim once.
func TestURLSurvivesItsDownloader(t *testing.T) {
	t.Parallel()
	for dead := range 4 {
		synctest.Test(t, func(t *testing.T) {
			const size = 1 << 20
			origin := newWeb()
			origin.rate = size / 8
			origin.add("/f", webFile{size: size, validator: "etag"})
			all := webCluster(t, 4, origin)
			var clients sync.WaitGroup
			clients.Go(func() { all[dead].fetch("GET", "/f", nil) })
			time.Sleep(time.Second) // bubble: that of the test
			for i := 1; i < 4; i++ {
				clients.Go(func() { checkBody(t, "a follower", all[(dead+i)%4].fetch("GET", "/f", nil), origin.current("/f")) })
			}
			time.Sleep(3 * time.Second) // bubble: that of the test
			if got := all[(dead+1)%4].Status().PeerBytes; got < size/4 {
				t.Errorf("a follower has %d bytes half-way", got)
			}
			all[dead].host.Close()
			all[dead].Close()
			clients.Wait()
			if origin.sent > size*6/5 {
				t.Errorf("machine %d has died: the origin has sent %d bytes of %d", dead, origin.sent, size)
			}
		})
	}
}

func TestURLChangesBetweenRequests(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		f := origin.add("/f", webFile{size: 1000, validator: "etag"})
		all := webCluster(t, 2, origin)
		origin.before = func(r *http.Request) {
			if r.Method == "GET" && len(f.changes) == 1 {
				f.changes = append(f.changes, time.Now())
			}
		}
		got := all[0].fetch("GET", "/f", nil)
		if checkBody(t, "the new version", got, origin.current("/f")); got.Header().Get("Etag") != `"1"` {
			t.Errorf("headers: %v", got.Header())
		}
		origin.set(func() { origin.before, f.changes = nil, f.changes[:1] })
		checkBody(t, "the old version again", all[1].fetch("GET", "/f", nil), origin.current("/f"))
	})
}

// An origin that changes a file under its validator causes one error at most.
func TestURLWithFalseValidator(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		f := origin.add("/f", webFile{size: 1000, validator: "etag"})
		m := webCluster(t, 1, origin)[0]
		m.fetch("GET", "/f", nil)
		if _, err := m.Remove(t.Context(), "https://files.example/"); err != nil {
			t.Fatal(err)
		}
		f.vary = "X-Unannounced"
		origin.before = func(r *http.Request) { r.Header.Set("X-Unannounced", "other") }
		for range 2 {
			checkBody(t, "the other bytes", m.fetch("GET", "/f", nil), f.content("/f", 0, http.Header{f.vary: {"other"}}))
		}
	})
}

func TestURLInOpenOverlayIsNotShared(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.add("/f", webFile{size: 1000, validator: "etag"})
		all := webCluster(t, 2, origin, func(cfg *mirror.Config) { cfg.Private = false })
		for _, m := range append(all, all...) {
			got := m.fetch("GET", "/f", nil)
			if checkBody(t, "open", got, origin.current("/f")); !strings.Contains(got.Header().Get("Cache-Status"), "open overlay") || !m.Status().UnsharedURLs {
				t.Errorf("it does not say so: %v", got.Header())
			}
			time.Sleep(5 * time.Second) // bubble: that of the test
			for g := range m.node.PublishedIn(mirror.App) {
				t.Errorf("it announces %v", g)
			}
		}
		if origin.sent != 2000 {
			t.Errorf("the origin has sent %d bytes, want one copy for each machine", origin.sent)
		}
	})
}

func TestURLPassesThrough(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		m := webCluster(t, 1, origin, func(cfg *mirror.Config) { cfg.MaxBytes = 10_000 })[0]
		for _, uri := range []string{"/a%2Fb%2b+", "/{é}|\"", "//x/../y/./", "/f?", "/f?a=%zz;b#c", "/%7e"} {
			m.fetch("GET", uri, nil)
			if got := origin.requests[len(origin.requests)-1].URL.RequestURI(); got != uri {
				t.Errorf("the origin is asked for %q, want %q", got, uri)
			}
		}
		for _, size := range []int{10_000, 10_001} {
			for _, chunked := range []bool{false, true} {
				uri := fmt.Sprintf("/%d%t", size, chunked)
				origin.add(uri, webFile{size: size, validator: "etag", chunked: chunked})
				checkBody(t, uri, m.fetch("GET", uri, nil), origin.current(uri))
			}
		}
		origin.add("/f", webFile{size: 10, cacheControl: "max-age=600"})
		m.fetch("GET", "/f", nil)
		checkBody(t, "POST", m.fetch("POST", "/f", nil), []byte("posted"))
		time.Sleep(2 * time.Minute) // bubble: that of the test
		got := m.fetch("GET", "/f", nil)
		checkBody(t, "after a POST", got, origin.current("/f"))
		if h := got.Header(); !strings.HasPrefix(h.Get("Content-Security-Policy"), "sandbox") || h.Get("X-Content-Type-Options") != "nosniff" {
			t.Errorf("headers: %v", h)
		}
		for path, want := range map[string]int{"/https/other.example/f": 403, "/https/u:p@files.example/f": 400, "/https//f": 400, "/http/": 400} {
			if got := m.get(path); got.Code != want {
				t.Errorf("%s: %d, want %d", path, got.Code, want)
			}
		}
	})
}

func TestURLRedirects(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		m := webCluster(t, 1, origin)[0]
		for _, c := range []struct{ to, authorization, location string }{
			{"cdn.example", "secret", ""}, {"files.example", "secret", "/https/files.example/"},
			{"127.0.0.1", "", "https://127.0.0.1/"}, {"[fd00::1]", "", "https://[fd00::1]/"}, {"100.64.0.1", "", "https://100.64.0.1/"},
		} {
			uri := "/" + digestOf([]byte(c.to))
			origin.add(uri, webFile{size: 10, validator: "etag", redirect: c.to})
			got := m.fetch("GET", uri, http.Header{"Authorization": {c.authorization}, "X-Api-Key": {"key"}})
			if location := got.Header().Get("Location"); !strings.HasPrefix(location, c.location) || (location == "") != (c.location == "") {
				t.Errorf("to %s: %d, %q", c.to, got.Code, location)
			}
		}
		for _, r := range origin.requests {
			if r.URL.Host != "files.example" && (r.URL.Host != "cdn.example" || r.Header.Get("Authorization")+r.Header.Get("X-Api-Key") != "") {
				t.Errorf("the mirror has sent %v to %v", r.Header, r.URL)
			}
		}
	})
}

func TestURLIsListedAndPinned(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const url = "https://files.example/pool/f"
		origin := newWeb()
		origin.add("/pool/f", webFile{size: 1000, validator: "etag", vary: "Accept-Encoding"})
		origin.add("/other", webFile{size: 1500, validator: "etag"})
		origin.add("/secret", webFile{size: 1, cacheControl: "no-store"})
		m := webCluster(t, 1, origin, func(cfg *mirror.Config) { cfg.MaxBytes = 2000 })[0]
		m.fetch("GET", "/pool/f", nil)
		if entries, err := m.List(t.Context(), url); err != nil || len(entries) != 1 {
			t.Errorf("before the pin: %+v, %v", entries, err)
		}
		for name, want := range map[string]mirror.PreheatState{url: mirror.PreheatDone, "https://files.example/secret": mirror.PreheatFailed} {
			if report, err := m.Preheat(t.Context(), mirror.PreheatRequest{Name: name, Pin: true}, "", nil); err != nil || report.Nodes[0].State != want {
				t.Errorf("%s: %+v, %v", name, report, err)
			}
		}
		m.fetch("GET", "/other", nil)
		entries, err := m.List(t.Context(), "https://files.example/pool/")
		if err != nil || len(entries) != 1 || fmt.Sprint(entries[0].Sources, entries[0].PinnedBy) != fmt.Sprintf("[%s] [%[1]s]", url) {
			t.Errorf("%+v, %v", entries, err)
		}
		if one, err := m.List(t.Context(), url+"?query"); err != nil || len(one) != 1 || one[0].Digest != entries[0].Digest {
			t.Errorf("by its URL: %+v, %v", one, err)
		}
		if s := m.Status(); s.ServedBytes != 2500 || s.OriginBytes < 2500 {
			t.Errorf("%+v", s)
		}
		origin.set(func() { origin.down = true })
		m.node.Close()                         // Its timers would make two days slow.
		time.Sleep(2 * mirror.DefaultRemember) // bubble: that of the test
		checkBody(t, "pinned", m.fetch("GET", "/pool/f", http.Header{"Accept-Encoding": {"gzip"}}), origin.current("/pool/f"))
	})
}

type gzippedIndex string

func (index gzippedIndex) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "application/vnd.pypi.simple.v1+json")
	if index[0] == '<' {
		w.Header().Set("Content-Type", "text/html")
	}
	w.Header().Set("Content-Encoding", "gzip")
	zipper := gzip.NewWriter(w)
	io.WriteString(zipper, string(index))
	zipper.Close()
	return w.Result(), nil
}

func TestIndexLinksToMirror(t *testing.T) {
	const python, corgi = "application/vnd.pypi.simple.v1+json", "application/vnd.npm.install-v1+json; q=1.0, */*"
	const at = "http://example.com/https/" // the host of a test's request
	for _, c := range []struct{ uri, accept, agent, index, want string }{
		{
			"/simple/a/", python, "pip/25", `{"url": "https://listed.example/a#sha256=1"} {"url": "/b"} {"url": "https://other.example/c"} {"url": "../d"} {"url":"\/e\/f"}`,
			`{"url": "/https/listed.example/a#sha256=1"} {"url": "/https/files.example/b"} {"url": "https://other.example/c"} {"url": "../d"} {"url":"/https/files.example/e\/f"}`,
		},
		{
			"/simple/a/", python, "pip/25", `<A HREF='/a'>href="/b"</A><a href=//listed.example/c><a href=../d><a href="//e/f"><a href='https://other.example/g'><!-- <a href="/h"> -->`,
			`<A HREF="/https/files.example/a">href="/b"</A><a href="/https/listed.example/c"><a href=../d><a href="https://e/f"><a href='https://other.example/g'><!-- <a href="/h"> -->`,
		},
		{
			"/links/", "text/html", "uv/0.9", `<a href=" HTTPS:&#x2F;&#x2F;Listed.example:443/a?b&amp;c" data-requires-python="&gt;=3"><a href="https://files.example:443/d">`,
			`<a href="/https/listed.example/a?b&amp;c" data-requires-python="&gt;=3"><a href="/https/files.example/d">`,
		},
		{"/simple/a/", python, "uv/0.9", `<base href="https://listed.example/a/"><a href=b><a href=/c>`, `<base href="` + at + `listed.example/a/"><a href=b><a href="/https/listed.example/c">`},
		{"/simple/a/", python, "uv/0.9", `<base href="https://other.example/a/"><a href=/c><a href="/cut`, `<base href="https://other.example/a/"><a href="https://other.example/c"><a href="/cut`},
		{"/index.yaml", "", "Helm/4.2", `{"urls":["https:\/\/listed.example\/a.tgz", "/b.tgz"]}`, `{"urls":["` + at + `listed.example/a.tgz", "` + at + `files.example/b.tgz"]}`},
		{"/a", corgi, "pnpm/10 npm/? node/22", `{"tarball":"https://listed.example/a.tgz"}`, `{"tarball":"` + at + `listed.example/a.tgz"}`},
		{"/a", "*/*", "yarn/1.22 npm/?", `{"tarball":"https://other.example/a.tgz"}`, `{"tarball":"https://other.example/a.tgz"}`},
		{"/config.json", "", "cargo/1.95", `{"dl": "https://listed.example/{crate}"}`, `{"dl": "` + at + `listed.example/{crate}"}`},
		{"/config.json", "", "cargo 1.70", `{"dl": "https://listed.example"}`, `{"dl": "` + at + `listed.example"}`},
		{"/index.yaml", "", "Helm/4.2", "- https://listed.example/src\n- https://listed.example/a.tgz\n", "- https://listed.example/src\n- " + at + "listed.example/a.tgz\n"},
		{"/index.yaml", "", "Helm/3.9", "- /charts/a.tgz", "- " + at + "files.example/charts/a.tgz"},
		{"/a", corgi, "npm/11 node/22", `{"tarball":"https://listed.example/a.tgz"}`, ""},
		{"/config.json", "", "curl/8", `{"dl": "https://listed.example/"}`, ""},
	} {
		t.Run(c.agent, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				m := webCluster(t, 1, nil, func(cfg *mirror.Config) { cfg.Transport = gzippedIndex(c.index) })[0]
				got := m.fetch("GET", c.uri, http.Header{"Accept": {c.accept}, "User-Agent": {c.agent}, "Accept-Encoding": {"gzip"}, "Authorization": {"secret"}})
				decoded, err := gzip.NewReader(got.Body)
				if err != nil || got.Header().Get("Content-Encoding") != "gzip" {
					t.Fatal(err, got.Header())
				}
				if index, err := io.ReadAll(decoded); err != nil || string(index) != cmp.Or(c.want, c.index) {
					t.Errorf("got %q, %v", index, err)
				}
			})
		})
	}
}

// A slow origin is not down, so its index is paired with an older one only if the client is about
// to give up. The next client then waits for the change.
func TestURLAtSlowOrigin(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		m := webCluster(t, 2, origin)[0]
		for agent, timeout := range map[string]time.Duration{"pip/25": 10 * time.Second, "uv/0.9": 25 * time.Second} {
			for _, validator := range []string{"etag", "none"} {
				uri, header := "/"+agent+validator, http.Header{"User-Agent": {agent}}
				f := origin.add(uri, webFile{size: 100, validator: validator})
				fetch := func(what string, latency time.Duration, want []byte) {
					t.Helper()
					origin.set(func() { origin.latency = latency })
					checkBody(t, uri+what, m.fetch("GET", uri, header), want)
					time.Sleep(10 * time.Second) // bubble: that of the test
				}
				change := func() []byte {
					origin.set(func() { f.changes = append(f.changes, time.Now()) })
					return origin.current(uri)
				}
				fetch(", new", time.Minute, origin.current(uri))
				stored := change()
				fetch(", slow", timeout-1100*time.Millisecond, stored)
				latest := change()
				fetch(", too slow", timeout+time.Millisecond, stored)
				fetch(", too slow again", timeout+time.Millisecond, latest)
			}
		}
	})
}

// The home page works, so the circuit breaker stays closed.
func TestURLAtHangingBackend(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var delay atomic.Int64
		var requests atomic.Int32
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/" {
				requests.Add(1)
				sleep(r, time.Duration(delay.Load()))
			}
			w.Header().Set("Cache-Control", r.URL.RawQuery)
			w.Header().Set("Content-Length", "4")
			io.WriteString(w, "text")
		}).cluster(t, 1)[0]
		pip := http.Header{"User-Agent": {"pip/25"}}
		m.fetch("GET", "/f", pip)
		m.fetch("GET", "/f?must-revalidate", pip)
		delay.Store(int64(2 * time.Minute))
		requests.Store(0)
		for _, c := range []struct {
			uri  string
			took time.Duration
		}{{"/f", 10 * time.Second}, {"/f", 3 * time.Second}, {"/f?must-revalidate", 2 * time.Minute}} {
			began := time.Now()
			checkBody(t, c.uri, m.fetch("GET", c.uri, pip), []byte("text"))
			if took := time.Since(began); took < c.took || took > c.took+time.Second {
				t.Errorf("%s took %v, want %v", c.uri, took, c.took)
			}
		}
		if requests.Load() != 3 {
			t.Errorf("3 requests have caused %d", requests.Load())
		}
	})
}

// A host that has a file waits for no peer.
func TestCheckedHitAsksOnlyOrigin(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.latency = time.Millisecond
		far := p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return 40 * time.Millisecond }}
		all := clusterOn(t, far, 3, nil, func(_ int, cfg *mirror.Config) {
			cfg.Transport, cfg.Private, cfg.Origins = origin, true, []string{"files.example"}
		})
		for i, f := range []webFile{{validator: "etag"}, {validator: "weak", cacheControl: "max-age=1"}, {validator: "none"}, {validator: "date"}} {
			f.size = 1000
			uri := fmt.Sprint("/", i)
			origin.add(uri, f)
			for _, m := range all {
				m.fetch("GET", uri, nil)
			}
			time.Sleep(2 * time.Minute) // bubble: that of the test
			began := time.Now()
			checkBody(t, uri, all[0].fetch("GET", uri, nil), origin.current(uri))
			if took := time.Since(began); took > 2*origin.latency {
				t.Errorf("%+v: a hit took %v", f, took)
			}
		}
	})
}

// The peer's responses take longer than any request to it may while there is an origin.
func TestURLWaitsForSlowPeerInOutage(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.add("/f", webFile{size: 1000, validator: "etag"})
		all := webCluster(t, 2, origin)
		all[0].fetch("GET", "/f", nil)
		time.Sleep(5 * time.Second) // bubble: that of the test
		origin.set(func() { origin.down = true })
		began := time.Now()
		all[0].node.Handle(mirror.App, congested{all[0].Mirror, began.Add(12 * time.Second)})
		checkBody(t, "from the peer", all[1].fetch("GET", "/f", nil), origin.current("/f"))
		began = time.Now()
		if got := all[1].fetch("GET", "/unknown", nil); got.Code != http.StatusBadGateway || time.Since(began) > time.Second {
			t.Errorf("a file that nobody has: %d after %v", got.Code, time.Since(began))
		}
	})
}

// A busy build may keep a host from responding for a moment.
func TestURLComesFromPeerThatRespondsAgain(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		all := webCluster(t, 2, origin)
		for i := range 5 {
			origin.add(fmt.Sprint("/", i), webFile{size: 1000, validator: "etag"})
			all[0].fetch("GET", fmt.Sprint("/", i), nil)
		}
		time.Sleep(10 * time.Second) // bubble: that of the test
		all[0].node.Handle(mirror.App, congested{all[0].Mirror, time.Now().Add(2 * time.Second)})
		origin.set(func() { origin.sent = 0 })
		for i := range 5 {
			uri, began := fmt.Sprint("/", i), time.Now()
			checkBody(t, uri, all[1].fetch("GET", uri, nil), origin.current(uri))
			if took := time.Since(began); i > 0 && took > 100*time.Millisecond {
				t.Errorf("%s took %v", uri, took)
			}
			time.Sleep(time.Second) // bubble: that of the test
		}
		if origin.sent != 2000 {
			t.Errorf("the origin has sent %d bytes, want only the two files of the congestion", origin.sent)
		}
	})
}

// A peer that keeps stalling must not delay every request.
func TestURLAvoidsPeerThatStallsAgain(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		all := webCluster(t, 2, origin)
		for i := range 8 {
			origin.add(fmt.Sprint("/", i), webFile{size: 1000, validator: "etag"})
			all[0].fetch("GET", fmt.Sprint("/", i), nil)
		}
		time.Sleep(10 * time.Second) // bubble: that of the test
		var waited time.Duration
		for i := range 8 {
			uri, began := fmt.Sprint("/", i), time.Now()
			all[0].node.Handle(mirror.App, congested{all[0].Mirror, began.Add(time.Second)})
			checkBody(t, uri, all[1].fetch("GET", uri, nil), origin.current(uri))
			waited += time.Since(began)
			time.Sleep(500 * time.Millisecond) // bubble: that of the test
		}
		if waited > 2*time.Second {
			t.Errorf("the clients have waited for %v, want two timeouts", waited)
		}
	})
}

// congested is a mirror that answers no peer before some time.
type congested struct {
	*mirror.Mirror
	until time.Time
}

func (c congested) Stream(ctx context.Context, g tapestry.GUID, s network.Stream) {
	time.Sleep(time.Until(c.until)) // bubble: that of the test
	c.Mirror.Stream(ctx, g, s)
}

func TestHeadIsAnsweredInOutage(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.add("/", webFile{size: 10})
		origin.add("/no-store", webFile{size: 10, cacheControl: "no-store"})
		origin.add("/no-head", webFile{size: 10, validator: "etag", head: 403})
		origin.add("/private", webFile{size: 10, secret: "Token", password: "a"})
		all := webCluster(t, 2, origin)
		all[0].fetch("GET", "/no-head", nil)
		all[0].fetch("HEAD", "/private", customer("a"))
		heads := map[string]int{"/": 200, "/missing": 404, "/no-head": 403, "/no-store": 502}
		for uri := range heads {
			all[0].fetch("HEAD", uri, nil)
		}
		time.Sleep(5 * time.Second) // bubble: that of the test
		origin.set(func() { origin.down = true })
		for _, m := range all {
			expect := func(method, uri, token string, want int) {
				if got := m.fetch(method, uri, customer(token)); got.Code != want {
					t.Errorf("%s %s for %q: %d, want %d", method, uri, token, got.Code, want)
				}
			}
			for uri, want := range heads {
				expect("HEAD", uri, "", want)
			}
			expect("HEAD", "/private", "a", 200)
			expect("HEAD", "/private", "b", 502)
			expect("GET", "/", "", 502)
			expect("GET", "/no-head", "", 200)
		}
	})
}

// Each row is fetched on two hosts in turn, twice. The origin sends one copy.
func TestURLCostsFewRequests(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		all := webCluster(t, 2, origin)
		maven := http.Header{"Cache-Control": {"no-cache, no-store"}, "Pragma": {"no-cache"}}
		for uri, c := range map[string]struct {
			webFile
			header   http.Header
			requests int
		}{
			"/fresh":      {webFile{size: 1000, cacheControl: "max-age=600"}, nil, 1},
			"/large":      {webFile{size: 1 << 20, validator: "etag", cacheControl: "max-age=600"}, nil, 1},
			"/empty":      {webFile{validator: "etag", cacheControl: "max-age=600"}, nil, 1},
			"/cookie":     {webFile{size: 1000, cacheControl: "public, max-age=600", cookie: true}, http.Header{"User-Agent": {"x"}}, 1},
			"/cargo":      {webFile{size: 1000, cacheControl: "max-age=600"}, http.Header{"Cargo-Protocol": {"version=1"}}, 1},
			"/maven":      {webFile{size: 1000, validator: "etag", cacheControl: "max-age=600"}, maven, 4},
			"/compressed": {webFile{size: 1000, validator: "etag", compresses: true}, gzipped, 4},
			"/signed":     {webFile{size: 1000, validator: "etag", redirect: "cdn.example", head: 403}, nil, 8 + 2}, // each host tries a HEAD
		} {
			origin.add(uri, c.webFile)
			origin.set(func() { origin.sent, origin.requests = 0, nil })
			for _, m := range append(all, all...) {
				got := m.fetch("GET", uri, c.header)
				checkBody(t, uri, got, origin.current(uri))
				if h := got.Header(); h.Get("Set-Cookie") != "" || (h.Get("Content-Encoding") != "") != c.compresses {
					t.Errorf("%s: %v", uri, h)
				}
				time.Sleep(10 * time.Second) // bubble: that of the test
			}
			if len(origin.requests) != c.requests || origin.sent < c.size || origin.sent > c.size+500 {
				t.Errorf("%s: %d requests for %d bytes, want %d for %d", uri, len(origin.requests), origin.sent, c.requests, c.size)
			}
		}
	})
}

// Clients with different credentials share a public file, once the origin has admitted each.
func TestPublicURLStaysPublic(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		f := origin.add("/f", webFile{size: 1000, validator: "etag", cacheControl: "public, max-age=600", secret: "Job-Token", password: "a"})
		all := webCluster(t, 2, origin)
		checkBody(t, "first", all[0].fetch("GET", "/f", http.Header{f.secret: {"a"}}), origin.current("/f"))
		origin.set(func() { f.password = "b" })
		time.Sleep(10 * time.Second) // bubble: that of the test
		checkBody(t, "second", all[1].fetch("GET", "/f", http.Header{f.secret: {"b"}}), origin.current("/f"))
		if origin.sent != f.size {
			t.Errorf("the origin has sent %d bytes", origin.sent)
		}
		origin.add("/open", webFile{size: 1000, validator: "etag", cacheControl: "public"})
		all[0].fetch("GET", "/open", nil)
		origin.set(func() { origin.down = true })
		checkBody(t, "in an outage", all[0].fetch("GET", "/open", http.Header{f.secret: {"c"}}), origin.current("/open"))
		for _, header := range []http.Header{nil, {f.secret: {"c"}}} {
			if got := all[0].fetch("GET", "/f", header); got.Code < 400 {
				t.Errorf("%v gets the file in an outage", header)
			}
		}
	})
}

func TestURLPortsAndProxy(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.add("/f", webFile{size: 10})
		m := webCluster(t, 1, origin, func(cfg *mirror.Config) { cfg.Origins = []string{"files.example", "*.example:81", "[::1]", "wild*"} })[0]
		for request, want := range map[string]int{
			"GET /https/files.example:443/f": 200, "GET /http/files.example:80/f": 200, "GET /http/files.example:81/f": 200, "GET /http/[::1]/f": 200,
			"GET /http/files.example:443/f": 403, "POST /https/files.example:8080/f": 403, "GET /http/other.example/f": 403, "GET /http/[::1]:81/f": 403,
			"GET /http/wild.example/f": 200, "GET /http/wild.example:8080/f": 403,
			"GET http://files.example/f": 200, "GET http://files.example/v2/": 404, "GET http://other.example/f": 403, "GET http://files.example:8080/f": 403,
			"GET http://127.0.0.1:5050/http/files.example/f": 200, "GET http://10.0.0.1/f": 403,
		} {
			method, uri, _ := strings.Cut(request, " ")
			got := httptest.NewRecorder()
			m.ServeHTTP(got, httptest.NewRequest(method, uri, nil))
			if text := got.Body.String(); got.Code != want || (want == 403 && !strings.Contains(text, "--mirror-origin ")) {
				t.Errorf("%s: %d, %s; want %d", request, got.Code, text, want)
			}
		}
	})
}

// The mirror answers an absolute URI itself only if that names the mirror.
func TestProxyDoesNotAnswerForOtherServers(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.add("/f", webFile{size: 10})
		m := webCluster(t, 1, origin, func(cfg *mirror.Config) {
			cfg.Origins, cfg.Hosts = []string{"files.example", "docker.io"}, []string{"mirror.example", "*.corp.example"}
		})[0]
		ctx := context.WithValue(t.Context(), http.LocalAddrContextKey, &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 5050})
		for uri, own := range map[string]bool{
			"10.0.0.1:5050/v2/": true, "mirror.example:5050/v2/": true, "host.docker.internal:8050/http/files.example/f": true,
			"10.0.0.2:5050/v2/": false, "10.0.0.1:5000/v2/": false, "team/v2/a/manifests/1": false, "team.corp.example/v2/": false,
			"team/hf/api/models/a/b": false, "team/http/files.example/f": false, "rebound.example:5050/http/files.example/f": false,
		} {
			got := httptest.NewRecorder()
			m.ServeHTTP(got, httptest.NewRequestWithContext(ctx, "GET", "http://"+uri, nil))
			if refused := strings.Contains(got.Body.String(), "--mirror-origin "); refused == own {
				t.Errorf("%s: %d, %s", uri, got.Code, got.Body)
			}
		}
	})
}

func TestURLFallsBackToVersionThatIsLeft(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		f := origin.add("/f", webFile{size: 1000, validator: "etag"})
		all := webCluster(t, 2, origin)
		old := all[1].fetch("GET", "/f", nil).Body.Bytes()
		origin.set(func() { f.changes = append(f.changes, time.Now()) })
		all[0].fetch("GET", "/f", nil)
		if _, err := all[0].Remove(t.Context(), "https://files.example/f"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second) // bubble: that of the test
		origin.set(func() { origin.down = true })
		checkBody(t, "the older version", all[1].fetch("GET", "/f", nil), old)
	})
}

// The record of a URL may be evicted, or may give its file to a refusal on a full disk.
func TestURLRefusalEndsGrantWithoutRecord(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newWeb()
		f := origin.add("/f", webFile{size: 1000, validator: "etag", secret: "Authorization", password: alice})
		data := origin.current("/f")
		byDigest := "/sha256/" + strings.TrimPrefix(digestOf(data), "sha256:") + "?from=https://files.example/f"
		var folder string
		all, restart := restartable(t, 1, func(_ int, c *mirror.Config) {
			c.Transport, c.Private, c.Origins, folder = origin, true, []string{"files.example"}, c.Folder
		})
		checkBody(t, "admitted", all[0].request(webPrefix+"/f", alice), data)
		synctest.Wait() // The record is written after the response.
		records, _ := filepath.Glob(filepath.Join(folder, "urls", "*"))
		if len(records) == 0 {
			t.Fatal("the URL has no record")
		}
		for _, record := range records {
			if err := os.Remove(record); err != nil {
				t.Fatal(err)
			}
		}
		restart(0)
		origin.set(func() { f.password = "other" })
		checkRefused(t, "revoked", all[0].request(webPrefix+"/f", alice), data)
		origin.set(func() { origin.down = true })
		checkRefused(t, "in an outage", all[0].request(byDigest, alice), data)
	})
}
