package mirror_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

func TestRefusedClientsDoNotQueue(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const latency, count = time.Second, 10
		var status, requests atomic.Int32
		origin := habit(func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			time.Sleep(latency) // bubble: that of the test
			w.WriteHeader(int(status.Load()))
		})
		far := p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return 40 * time.Millisecond }}
		all := clusterOn(t, far, 2, nil, func(_ int, cfg *mirror.Config) {
			cfg.Transport, cfg.Private, cfg.Origins = origin, true, []string{"files.example"}
		})
		for _, want := range []int{404, 400, 429, 503} {
			status.Store(int32(want))
			uri := "/" + http.StatusText(want)[:3]
			all[1].fetch("GET", uri, nil)
			repeated := latency
			if want > 404 { // An outage takes a search for a stored response.
				repeated += latency / 2
			}
			for _, limit := range []time.Duration{3 * latency, repeated} {
				requests.Store(0)
				began := time.Now()
				var clients sync.WaitGroup
				for range count {
					clients.Go(func() {
						if got := all[0].fetch("GET", uri, nil); got.Code != want {
							t.Errorf("status %d, want %d", got.Code, want)
						}
					})
				}
				clients.Wait()
				if took := time.Since(began); took > limit || requests.Load() != count {
					t.Errorf("status %d: %d requests in %v, want %d in %v", want, requests.Load(), took, count, limit)
				}
			}
		}
	})
}

// A client with a password has several names to look up, and each lookup may meet the crashed host.
func TestRefusedClientWaitsOnceForCrashedHost(t *testing.T) {
	bubble(t, func(t *testing.T) {
		all := habit(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusTooManyRequests) }).cluster(t, 3)
		time.Sleep(20 * time.Second) // bubble: that of the test
		all[2].net.Crash(2)
		began := time.Now()
		var clients sync.WaitGroup
		for _, name := range "abcdefghijklmnopqrstuvwxyz" {
			clients.Go(func() {
				got := all[0].fetch("GET", "/"+string(name), http.Header{"Authorization": {loginAt(webPrefix+"/", aliceBasic)}})
				if took := time.Since(began); got.Code != http.StatusTooManyRequests || took > 7*time.Second {
					t.Errorf("status %d after %v", got.Code, took)
				}
			})
		}
		clients.Wait()
	})
}

func TestGeneratedIndexGivesPackageManagerNoCookie(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := habit(func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Set-Cookie", "balancer=1")
			w.Header().Set("Cache-Control", r.URL.Path[1:])
			io.WriteString(w, "index")
		}).cluster(t, 1)[0]
		for _, c := range []struct {
			uri, agent, token string
			kept              bool
		}{
			{"/no-cache", "pip/25", "", false}, {"/private", "pip/25", "", true}, {"/no-cache?token=a", "pip/25", "", true},
			{"/no-cache", "pip/25", "Bearer a", true}, {"/no-cache", "curl/8", "", true},
		} {
			got := m.fetch("GET", c.uri, http.Header{"User-Agent": {c.agent}, "Authorization": {c.token}})
			if (got.Header().Get("Set-Cookie") != "") != c.kept {
				t.Errorf("%+v: %v", c, got.Header())
			}
		}
	})
}

// A slowClient takes a second for each write.
type slowClient struct{ *httptest.ResponseRecorder }

func (c slowClient) Write(p []byte) (int, error) {
	time.Sleep(time.Second) // bubble: that of the test
	return c.ResponseRecorder.Write(p)
}

func TestURLIsStoredAheadOfSlowClient(t *testing.T) {
	bubble(t, func(t *testing.T) {
		origin := newWeb()
		f := origin.add("/f", webFile{size: 500_000, validator: "weak", chunked: true})
		m := webCluster(t, 1, origin)[0]
		slow := slowClient{httptest.NewRecorder()}
		var client sync.WaitGroup
		client.Go(func() { m.ServeHTTP(slow, httptest.NewRequest("GET", webPrefix+"/f", nil)) })
		time.Sleep(time.Second) // bubble: that of the test
		began := time.Now()
		checkBody(t, "fast", m.fetch("GET", "/f", nil), origin.current("/f"))
		took := time.Since(began)
		client.Wait()
		checkBody(t, "slow", slow.ResponseRecorder, origin.current("/f"))
		if took > time.Second || origin.sent != f.size {
			t.Errorf("the fast client took %v, and the origin has sent %d bytes", took, origin.sent)
		}
	})
}

// net/http cancels the request of a client that has closed its direction, but that still reads.
func TestCanceledRequestGetsNoEmptySuccess(t *testing.T) {
	bubble(t, func(t *testing.T) {
		m := habit(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }).cluster(t, 1)[0]
		for _, patience := range []time.Duration{0, 3 * time.Second} {
			func() {
				ctx, cancel := context.WithTimeout(t.Context(), patience)
				defer cancel()
				defer func() {
					if p := recover(); p != http.ErrAbortHandler {
						t.Errorf("after %v: want an abort, got %v", patience, p)
					}
				}()
				m.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", webPrefix+"/f", nil))
			}()
		}
	})
}

func TestPollingClientsStartOneDownload(t *testing.T) {
	for _, c := range []struct {
		name    string
		file    webFile
		latency time.Duration
		want    int // requests for the whole file
	}{
		{"small", webFile{size: 200_000, validator: "etag", cacheControl: "max-age=60"}, 50 * time.Millisecond, 1},
		{"large", webFile{size: 1 << 20, validator: "etag", cacheControl: "max-age=60"}, 50 * time.Millisecond, 1},
		{"a slow origin is asked once by each client", webFile{size: 200_000, validator: "etag"}, 2 * time.Second, 12},
	} {
		t.Run(c.name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				o := newWeb()
				o.latency = c.latency
				all := webCluster(t, 3, o)
				for _, m := range all {
					if got := m.fetch("GET", "/release", nil); got.Code != http.StatusNotFound {
						t.Fatalf("status %d for a missing file", got.Code)
					}
				}
				o.add("/release", c.file)
				o.set(func() { o.requests = nil })
				var clients sync.WaitGroup
				for i := range 12 {
					clients.Go(func() {
						if got := all[i%3].fetch("GET", "/release", nil); got.Code != http.StatusOK || got.Body.Len() != c.file.size {
							t.Errorf("status %d with %d bytes", got.Code, got.Body.Len())
						}
					})
				}
				clients.Wait()
				whole := 0
				for _, r := range o.requests {
					if r.Header.Get("Range") != "bytes=0-0" {
						whole++
					}
				}
				if whole != c.want || len(o.requests) > 13 {
					t.Errorf("%d of %d requests are for the whole file, want %d", whole, len(o.requests), c.want)
				}
			})
		})
	}
}

func TestPollingDoesNotChangeResponses(t *testing.T) {
	for _, rangeStatus := range []int{http.StatusBadRequest, http.StatusNotFound, http.StatusPartialContent, http.StatusRequestedRangeNotSatisfiable, http.StatusNotImplemented} {
		synctest.Test(t, func(t *testing.T) {
			var status atomic.Int32
			m := habit(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("Range") == "" {
					w.WriteHeader(int(status.Load()))
					io.WriteString(w, "page")
					return
				}
				if rangeStatus == http.StatusNotFound || rangeStatus == http.StatusPartialContent {
					w.Header().Set("Content-Range", "bytes 0-0/4")
				}
				w.WriteHeader(rangeStatus)
				io.WriteString(w, "p")
			}).cluster(t, 1)[0]
			for _, want := range []int{404, 404, 404, 200} {
				status.Store(int32(want))
				if got := m.fetch("GET", "/release", nil); got.Code != want || got.Body.String() != "page" {
					t.Errorf("status %d for a range: got %d %q, want %d", rangeStatus, got.Code, got.Body, want)
				}
			}
		})
	}
}
