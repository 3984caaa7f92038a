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
	"github.com/tapestry-dolr/tapestry/mirror/blobs"
)

// troubled is an origin whose answers may go wrong. Trouble changes an answer, or takes its place.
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

// hung is a body that sends nothing more until the question is given up.
type hung struct{ q *http.Request }

func (h hung) Read([]byte) (int, error) {
	<-h.q.Context().Done()
	return 0, h.q.Context().Err()
}

func (hung) Close() error { return nil }

// The mirror was killed when all bytes had arrived, and before they were checked. Or what is left
// from before is longer than the file.
func TestAFileThatHadArrivedBeforeAKillIsServed(t *testing.T) {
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
					demand(t, what, all[0].get("/v2/app/blobs/"+blob), data)
				}
				if sent := all[0].received(t)["origin"]; more == 0 && sent > 0 {
					t.Errorf("the origin has sent %d bytes", sent)
				}
			})
		})
	}
}

// One origin sends a layer by drops. Who asks another origin for the same layer does not wait.
func TestASlowOriginHoldsUpOnlyItsOwnClients(t *testing.T) {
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
		demand(t, "another origin", all[0].get("/v2/app/blobs/"+blob), data)
		if took := time.Since(began); took > time.Second {
			t.Errorf("it took %v", took)
		}
		all[0].Close()
	})
}

// A small file whose origin hangs is an error, and not an empty file.
func TestAnOriginThatHangsIsAnError(t *testing.T) {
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

// A firewall drops what the hub sends. Its clients wait for ten seconds, and get the old answer.
func TestAnOldAnswerComesBeforeClientsGiveUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		origin := &troubled{registry: newRegistry()}
		origin.files["/team/model/resolve/main/config.json"] = []byte("{}")
		all := cluster(t, 1, origin.registry, func(_ int, cfg *mirror.Config) { cfg.Transport = origin })
		demand(t, "the first time", all[0].get("/hf/team/model/resolve/main/config.json"), []byte("{}"))
		origin.trouble = func(q *http.Request, _ *http.Response) (*http.Response, error) {
			<-q.Context().Done()
			return nil, q.Context().Err()
		}
		for _, most := range []time.Duration{9 * time.Second, 0} { // the second time it is known that the hub is silent
			began := time.Now()
			demand(t, "while the hub is silent", all[0].get("/hf/team/model/resolve/main/config.json"), []byte("{}"))
			if took := time.Since(began); took > most {
				t.Errorf("it took %v", took)
			}
		}
	})
}

// Clients ask for the size of each file at every start. The mirror does not get them for that.
func TestTheSizeOfAModelCostsNoDownload(t *testing.T) {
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

// No address, and no origin, leads the mirror to another host than the one that is meant.
func TestOnlyTheOriginIsAsked(t *testing.T) {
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
