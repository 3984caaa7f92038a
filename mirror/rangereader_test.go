package mirror_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror"
)

// A rangeTest has a mirror, and an origin that sends a file of 8 MiB at 1 MiB/s per connection.
type rangeTest struct {
	*testing.T
	*machine
	origin  *registry
	data    []byte
	path    string // of the file at the origin
	clients sync.WaitGroup
	admit   func(*http.Request) bool // if not nil, decides which downloads get 429
	sent    atomic.Int64
}

func runRangeTest(t *testing.T, maxBytes int64, f func(*rangeTest)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rangeTest{T: t, origin: newRegistry(), data: layer(1, 8<<20)}
		r.path = "/" + r.origin.modelFile("weights", r.data)
		r.machine = cluster(t, 1, r.origin, func(_ int, c *mirror.Config) { c.Transport, c.MaxBytes = r, maxBytes })[0]
		f(r)
		r.clients.Wait()
		time.Sleep(time.Minute)
	})
}

func (r *rangeTest) RoundTrip(q *http.Request) (*http.Response, error) {
	if q.URL.Path != r.path || q.Method != http.MethodGet {
		return r.origin.RoundTrip(q)
	}
	if r.admit != nil && !r.admit(q) {
		return respondWith(http.StatusTooManyRequests)(q)
	}
	resp, err := r.origin.RoundTrip(q)
	if err == nil {
		resp.Body = io.NopCloser(tallied{drip{resp.Body, time.Second}, q.Context(), &r.sent})
	}
	return resp, err
}

// tallied is a body that counts its bytes, and ends with its request.
type tallied struct {
	io.Reader
	ctx   context.Context
	bytes *atomic.Int64
}

func (b tallied) Read(p []byte) (int, error) {
	if err := b.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := b.Reader.Read(p)
	b.bytes.Add(int64(n))
	return n, err
}

// request starts a client for a range, in MiB, that must arrive within limit.
func (r *rangeTest) request(from, to float64, limit time.Duration) {
	r.clients.Go(func() {
		began, first, end := time.Now(), int(from*(1<<20)), int(to*(1<<20))
		checkRange(r.T, r.machine, weightsURL, fmt.Sprint(first, "-", end-1), r.data[first:end])
		if took := time.Since(began); took > limit {
			r.Errorf("MiB %v to %v took %v, want at most %v", from, to, took, limit)
		}
	})
	time.Sleep(100 * time.Millisecond) // bubble: that of the test
}

func TestSegmentsGiveWayToDownload(t *testing.T) {
	t.Parallel()
	runRangeTest(t, 0, func(r *rangeTest) {
		var mu sync.Mutex
		var open []*http.Request
		began := time.Now()
		r.admit = func(q *http.Request) bool { // After a second, others take all connections but one.
			mu.Lock()
			defer mu.Unlock()
			open = slices.DeleteFunc(open, func(q *http.Request) bool { return q.Context().Err() != nil })
			if len(open) > 0 && time.Since(began) > time.Second {
				return false
			}
			open = append(open, q)
			return true
		}
		r.request(0, 8, 8*time.Second)
		r.request(1, 2.5, 2*time.Second)
		r.request(3, 8, 8*time.Second)
	})
}

func TestSmallRangeDoesNotWaitBehindSegment(t *testing.T) {
	t.Parallel()
	for _, segment := range [][2]float64{{6, 7}, {3, 7.9}} {
		runRangeTest(t, 0, func(r *rangeTest) {
			r.request(0, 8, 9*time.Second)
			r.request(segment[0], segment[1], 5*time.Second)
			r.request(6.5, 7.5, 2500*time.Millisecond)
		})
	}
}

func TestResumedDownloadOfWrongContentIsCutOff(t *testing.T) {
	t.Parallel()
	runRangeTest(t, 0, func(r *rangeTest) {
		r.origin.set(func() { r.origin.files[r.path] = layer(2, len(r.data)) })
		if got := r.get(weightsURL, "Range", "bytes=4194304-").Body.Len(); got != 4<<20-1 {
			r.Errorf("got %d bytes, want all but the last", got)
		}
	})
}

func TestOriginWithoutRangesSendsOneCopy(t *testing.T) {
	t.Parallel()
	runRangeTest(t, 0, func(r *rangeTest) {
		r.admit = func(q *http.Request) bool {
			q.Header.Del("Range")
			return true
		}
		for at := 7.0; at >= 0; at-- {
			r.request(at, at+1, 9*time.Second)
		}
		r.clients.Wait()
		if got := r.sent.Load(); got != int64(len(r.data)) {
			r.Errorf("the origin sent %d bytes for %d", got, len(r.data))
		}
	})
}

func TestSegmentLeavesRoomForDownload(t *testing.T) {
	t.Parallel()
	for spare, limit := range []time.Duration{9 * time.Second, 5 * time.Second} {
		runRangeTest(t, 13<<20-1+int64(spare), func(r *rangeTest) {
			pinned := r.origin.layers(1, 1<<20)[0]
			checkBody(r.T, "pinned", r.get(layerURL(pinned)), pinned)
			synctest.Wait()
			if err := r.PinBlob(pinned); err != nil {
				r.Fatal(err)
			}
			r.request(4, 8, limit)
			r.clients.Wait()
			checkBody(r.T, "cached", r.get(weightsURL), r.data)
			if got := r.sent.Load(); got != int64(len(r.data)) {
				r.Errorf("the origin sent %d bytes for %d", got, len(r.data))
			}
		})
	}
}

func TestSmallRangeAvoidsUnverifiedDownload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newRegistry()
		origin.rate = 1 << 20
		data := origin.layers(1, 4<<20)[0]
		other := slices.Concat(layer(9, 1<<20), data[1<<20:])
		all := cluster(t, 2, origin, nil)
		lie := liar{data: other, states: slices.Concat(statesOf(t, other)[:2*32], statesOf(t, data)[2*32:]), pause: 100 * time.Millisecond}
		lie.offer(t, all[1], data)
		go all[0].get(layerURL(data))
		time.Sleep(50 * time.Millisecond)
		checkRange(t, all[0], layerURL(data)+"?ns=registry.example", "0-99", data[:100])
		time.Sleep(time.Minute)
	})
}

func TestPassingThroughDoesNotPause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newRegistry()
		data := origin.layers(1, 9<<20)[0]
		all := cluster(t, 2, origin, nil)
		all[0].KeepFree(10<<30, func() int64 { return 0 })
		for step, i := range []int{0, 1, 0} { // At last, the neighbor has the layer.
			began := time.Now()
			checkBody(t, "layer", all[i].get(layerURL(data)), data)
			if took := time.Since(began); took > time.Second {
				t.Errorf("step %d took %v", step, took)
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestShardQuotaFollowsFloor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, hub := shardedCluster(t, 0, 0)
		m, _, room := simulatedDisk(t, hub)
		room.Store(12 * shardSize)
		data := layer(99, 5*shardSize)
		_, blob := hub.image("app", "latest", data)
		checkBody(t, "layer", m.get("/v2/app/blobs/"+blob), data)
		pullShardsInOrder(t, m)
		hub.outage(func() { checkBody(t, "layer after the shards", m.get("/v2/app/blobs/"+blob), data) })
	})
}

func TestMachinesBelowFloorShareDownload(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		origin := newRegistry()
		data := origin.layers(1, 9<<20)[0]
		var pulls sync.WaitGroup
		for _, m := range cluster(t, 3, origin, nil) {
			m.KeepFree(10<<30, func() int64 { return 0 })
			pulls.Go(func() { checkBody(t, "layer", m.get(layerURL(data)), data) })
		}
		pulls.Wait()
		if copies := float64(origin.sent) / float64(len(data)); copies > 1.2 {
			t.Errorf("the origin sent %.2f copies", copies)
		}
	})
}
