package mirror_test

import (
	"cmp"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// A habit is an origin that the type web cannot play.
type habit http.HandlerFunc

func (h habit) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	w.Header().Set("Date", time.Now().UTC().Format(http.TimeFormat))
	h(w, r)
	resp := w.Result()
	resp.Request = r
	return resp, r.Context().Err()
}

func (h habit) cluster(t *testing.T, count int) []*machine {
	return webCluster(t, count, nil, func(cfg *mirror.Config) { cfg.Transport = h })
}

// expectText fetches /f a second from now.
func (m *machine) expectText(t *testing.T, header http.Header, want string) {
	t.Helper()
	time.Sleep(time.Second) // bubble: that of the test
	checkBody(t, want, m.fetch("GET", "/f", header), []byte(want))
}

// Go's server sends a 304 for an earlier date too. Python's does so without naming the date.
func TestURLIsRolledBack(t *testing.T) {
	bubble(t, func(t *testing.T) {
		modified, text := time.Now().Add(-time.Hour), "broken"
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			if r.Header.Get("If-Modified-Since") != "" {
				w.WriteHeader(http.StatusNotModified)
				return
			}
			http.ServeContent(w, r, "f", modified, strings.NewReader(text))
		}).cluster(t, 1)[0]
		m.expectText(t, nil, text)
		modified, text = modified.Add(-time.Hour), "restored"
		m.expectText(t, nil, text)
	})
}

func TestURLDateDoesNotTellClientsApart(t *testing.T) {
	bubble(t, func(t *testing.T) {
		modified := time.Now().Add(-time.Hour)
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Cache-Control", "public, must-revalidate")
			http.ServeContent(w, r, "f", modified, strings.NewReader("for "+r.Header.Get("Token")))
		}).cluster(t, 1)[0]
		for _, name := range []string{"a", "bb"} {
			m.expectText(t, http.Header{"Token": {name}}, "for "+name)
		}
	})
}

// A vendor stamps the customer's name into a file, so all copies have one size and date.
func stampingVendor(size int, cacheControl, tag string) habit {
	modified := time.Now().Add(-time.Hour)
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Cache-Control", cacheControl)
		if tag != "" {
			w.Header().Set("Etag", tag)
		}
		http.ServeContent(w, r, "f", modified, strings.NewReader(stamped(size, r.Header.Get("Token"))))
	}
}

func stamped(size int, customer string) string { return strings.Repeat(cmp.Or(customer, "-"), size) }

func customer(name string) http.Header {
	if name == "" {
		return nil
	}
	return http.Header{"Token": {name}}
}

func TestPersonalURLStaysPersonal(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var vendor habit
		all := habit(func(w http.ResponseWriter, r *http.Request) { vendor(w, r) }).cluster(t, 2)
		for _, size := range []int{10, 300_000} {
			for i, c := range [][2]string{{"must-revalidate", ""}, {"s-maxage=0", `"date"`}, {"public", ""}} {
				vendor = stampingVendor(size+i, c[0], c[1])
				for j, name := range []string{"a", "b", "c", "", "d"} {
					got := all[min(j/2, 1)].fetch("GET", fmt.Sprint("/", size+i), customer(name))
					checkBody(t, fmt.Sprint(size, c, name), got, []byte(stamped(size+i, name)))
					time.Sleep(time.Second) // bubble: that of the test
				}
			}
		}
	})
}

func TestURLOutlastsTargetOfRedirect(t *testing.T) {
	bubble(t, func(t *testing.T) {
		status := http.StatusOK
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Host == "files.example" {
				http.Redirect(w, r, "https://cdn.example/f", http.StatusFound)
			} else if w.Header().Set("Content-Length", "4"); status == http.StatusOK {
				w.Header().Set("Content-Type", "application/zip")
				w.Write([]byte("text"))
			} else {
				w.WriteHeader(status)
			}
		}).cluster(t, 1)[0]
		m.expectText(t, nil, "text")
		status = http.StatusServiceUnavailable
		m.expectText(t, nil, "text")
	})
}

func TestURLVariants(t *testing.T) {
	bubble(t, func(t *testing.T) {
		version, down := "1", false
		all := habit(func(w http.ResponseWriter, r *http.Request) {
			switch text := r.Header.Get("Accept") + version; {
			case down:
				w.WriteHeader(http.StatusServiceUnavailable)
			case r.Method == http.MethodPost:
				version = "2"
			default:
				w.Header().Set("Vary", "Accept")
				w.Header().Set("Cache-Control", "max-age=600")
				http.ServeContent(w, r, "f", time.Time{}, strings.NewReader(text))
			}
		}).cluster(t, 2)
		a, b := http.Header{"Accept": {"a"}}, http.Header{"Accept": {"b"}}
		all[0].expectText(t, a, "a1")
		all[0].expectText(t, b, "b1")
		all[0].fetch("POST", "/f", nil)
		all[0].expectText(t, b, "b2")
		all[0].expectText(t, a, "a2")
		down = true
		all[1].expectText(t, b, "b2")
		all[1].expectText(t, a, "a2")
	})
}

// A host has an old copy of one variant. Its peer has the new one, and has since got another
// variant.
func TestOutageBringsLatestOfVariant(t *testing.T) {
	bubble(t, func(t *testing.T) {
		version := "1"
		all := habit(func(w http.ResponseWriter, r *http.Request) {
			if version == "" {
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			}
			w.Header().Set("Vary", "Accept")
			http.ServeContent(w, r, "f", time.Time{}, strings.NewReader(r.Header.Get("Accept")+version))
		}).cluster(t, 2)
		a, b := http.Header{"Accept": {"a"}}, http.Header{"Accept": {"b"}}
		all[0].expectText(t, a, "a1")
		version = "2"
		all[1].expectText(t, a, "a2")
		all[1].expectText(t, b, "b2")
		version = ""
		all[0].expectText(t, a, "a2")
	})
}

// A client with a token may have the public response, but then the latest one.
func TestOutageBringsLatestPublicResponse(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		f := origin.add("/f", webFile{size: 100, validator: "date", cacheControl: "public"})
		all := webCluster(t, 2, origin)
		all[0].fetch("GET", "/f", nil)
		origin.set(func() { f.changes = append(f.changes, time.Now()) })
		all[1].expectText(t, nil, string(origin.current("/f")))
		origin.set(func() { origin.down = true })
		all[0].expectText(t, customer("a"), string(origin.current("/f")))
	})
}

// A HEAD shows that the stored file is replaced. Confirming the new one would bring no body.
func TestURLAfterHeadCostsOneRequest(t *testing.T) {
	for _, size := range []int{3000, 3 << 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				origin := newWeb()
				origin.latency = 8 * time.Second
				f := origin.add("/f", webFile{size: size, validator: "etag"})
				m := webCluster(t, 1, origin)[0]
				m.fetch("GET", "/f", nil)
				origin.set(func() { f.changes = append(f.changes, time.Now()) })
				time.Sleep(time.Second) // bubble: that of the test
				m.fetch("HEAD", "/f", nil)
				began := time.Now()
				m.expectText(t, nil, string(origin.current("/f")))
				if took := time.Since(began); took >= 2*origin.latency {
					t.Errorf("the file took %v", took)
				}
			})
		})
	}
}

// A fleet may poll for a file until it appears.
func TestURLThatAppearsLeavesOriginOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.latency = 200 * time.Millisecond
		f := origin.add("/f", webFile{size: 3000, validator: "etag", gone: true})
		all := webCluster(t, 3, origin)
		poll := func(want int) {
			time.Sleep(time.Second) // bubble: that of the test
			began := time.Now()
			var clients sync.WaitGroup
			for i := range 4 * len(all) {
				clients.Go(func() {
					if got := all[i%len(all)].fetch("GET", "/f", nil); got.Code != want {
						t.Errorf("status %d, want %d", got.Code, want)
					}
				})
			}
			clients.Wait()
			if took := time.Since(began); took >= 3*origin.latency {
				t.Errorf("status %d took %v", want, took)
			}
		}
		poll(http.StatusNotFound)
		poll(http.StatusNotFound)
		origin.set(func() { f.gone, origin.sent = false, 0 })
		poll(http.StatusOK)
		if origin.sent != f.size {
			t.Errorf("the origin has sent %d bytes, want %d", origin.sent, f.size)
		}
	})
}

// What the mirror cannot serve costs one request each, and the clients do not wait for each other.
func TestURLThatIsNotCached(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.latency = 200 * time.Millisecond
		origin.add("/f", webFile{size: 1 << 20, validator: "etag"})
		m := webCluster(t, 1, origin)[0]
		const count = 10
		var clients sync.WaitGroup
		began := time.Now()
		for range count {
			clients.Go(func() { m.fetch("GET", "/missing", nil) })
		}
		clients.Wait()
		took := time.Since(began)
		for range count {
			m.fetch("GET", "/f", http.Header{"Range": {"bytes=5-9"}})
		}
		if took > 3*origin.latency || len(origin.requests) != 2*count {
			t.Errorf("%d requests; the missing file took %v", len(origin.requests), took)
		}
		origin.latency, began = time.Hour, time.Now()
		if got := m.fetch("GET", "/missing", nil); got.Code != http.StatusNotFound || time.Since(began) > time.Minute {
			t.Errorf("while the origin hangs: %d after %v", got.Code, time.Since(began))
		}
	})
}

func TestURLGetsLatestHeaders(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var version string
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Cache-Control", "max-age=5")
			w.Header().Set("Link", version)
			w.Header().Set("Content-Disposition", version)
			w.Header().Set("Etag", strings.Trim(r.URL.Path, "/"))
			if r.Header.Get("If-None-Match") == "checked" {
				w.Header().Set("Content-Type", "application/xml")
				w.WriteHeader(http.StatusNotModified)
			} else {
				w.Header().Set("Content-Length", "0")
			}
		}).cluster(t, 1)[0]
		for _, version = range []string{"1", "2"} {
			for _, path := range []string{"/checked", "/checked", "/ignored", "/ignored", "/", "/"} {
				if h := m.fetch("GET", path, nil).Header(); h.Get("Link") != version || h.Get("Content-Disposition") != version || h.Get("Content-Type") != "" {
					t.Errorf("%s, version %s: %v", path, version, h)
				}
			}
			time.Sleep(10 * time.Second) // bubble: that of the test
		}
	})
}

func TestUsualPortNamesSameFile(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.add("/f", webFile{size: 1000, cacheControl: "max-age=60"})
		m := webCluster(t, 1, origin)[0]
		for _, host := range []string{"files.example:443", "files.example", "FILES.example%3A443"} {
			checkBody(t, host, m.request("/https/"+host+"/f", ""), origin.current("/f"))
		}
		if entries, err := m.List(t.Context(), "https://files.example:443/f"); len(origin.requests) != 1 || len(entries) != 1 {
			t.Errorf("%d requests; entries %v, %v", len(origin.requests), entries, err)
		}
	})
}

func TestCacheStatusReportsOnlyOwnRequests(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		origin.latency, origin.rate = time.Second, 100_000
		all := webCluster(t, 2, origin)
		for uri, c := range map[string]struct {
			webFile
			want string
		}{
			"/fresh":   {webFile{size: 300_000, validator: "etag", cacheControl: "max-age=60"}, "tapestry; hit"},
			"/checked": {webFile{size: 1000, validator: "etag"}, "tapestry; fwd=stale; fwd-status=304"},
		} {
			origin.add(uri, c.webFile)
			go all[0].fetch("GET", uri, nil)
			time.Sleep(2 * time.Second) // bubble: that of the test
			if got := all[1].fetch("GET", uri, nil).Header().Get("Cache-Status"); got != c.want {
				t.Errorf("%s: %s", uri, got)
			}
		}
		origin.add("/crowd", webFile{size: 1000, validator: "etag"})
		origin.set(func() { origin.requests = nil })
		var clients sync.WaitGroup
		var forwarded atomic.Int32
		for i := range 6 {
			clients.Go(func() {
				if !strings.Contains(all[i%2].fetch("GET", "/crowd", nil).Header().Get("Cache-Status"), "collapsed") {
					forwarded.Add(1)
				}
			})
		}
		if clients.Wait(); int(forwarded.Load()) != len(origin.requests) {
			t.Errorf("%d responses report a request, but the origin has got %d", forwarded.Load(), len(origin.requests))
		}
	})
}
