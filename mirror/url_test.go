package mirror_test

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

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

// The origin sends one copy to a crowd, and one for each new version.
func TestURLIsDownloadedOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.rate, origin.latency = 1<<20, 20*time.Millisecond
		all := webCluster(t, 4, origin)
		for uri, f := range map[string]webFile{
			"/etag": {size: 1<<20 + 1, validator: "etag"}, "/date": {size: 100, validator: "date"}, "/chunked": {size: 100_000, validator: "etag", chunked: true},
			"/fresh": {size: 100_000, cacheControl: "max-age=20"}, "/signed": {size: 100_000, validator: "etag", redirect: "cdn.example"},
		} {
			file := origin.add(uri, f)
			for range 2 {
				origin.set(func() { origin.sent, origin.requests = 0, nil })
				var clients sync.WaitGroup
				for i := range 30 {
					clients.Go(func() { checkBody(t, uri, all[i%3].fetch("GET", uri, nil), origin.current(uri)) })
				}
				clients.Wait()
				checkBody(t, uri+", later", all[3].fetch("GET", uri, nil), origin.current(uri))
				if origin.sent < f.size || origin.sent > f.size+1000 || origin.count("HEAD") > 14 {
					t.Errorf("%s: the origin has sent %d bytes of %d, and got %d checks", uri, origin.sent, f.size, origin.count("HEAD"))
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
		if s := m.Status(); s.ServedBytes != 2500 || s.OriginBytes < 2500 {
			t.Errorf("%+v", s)
		}
		origin.set(func() { origin.down = true })
		m.node.Close()                         // Its timers would make two days slow.
		time.Sleep(2 * mirror.DefaultRemember) // bubble: that of the test
		checkBody(t, "pinned", m.fetch("GET", "/pool/f", http.Header{"Accept-Encoding": {"gzip"}}), origin.current("/pool/f"))
	})
}

type pythonIndex string

func (index pythonIndex) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", "text/html")
	w.Header().Set("Content-Encoding", "gzip")
	zipper := gzip.NewWriter(w)
	io.WriteString(zipper, string(index))
	zipper.Close()
	return w.Result(), nil
}

func TestPythonIndexLinksToMirror(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const links = `href="%slisted.example/a#sha256=1" {"url": "%sb"} href="https://other.example/c" href="../d" href="//e/f"`
		index := fmt.Sprintf(links, "https://", "/")
		m := webCluster(t, 1, nil, func(cfg *mirror.Config) { cfg.Transport = pythonIndex(index) })[0]
		header := http.Header{"Accept": {"application/vnd.pypi.simple.v1+json"}, "Accept-Encoding": {"gzip"}}
		checkBody(t, "anonymous", m.fetch("GET", "/simple/a/", header), fmt.Appendf(nil, links, "/https/", webPrefix+"/"))
		header.Set("Authorization", "secret")
		checkBody(t, "with a password", m.fetch("GET", "/simple/a/", header), fmt.Appendf(nil, links, "https://", webPrefix+"/"))
		if got := m.fetch("GET", "/simple/a/", nil); got.Header().Get("Content-Encoding") != "gzip" || bytes.Contains(got.Body.Bytes(), []byte("/https/")) {
			t.Errorf("another client gets %q", got.Body)
		}
	})
}

// An origin that is only slow is taken for down once.
func TestURLAtSlowOrigin(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		m := webCluster(t, 1, origin)[0]
		for _, validator := range []string{"etag", "none"} {
			uri := "/" + validator
			f := origin.add(uri, webFile{size: 100, validator: validator})
			origin.latency = 0
			old := m.fetch("GET", uri, nil).Body.Bytes()
			origin.set(func() { origin.latency, f.changes = 5*time.Second, append(f.changes, time.Now()) })
			checkBody(t, "at first", m.fetch("GET", uri, nil), old)
			time.Sleep(3 * time.Second) // bubble: that of the test
			checkBody(t, "later", m.fetch("GET", uri, nil), origin.current(uri))
		}
	})
}

func TestURLThatIsCompressedOnTheFlyIsShared(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.add("/f", webFile{size: 1000, validator: "etag", compresses: true})
		all := webCluster(t, 2, origin)
		for _, m := range append(all, all...) {
			got := m.fetch("GET", "/f", http.Header{"Accept-Encoding": {"gzip"}})
			if checkBody(t, "plain", got, origin.current("/f")); got.Header().Get("Content-Encoding") != "" || origin.sent != 1000 {
				t.Errorf("%v, after %d bytes from the origin", got.Header(), origin.sent)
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
