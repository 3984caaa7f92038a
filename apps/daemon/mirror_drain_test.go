package daemon

import (
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestDrainWaitsForWholePulls(t *testing.T) {
	// A layer takes 2 s, and the client pauses for 0.9 s after each.
	for layers, want := range []time.Duration{0, 3000, 5900, 8800, 10_000} {
		synctest.Test(t, func(t *testing.T) {
			var pulls pullTracker
			h := pulls.wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(2 * time.Second) }))
			check := func(path string, status int) {
				w := httptest.NewRecorder()
				if h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil)); w.Code != status {
					t.Errorf("%s: status %d, want %d", path, w.Code, status)
				}
			}
			var client sync.WaitGroup
			defer client.Wait()
			client.Go(func() {
				for range layers {
					check("/v2/app/blobs/sha256:1", http.StatusOK)
					time.Sleep(900 * time.Millisecond)
				}
			})
			synctest.Wait()
			began := time.Now()
			pulls.drain(10 * time.Second)
			if got := time.Since(began); got != want*time.Millisecond {
				t.Errorf("%d layers: drained in %v, want %v", layers, got, want*time.Millisecond)
			}
			check("/v2/", http.StatusServiceUnavailable)
			check("/v2/app/manifests/latest", http.StatusServiceUnavailable)
			check("/v2/app/manifests/sha256-1.sig", http.StatusOK)
			check("/v2/app/manifests/sha256:1", http.StatusOK)
		})
	}
}

func TestDrainWaitsForBusyTunnel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		pulls := pullTracker{tunneled: func() int64 { return 1 + int64(min(time.Since(began), 3*time.Second)) }}
		pulls.drain(10 * time.Second)
		if got := time.Since(began); got != 3*time.Second+pullPause {
			t.Errorf("drained in %v", got)
		}
	})
}
