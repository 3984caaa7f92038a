package mirror_test

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// comparingWriter compares a response body with the expected one instead of recording it.
type comparingWriter struct {
	http.ResponseWriter
	rest    []byte
	differs bool
}

func (w *comparingWriter) Write(p []byte) (int, error) {
	var ok bool
	w.rest, ok = bytes.CutPrefix(w.rest, p)
	w.differs = w.differs || !ok
	return len(p), nil
}

// pullTogether has the machines request url within spread, and returns when the last one finished.
func pullTogether(t *testing.T, all []*machine, url string, want []byte, spread time.Duration) time.Duration {
	t.Helper()
	var pulls sync.WaitGroup
	began := time.Now()
	for i, m := range all {
		pulls.Go(func() {
			time.Sleep(time.Duration(i) * spread / time.Duration(len(all))) // bubble: that of the test
			w := &comparingWriter{ResponseWriter: httptest.NewRecorder(), rest: want}
			m.ServeHTTP(w, httptest.NewRequest(http.MethodGet, url+"?ns=registry.example", nil))
			if w.differs || len(w.rest) > 0 {
				t.Errorf("machine %d: wrong response, %d bytes short", i, len(w.rest))
			}
		})
	}
	pulls.Wait()
	return time.Since(began)
}

// Many machines request a new layer within a second. All links carry 64 Mbit/s, the origin's too.
func TestChainOfMachines(t *testing.T) {
	t.Parallel()
	const rate = 8 << 20
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, sizetest.Of(2, 4, 64)<<20)
		origin.rate = rate
		_, blob := origin.image("app", "latest", data)
		all := clusterOn(t, p2ptest.Config{Seed: 1, Rate: rate}, sizetest.Of(8, 16, 64), origin, nil)
		took := pullTogether(t, all, "/v2/app/blobs/"+blob, data, time.Second)
		alone := time.Duration(len(data)) * time.Second / rate
		t.Logf("%d machines: the origin sent %.2f times the size; the last finished after %v, %.2f times as long as one alone",
			len(all), float64(origin.sent)/float64(len(data)), took, took.Seconds()/alone.Seconds())
		// Each follower requests one byte, to confirm the size. In a long download, the first one
		// also takes a sample, to tell a slow head from a slow origin.
		if origin.sent > len(data)+len(all)+sizetest.Of(0, 0, 1<<20) || took > max(alone*14/10, alone+1500*time.Millisecond) {
			t.Error("want one copy from the origin, and 1.4 times as long as one alone")
		}
	})
}

// A crowd that searched for the end of the chain would not find it in time, and turn to the origin.
func TestCrowdQueuesForChain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin, data := newRegistry(), layer(1, 2<<20)
		origin.rate = 128 << 10
		_, blob := origin.image("app", "latest", data)
		network := p2ptest.Config{Seed: 1, Latency: func(int, int) time.Duration { return 50 * time.Millisecond }}
		all := clusterOn(t, network, 32, origin, nil)
		took := pullTogether(t, all, "/v2/app/blobs/"+blob, data, 100*time.Millisecond)
		alone := time.Duration(len(data)/origin.rate) * time.Second
		const sample = 512 << 10 // for the first follower only
		if origin.sent > len(data)+len(all)+sample || took > alone*14/10 {
			t.Errorf("the origin sent %.1f times the size, and the last machine took %v", float64(origin.sent)/float64(len(data)), took)
		}
	})
}

func TestBlobLargerThanCachePassesThrough(t *testing.T) {
	t.Parallel()
	for spread, copies := range map[time.Duration]int{0: 1, 3 * time.Second: 1, time.Minute: 3} { // unordered: each for itself
		synctest.Test(t, func(t *testing.T) {
			hub, data := newRegistry(), layer(1, 12<<20)
			hub.modelFile("weights", data)
			all := cluster(t, 3, hub, func(_ int, cfg *mirror.Config) { cfg.MaxBytes = 1 << 20 })
			took := pullTogether(t, all, weightsURL, data, spread) - spread*2/3
			received := 0
			for _, m := range all {
				received += m.received(t)["origin"]
			}
			if received != copies*len(data) || took > 4*time.Second {
				t.Errorf("spread %v: %d bytes from the origin, want %d copies; the last took %v", spread, received, copies, took)
			}
		})
	}
}

// stuckWriter is a client that stops reading.
type stuckWriter struct {
	http.ResponseWriter
	resume <-chan struct{}
}

func (w stuckWriter) Write([]byte) (int, error) {
	<-w.resume
	return 0, http.ErrHandlerTimeout
}

func TestStuckClientDoesNotBlockPassThrough(t *testing.T) {
	t.Parallel()
	for stuck := range 2 { // at the head of the chain, or behind it
		synctest.Test(t, func(t *testing.T) {
			hub, data := newRegistry(), layer(1, 20<<20)
			hub.modelFile("weights", data)
			all := cluster(t, 2, hub, func(_ int, cfg *mirror.Config) { cfg.MaxBytes = 1 << 20 })
			resume := make(chan struct{})
			defer close(resume)
			time.AfterFunc(time.Duration(stuck)*time.Second, func() {
				all[0].ServeHTTP(stuckWriter{httptest.NewRecorder(), resume}, httptest.NewRequest(http.MethodGet, weightsURL, nil))
			})
			time.Sleep(time.Second / 2)
			if took := pullTogether(t, all[1:], weightsURL, data, 0); took > 20*time.Second {
				t.Errorf("stuck client %d: the other took %v", stuck, took)
			}
		})
	}
}
