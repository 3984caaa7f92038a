package mirror_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
	"github.com/tapestry-dolr/tapestry/mirror/internal/blobs"
)

// troubled is an origin whose responses trouble modifies or replaces.
type troubled struct {
	*registry
	trouble func(q *http.Request, answer *http.Response) (*http.Response, error)
}

func (o *troubled) RoundTrip(q *http.Request) (*http.Response, error) {
	answer, err := o.registry.RoundTrip(q)
	if err != nil || o.trouble == nil {
		return answer, err
	}
	return o.trouble(q, answer)
}

// hung is a body that blocks until its request is canceled.
type hung struct{ q *http.Request }

func (h hung) Read([]byte) (int, error) {
	<-h.q.Context().Done()
	return 0, h.q.Context().Err()
}

func (hung) Close() error { return nil }

// The mirror was killed before it verified a complete download, or one that is too long.
func TestUnverifiedDownloadIsRecovered(t *testing.T) {
	t.Parallel()
	for what, more := range map[string]int{"complete": 0, "too long": 100} { // unordered: each for itself
		t.Run(what, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				data, origin := layer(1, 3*blobs.PartSize+7), newRegistry()
				_, blob := origin.image("app", "latest", data)
				all := cluster(t, 1, origin, func(_ int, cfg *mirror.Config) {
					cfg.Origins = []string{"registry.example"} // the leftover has no provenance
					left := filepath.Join(cfg.Folder, "unfinished", strings.TrimPrefix(blob, "sha256:"))
					if err := errors.Join(os.Mkdir(filepath.Dir(left), 0o700), os.WriteFile(left, append(data[:len(data):len(data)], make([]byte, more)...), 0o600)); err != nil {
						t.Fatal(err)
					}
				})
				for range 2 {
					checkBody(t, what, all[0].get("/v2/app/blobs/"+blob), data)
				}
				if sent := all[0].received(t)["origin"]; more == 0 && sent > 0 {
					t.Errorf("the origin has sent %d bytes", sent)
				}
			})
		})
	}
}

func TestSlowOriginDelaysOnlyItsClients(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		data := layer(1, 2*blobs.PartSize)
		origin := &troubled{registry: newRegistry()}
		_, blob := origin.image("app", "latest", data)
		origin.trouble = func(q *http.Request, answer *http.Response) (*http.Response, error) {
			if q.URL.Host == "slow.example" && q.Method == http.MethodGet {
				answer.Body = io.NopCloser(drip{answer.Body, time.Hour})
			}
			return answer, nil
		}
		all := cluster(t, 1, origin.registry, func(_ int, cfg *mirror.Config) { cfg.Transport = origin })
		go all[0].ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/v2/app/blobs/"+blob+"?ns=slow.example", nil))
		time.Sleep(time.Second) // bubble: that of the test
		began := time.Now()
		checkBody(t, "another origin", all[0].get("/v2/app/blobs/"+blob), data)
		if took := time.Since(began); took > time.Second {
			t.Errorf("it took %v", took)
		}
		all[0].Close()
	})
}

// A small blob whose origin hangs must not look like an empty one.
func TestHangingOriginIsAnError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := &troubled{registry: newRegistry()}
		_, blob := origin.image("app", "latest", layer(1, 1000))
		origin.trouble = func(q *http.Request, answer *http.Response) (*http.Response, error) {
			if q.Method == http.MethodGet {
				answer.Body = hung{q}
			}
			return answer, nil
		}
		all := cluster(t, 1, origin.registry, func(_ int, cfg *mirror.Config) { cfg.Transport = origin })
		if w := all[0].get("/v2/app/blobs/" + blob); w.Code != http.StatusBadGateway {
			t.Errorf("%d, %d bytes", w.Code, w.Body.Len())
		}
	})
}

// The hub's clients time out after ten seconds.
func TestStoredResponseBeatsClientTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := &troubled{registry: newRegistry()}
		origin.files["/team/model/resolve/main/config.json"] = []byte("{}")
		all := cluster(t, 1, origin.registry, func(_ int, cfg *mirror.Config) { cfg.Transport = origin })
		checkBody(t, "the first time", all[0].get("/hf/team/model/resolve/main/config.json"), []byte("{}"))
		origin.trouble = func(q *http.Request, _ *http.Response) (*http.Response, error) {
			<-q.Context().Done()
			return nil, q.Context().Err()
		}
		for _, most := range []time.Duration{9 * time.Second, 0} { // the second time it is known that the hub is silent
			began := time.Now()
			checkBody(t, "while the hub is silent", all[0].get("/hf/team/model/resolve/main/config.json", "User-Agent", "unknown/None; hf_hub/1.32.0"), []byte("{}"))
			if took := time.Since(began); took > most {
				t.Errorf("it took %v", took)
			}
		}
	})
}

// Clients request the size of every file at each start.
func TestHeadOfModelStartsNoDownload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hub, weights := newRegistry(), layer(1, 3<<20)
		sum := strings.TrimPrefix(digestOf(weights), "sha256:")
		hub.cdn["/team/model/resolve/main/weights"], hub.files["/"+sum] = "/"+sum, weights
		all := cluster(t, 1, hub, nil)
		w := httptest.NewRecorder()
		all[0].ServeHTTP(w, httptest.NewRequest(http.MethodHead, "/hf/team/model/resolve/main/weights", nil))
		if w.Code != http.StatusOK || w.Header().Get("Content-Length") != "3145728" || w.Header().Get("Etag") != `"`+sum+`"` {
			t.Errorf("%d, %v", w.Code, w.Header())
		}
		if sent := all[0].received(t)["origin"]; sent > 0 {
			t.Errorf("the hub has sent %d bytes", sent)
		}
	})
}

// Neither a URL nor a redirect steers the mirror to another host.
func TestRequestsStayWithOrigin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := &troubled{registry: newRegistry()}
		asked := map[string]bool{}
		origin.trouble = func(q *http.Request, _ *http.Response) (*http.Response, error) {
			asked[q.URL.Host] = true
			w := httptest.NewRecorder()
			http.Redirect(w, q, "http://127.0.0.1:1/secret", http.StatusFound)
			return w.Result(), nil
		}
		all := cluster(t, 1, origin.registry, func(_ int, cfg *mirror.Config) {
			cfg.Transport, cfg.Origins = origin, []string{"huggingface.co", "registry.example"}
		})
		for path, code := range map[string]int{ // unordered: each for itself
			"/hf%2F@other.example/x": http.StatusNotFound,
			"/sha256/" + strings.Repeat("0", 64) + "?from=https://user:secret@registry.example/x": http.StatusBadRequest,
			"/v2/app/manifests/latest?ns=registry.example":                                        http.StatusBadGateway,
		} {
			w := httptest.NewRecorder()
			all[0].ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
			if w.Code != code {
				t.Errorf("%s: %d, want %d: %s", path, w.Code, code, w.Body)
			}
		}
		if len(asked) != 1 || !asked["registry.example"] {
			t.Errorf("asked %v", asked)
		}
	})
}
