package mirror_test

import (
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const (
	hubToken = "Bearer hf_good"
	commit1  = "1111111111111111111111111111111111111111"
	commit2  = "2222222222222222222222222222222222222222"
)

// fakeHub is an http.RoundTripper for a model hub and its CDN. Each repository has the files
// README.md, config.json, weights (with any number) and huge. In org/gated, all but the first need
// a token that starts with hubToken.
type fakeHub struct {
	mu        sync.Mutex
	main      string // the commit of the branch
	weights   []byte
	down      bool
	requests  []string
	anonymous int // requests to the hub itself
}

var hubPath = regexp.MustCompile(`^(?:/api/models)?/(org/\w+)(?:/(revision|resolve)/(\w+)(?:/(.+))?)?$`)

func (h *fakeHub) set(change func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	change()
}

// RoundTrip implements http.RoundTripper.
func (h *fakeHub) RoundTrip(r *http.Request) (*http.Response, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.down {
		return respondWith(http.StatusServiceUnavailable)(r)
	}
	h.requests = append(h.requests, strings.TrimSpace(r.Method+" "+r.URL.Host+r.URL.Path+" "+r.Header.Get("Range")))
	w := httptest.NewRecorder()
	h.serve(w, r)
	return w.Result(), nil
}

func (h *fakeHub) serve(w http.ResponseWriter, r *http.Request) {
	parts := hubPath.FindStringSubmatch(r.URL.Path)
	if parts == nil { // the CDN
		http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(h.weights))
		return
	}
	if r.Header.Get("Authorization") == "" {
		h.anonymous++
	}
	gated, commit := parts[1] == "org/gated", parts[3]
	if len(commit) != len(commit1) {
		commit = h.main
	}
	switch {
	case parts[2] != "resolve":
		fmt.Fprintf(w, `{"sha":%q,"gated":%v,"siblings":[{"rfilename":"config.json"},{"rfilename":"weights"},{"rfilename":"huge"}]}`, commit, gated)
		return
	case gated && parts[4] != "README.md" && !strings.HasPrefix(r.Header.Get("Authorization"), hubToken):
		w.Header().Set("X-Error-Code", "GatedRepo")
		w.WriteHeader(http.StatusUnauthorized)
		return
	}
	w.Header().Set("X-Repo-Commit", commit)
	switch name := strings.TrimRight(parts[4], "0123456789"); name {
	case "config.json", "README.md":
		w.Header().Set("Etag", `"`+commit+`"`)
		http.ServeContent(w, r, "", time.Time{}, strings.NewReader(commit))
	case "weights", "huge":
		w.Header().Set("X-Linked-Etag", `"`+strings.TrimPrefix(digestOf(h.weights), "sha256:")+`"`)
		w.Header().Set("X-Linked-Size", map[string]string{"weights": fmt.Sprint(len(h.weights)), "huge": "51000000000"}[name])
		w.Header().Set("X-Xet-Hash", "xet")
		w.Header().Set("Link", `<https://huggingface.co/api/models/org/open/xet-read-token/c>; rel="xet-auth", <https://cas.example/x>; rel="xet-reconstruction-info"`)
		http.Redirect(w, r, "https://cdn.example/weights", http.StatusFound)
	default:
		w.Header().Set("X-Error-Code", "EntryNotFound")
		w.WriteHeader(http.StatusNotFound)
	}
}

func (m *machine) head(url string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	m.ServeHTTP(w, httptest.NewRequest(http.MethodHead, url, nil))
	return w
}

// A model works in an outage however the client names it, and files that it lacks are missing.
func TestOutageServesModelByAnyName(t *testing.T) {
	t.Parallel()
	for _, pulledAs := range []string{"main", commit1} {
		t.Run(pulledAs, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				hub := &fakeHub{main: commit1, weights: layer(1, 100_000)}
				all := mirrors(t, 2, hub, true)
				for _, path := range []string{"/api/models/org/open/revision/main", "/org/open/resolve/" + pulledAs + "/config.json", "/org/open/resolve/" + pulledAs + "/weights"} {
					if w := all[0].request("/hf"+path, hubToken); w.Code != http.StatusOK {
						t.Fatalf("%s: status %d", path, w.Code)
					}
				}
				time.Sleep(time.Second)
				hub.set(func() { hub.down = true })
				for i, m := range all {
					for _, revision := range []string{"main", commit1} {
						what, files := fmt.Sprintf("machine %d, %s", i, revision), "/hf/org/open/resolve/"+revision+"/"
						checkBody(t, what, m.request(files+"weights", ""), hub.weights)
						checkBody(t, what, m.request(files+"config.json?download=true", "Bearer other"), []byte(commit1))
						if w := m.head(files + "adapter.json"); w.Code != http.StatusNotFound || w.Header().Get("X-Error-Code") != "EntryNotFound" || w.Header().Get("X-Repo-Commit") != commit1 {
							t.Errorf("%s: missing file: %d %v", what, w.Code, w.Header())
						}
						if w := m.head(files + "huge"); w.Code != http.StatusServiceUnavailable {
							t.Errorf("%s: file that was never requested: %d", what, w.Code)
						}
					}
					for _, path := range []string{"", "/revision/main", "/revision/" + commit1} {
						if w := m.request("/hf/api/models/org/open"+path, ""); !strings.Contains(w.Body.String(), commit1) {
							t.Errorf("machine %d, %q: %d %s", i, path, w.Code, w.Body)
						}
					}
				}
			})
		})
	}
}

func TestOutageFollowsMovedBranch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hub := &fakeHub{main: commit1}
		m := mirrors(t, 1, hub, false)[0]
		checkBody(t, "old", m.request("/hf/org/open/resolve/main/config.json", ""), []byte(commit1))
		time.Sleep(time.Second)
		hub.set(func() { hub.main = commit2 })
		m.request("/hf/api/models/org/open", "")
		checkBody(t, "snapshot", m.request("/hf/org/open/resolve/"+commit2+"/config.json", ""), []byte(commit2))
		hub.set(func() { hub.down = true })
		checkBody(t, "branch", m.request("/hf/org/open/resolve/main/config.json", ""), []byte(commit2))
		checkBody(t, "old commit", m.request("/hf/org/open/resolve/"+commit1+"/config.json", ""), []byte(commit1))
	})
}

func TestGatedModelStaysOutOfOpenOverlay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const url = "/hf/org/gated/resolve/main/weights"
		hub := &fakeHub{main: commit1, weights: layer(1, 100_000)}
		all := mirrors(t, 2, hub, false)
		checkBody(t, "owner", all[0].request(url, hubToken), hub.weights)
		time.Sleep(time.Second)
		for _, hub.down = range []bool{false, true} {
			for i, m := range all {
				for _, url := range []string{url, blobURL("any", hub.weights)} {
					if hub.down || strings.HasPrefix(url, "/hf") { // the fake CDN serves any path
						checkRefused(t, fmt.Sprint("machine ", i), m.request(url, "Bearer other"), hub.weights)
					}
				}
			}
		}
		checkBody(t, "owner in the outage", all[0].request(url, hubToken), hub.weights)
	})
}

// The hub's client sends HEAD and then GET. The mirror must not add a HEAD of its own.
func TestModelFileCostsNoExtraRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hub := &fakeHub{main: commit1}
		m := mirrors(t, 1, hub, false)[0]
		for _, want := range []int{2, 3} {
			m.head("/hf/org/open/resolve/main/config.json")
			checkBody(t, "file", m.request("/hf/org/open/resolve/main/config.json", ""), []byte(commit1))
			if len(hub.requests) != want {
				t.Errorf("want %d requests, got %q", want, hub.requests)
			}
		}
	})
}

// The hub's client refuses to download more than 50 GB without Xet, and the CDN to send it at once.
func TestHugeModelFile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hub := &fakeHub{main: commit1, weights: layer(1, 1000)}
		m := mirrors(t, 1, hub, false)[0]
		h := m.head("/hf/org/open/resolve/main/huge").Header()
		if h.Get("X-Xet-Hash") != "xet" || h.Get("Link") != `<http://example.com/hf/api/models/org/open/xet-read-token/c>; rel="xet-auth"` {
			t.Errorf("huge file: %v", h)
		}
		if h := m.head("/hf/org/open/resolve/main/weights").Header(); h.Get("X-Xet-Hash") != "" || h.Get("Link") != "" {
			t.Errorf("other file: %v", h)
		}
		m.request("/hf/org/open/resolve/main/huge", "")
		if last := hub.requests[len(hub.requests)-1]; last != "GET cdn.example/weights bytes=0-17179869183" {
			t.Errorf("the CDN got %q", last)
		}
	})
}
