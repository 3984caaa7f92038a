package mirror_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// A pythonIndex has the project "own".
type pythonIndex struct {
	password string // empty if it is public
	refusal  int
	rootless bool
}

// pythonIndexes is an http.RoundTripper for indexes, by host.
type pythonIndexes struct {
	hosts map[string]pythonIndex
	mu    sync.Mutex
	seen  []string // "HOST PASSWORD"
}

// RoundTrip implements http.RoundTripper.
func (o *pythonIndexes) RoundTrip(r *http.Request) (*http.Response, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	w, x := httptest.NewRecorder(), o.hosts[r.URL.Hostname()]
	_, password, _ := r.BasicAuth()
	o.seen = append(o.seen, r.URL.Host+" "+password)
	switch refused := x.password != "" && password != x.password; {
	case refused && x.refusal == http.StatusFound:
		http.Redirect(w, r, "/login?next="+r.URL.Path, x.refusal)
	case refused && x.refusal == http.StatusNotFound && r.URL.Path == "/simple/" && r.Header.Get("Range") != "":
		w.WriteHeader(http.StatusPartialContent) // as Express does with a page for 404
	case refused:
		w.WriteHeader(x.refusal)
	case r.URL.Path == "/simple/own/", r.URL.Path == "/own.whl", r.URL.Path == "/simple/" && !x.rootless:
		io.WriteString(w, "links")
	case r.URL.Path == "/simple/Own/":
		http.Redirect(w, r, "/simple/own/", http.StatusMovedPermanently)
	default:
		w.WriteHeader(http.StatusNotFound)
	}
	return w.Result(), nil
}

func TestURLPasswordGoesOnlyToItsIndex(t *testing.T) { testPasswords(t, false) }

func TestURLPasswordOwnerIsPersisted(t *testing.T) { testPasswords(t, true) }

// If forgets is set, the machine is off for a day after each request.
func testPasswords(t *testing.T, forgets bool) {
	type step struct {
		url, password string
		want          int
	}
	public, rootless := pythonIndex{}, pythonIndex{rootless: true}
	asking, hiding := pythonIndex{password: "one", refusal: 401}, pythonIndex{password: "one", refusal: 404}
	own, missing := step{"a/simple/own/", "one", 200}, step{"a/simple/other/", "one", 404}
	for _, c := range []struct {
		name   string
		a, b   pythonIndex
		marked []string
		steps  []step
		shared bool // b may see the password of a
	}{
		{name: "hidden by 404", a: hiding, steps: []step{own, missing}},
		{name: "a lock file names no project", a: hiding, steps: []step{own, {"a/own.whl", "one", 200}}},
		{name: "the usual port", a: asking, steps: []step{own, {"a:443/own.whl", "one", 200}}},
		{name: "hidden by 403", a: pythonIndex{password: "one", refusal: 403}, steps: []step{own}},
		{name: "hidden by a sign-in page", a: pythonIndex{password: "one", refusal: 302}, steps: []step{own}},
		{name: "public first", a: hiding, b: public, steps: []step{
			{"b/simple/other/", "one", 404}, {"b/simple/Own/", "one", 301}, {"b/files/missing.whl", "one", 404}, own,
		}},
		{name: "public without a root", a: hiding, b: rootless, steps: []step{missing, {"b/simple/other/", "one", 302}, {"b/simple/other/", "", 404}, {"b/simple/own/", "one", 200}}},
		{name: "public second", a: hiding, b: public, steps: []step{own, {"b/simple/other/", "one", 404}, {"b/simple/Own/", "one", 301}}},
		{name: "two vendors", a: pythonIndex{"one", 401, true}, b: pythonIndex{"two", 401, true}, steps: []step{
			missing, {"b/simple/own/", "two", 200}, {"b/files/own.whl", "one", 401}, {"b/simple/own/", "two", 200},
		}},
		{name: "one is marked", a: pythonIndex{"one", 401, true}, b: pythonIndex{"two", 401, true}, marked: []string{"a"}, steps: []step{
			missing, {"b/files/own.whl", "one", 401}, {"a/simple/other/", "two", 401}, {"b/simple/own/", "two", 200},
		}},
		{name: "marked and public", a: asking, b: public, marked: []string{"b"}, shared: true, steps: []step{
			{"b/simple/own/", "one", 200}, {"b/simple/other/", "one", 404}, {"b/simple/Own/", "one", 301}, own,
		}},
		{name: "public without a root first", a: asking, b: rootless, shared: true, steps: []step{{"b/simple/other/", "one", 404}, {"b/simple/own/", "one", 200}, own}},
		{name: "marked and asking", a: asking, b: pythonIndex{"two", 401, true}, marked: []string{"a"}, steps: []step{own, {"b/files/own.whl", "one", 401}}},
		{name: "marked and hiding", a: hiding, b: pythonIndex{"two", 401, true}, marked: []string{"a"}, steps: []step{own, {"b/files/own.whl", "one", 401}}},
		{name: "marked, with a sign-in page", a: pythonIndex{"one", 302, false}, b: pythonIndex{"two", 401, true}, marked: []string{"a"}, steps: []step{own, {"b/files/own.whl", "one", 401}}},
		{name: "a refusal claims nothing", a: asking, b: pythonIndex{"two", 404, false}, shared: true, steps: []step{{"b/simple/own/", "one", 404}, own}},
		{name: "shared password stops pip", a: asking, b: asking, steps: []step{own, {"b/simple/own/", "one", 302}}},
		{name: "shared and hidden by 404", a: asking, b: hiding, steps: []step{own, {"b/simple/own/", "one", 302}}},
		{name: "shared and hidden by 403", a: asking, b: pythonIndex{"one", 403, false}, steps: []step{own, {"b/simple/own/", "one", 302}}},
		{name: "shared and hidden by a sign-in page", a: asking, b: pythonIndex{"one", 302, false}, steps: []step{own, {"b/simple/own/", "one", 302}}},
		{name: "shared password, marked", a: asking, b: hiding, marked: []string{"a", "b"}, shared: true, steps: []step{own, {"b/simple/own/", "one", 200}, own}},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				origin := &pythonIndexes{hosts: map[string]pythonIndex{"a": c.a, "b": c.b}}
				folder := t.TempDir()
				configure := func(_ int, cfg *mirror.Config) {
					cfg.Folder = folder
					cfg.Transport, cfg.Origins, cfg.PrivateOrigins = origin, []string{"a", "b"}, c.marked
				}
				m := cluster(t, 1, nil, configure)[0]
				for _, s := range c.steps {
					r := httptest.NewRequest(http.MethodGet, "/https/"+s.url, nil)
					r.Header.Set("User-Agent", "pip/23.0")
					if s.password != "" {
						r.SetBasicAuth("joe", s.password)
					}
					w := m.record(r)
					if w.Code != s.want || (w.Code == http.StatusFound && !strings.Contains(w.Header().Get("Location"), "--mirror-private-origin=b;if-that-index-is-public")) {
						t.Errorf("%+v: %d, %v, %s", s, w.Code, w.Header(), w.Body)
					}
					if forgets {
						synctest.Wait() // for the probes
						m.Close()
						m.node.Close() // Its timers would fire all day, which is slow.
						m.host.Close()
						time.Sleep(25 * time.Hour) // bubble: that of the test
						m = cluster(t, 1, nil, configure)[0]
					}
				}
				synctest.Wait() // The mirror probes the origins after it has responded.
				if slices.Contains(origin.seen, "b one") && !c.shared {
					t.Errorf("b has seen the password of a: %q", origin.seen)
				}
			})
		})
	}
}

// The probe of a slow origin delays only a request that would take the password elsewhere.
func TestPasswordAwaitsProbeOfSlowOrigin(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const latency = 20 * time.Second
		m := webCluster(t, 1, nil, func(cfg *mirror.Config) {
			cfg.PrivateOrigins = []string{"files.example"}
			cfg.Transport = habit(func(w http.ResponseWriter, r *http.Request) {
				hasPassword := r.Header.Get("Authorization") != ""
				if r.URL.Host == "files.example" {
					time.Sleep(latency) // bubble: that of the test
				} else if hasPassword {
					t.Error("another origin has got the password")
				}
				if !hasPassword {
					w.WriteHeader(http.StatusUnauthorized)
				}
			})
		})[0]
		began := time.Now()
		if got := m.request(webPrefix+"/f", aliceBasic); got.Code != http.StatusOK || time.Since(began) > latency+time.Second {
			t.Errorf("status %d after %v", got.Code, time.Since(began))
		}
		if got := m.request("/https/listed.example/f", aliceBasic); got.Code != http.StatusUnauthorized {
			t.Errorf("status %d at another origin", got.Code)
		}
	})
}

func TestPublicIndexIsProbedOnce(t *testing.T) {
	for _, c := range []struct {
		name, path string
		marked     []string
	}{
		{name: "missing project", path: "/simple/private/"},
		{name: "marked, missing project", path: "/simple/private/", marked: []string{"files.example"}},
		{name: "marked, file", path: "/public.whl", marked: []string{"files.example"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				var requests atomic.Int32
				m := webCluster(t, 1, nil, func(cfg *mirror.Config) {
					cfg.PrivateOrigins = c.marked
					cfg.Transport = habit(func(w http.ResponseWriter, r *http.Request) {
						requests.Add(1)
						if r.URL.Path == "/simple/private/" {
							w.WriteHeader(http.StatusNotFound)
						}
					})
				})[0]
				const count = 10
				for range count {
					m.fetch("GET", c.path, http.Header{"Authorization": {aliceBasic}, "User-Agent": {"pip/23.0"}})
					synctest.Wait()
				}
				if got := requests.Load(); got != count+1 {
					t.Errorf("the origin got %d requests, want those of the client and one probe", got)
				}
			})
		})
	}
}

func TestSlowRootDoesNotMakeIndexPublic(t *testing.T) {
	bubble(t, func(t *testing.T) {
		var wasSlow atomic.Bool
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/simple/" && !wasSlow.Swap(true) {
				sleep(r, time.Hour)
			}
			if r.Header.Get("Authorization") == "" {
				w.WriteHeader(http.StatusNotFound)
			}
		}).cluster(t, 1)[0]
		pip := http.Header{"Authorization": {aliceBasic}, "User-Agent": {"pip/23.0"}}
		m.fetch("GET", "/simple/own/", pip)
		if got := m.fetch("GET", "/simple/own/", pip); got.Code != http.StatusOK {
			t.Errorf("status %d after the root has been slow once", got.Code)
		}
	})
}
