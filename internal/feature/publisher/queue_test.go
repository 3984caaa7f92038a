package publisher

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A lifetime is for how long an object is provided.
type lifetime uint8

const (
	never lifetime = iota
	once
	always
)

// A history applies random calls to a queue, whose executor is slow and unreliable, and to a model
// in which every call takes effect at once.
type history struct {
	t     *testing.T
	q     *Queue
	model map[pointers.Key]lifetime

	mu     sync.Mutex
	faults *rand.Rand
	broken bool
	served map[pointers.Key]bool
}

func (h *history) execute(ctx context.Context, o Order, keys []pointers.Key, done func(pointers.Key, error)) {
	slices.SortFunc(keys, pointers.Key.Compare)
	if o == PublishOnce {
		h.q.expireLater(slices.DeleteFunc(slices.Clone(keys), func(key pointers.Key) bool { return h.state(key) == always }))
	}
	job.Sleep(ctx, time.Duration(h.faults.Int64N(int64(time.Second)))) // bubble: the calling test's
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, key := range keys {
		if h.broken && h.faults.IntN(2) == 0 {
			done(key, errLate)
			continue
		}
		h.served[key] = o != Withdraw
		done(key, nil)
	}
}

func (h *history) state(key pointers.Key) lifetime {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case !h.served[key]:
		return never
	case h.q.HasOnce(key.GUID):
		return once
	}
	return always
}

// call makes a direct call, as Publisher.publishDirect and Publisher.withdrawDirect do.
func (h *history) call(key pointers.Key, to lifetime, conflicts ...Order) {
	if err := h.q.override(h.t.Context(), []pointers.Key{key}, conflicts...); err != nil {
		h.t.Fatal(err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.served[key] = to == always
	h.model[key] = to
}

// settle lets the executor succeed for d, and compares the result with the model.
func (h *history) settle(d time.Duration) {
	setBroken := func(broken bool) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.broken = broken
	}
	setBroken(false)
	defer setBroken(true)
	time.Sleep(d) // bubble: the caller's
	for key, want := range h.model {
		if want == once && d > OnceTTL {
			want = never
			h.model[key] = never
		}
		if got := h.state(key); got != want {
			h.t.Fatalf("after %v, object %s has lifetime %d, want %d", d, key.GUID.Short(), got, want)
		}
	}
}

func (h *history) step(r *rand.Rand) {
	key := pointers.Key{GUID: idspace.ID{byte(8 * r.IntN(5))}, App: ProvidersApp}
	switch r.IntN(8) {
	case 0:
		h.q.Add([]Order{Publish, PublishAgain}[r.IntN(2)], key.App, key.GUID)
		h.model[key] = always
	case 1:
		h.q.Add(Withdraw, key.App, key.GUID)
		h.model[key] = never
	case 2:
		h.q.Add(PublishOnce, key.App, key.GUID)
		h.model[key] = max(h.model[key], once)
	case 3:
		h.call(key, always, Withdraw, PublishOnce)
	case 4:
		h.call(key, never, Publish, PublishAgain, PublishOnce)
	case 5:
		time.Sleep(time.Duration(r.Int64N(int64(time.Second)))) // bubble: the caller's
	case 6:
		h.q.Retry()
	case 7: // a direct publish that fails
		if h.model[key] == never {
			resume := h.q.suspend([]pointers.Key{key})
			resume(failures{key: cmp.Or(h.q.override(h.t.Context(), []pointers.Key{key}, Withdraw, PublishOnce), errLate)})
		}
	}
	synctest.Wait()
}

func TestQueueMatchesModel(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 200) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := rand.New(rand.NewPCG(seed, 0))
				h := &history{t: t, model: map[pointers.Key]lifetime{}, faults: rand.New(rand.NewPCG(seed, 1)), served: map[pointers.Key]bool{}}
				h.q = newQueue(h.execute)
				ready := make(chan struct{})
				close(ready)
				h.q.start(ready)
				defer h.q.Stop()
				for range 10 {
					for range r.IntN(60) {
						h.step(r)
					}
					h.settle(2 * time.Minute)
					if r.IntN(3) == 0 {
						h.settle(OnceTTL + time.Minute)
					}
				}
				if left := h.q.Clear(); left > 0 {
					t.Errorf("%d orders are left", left)
				}
			})
		})
	}
}

func TestLanesAreIndependent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var provided atomic.Int32
		q := newQueue(func(ctx context.Context, o Order, keys []pointers.Key, done func(pointers.Key, error)) {
			if o != Publish {
				<-ctx.Done()
				return
			}
			provided.Add(1)
			done(keys[0], nil)
		})
		defer q.Stop()
		ready := make(chan struct{})
		close(ready)
		q.start(ready)
		for _, o := range []Order{replayPublish, announce, merge, Publish} {
			q.Add(o, ProvidersApp, idspace.ID{})
			synctest.Wait()
		}
		q.StopLanes(Providing)
		if provided.Load() != 1 || q.Add(Publish, ProvidersApp) || !q.Add(announce, "") {
			t.Errorf("%d provided, or the wrong lane has stopped", provided.Load())
		}
	})
}

func TestRetryRestartsTheBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		q := newQueue(func(context.Context, Order, []pointers.Key, func(pointers.Key, error)) { attempts.Add(1) })
		defer q.Stop()
		ready := make(chan struct{})
		close(ready)
		q.start(ready)
		attemptsAfter := func(cause func()) int32 {
			attempts.Store(0)
			cause()
			time.Sleep(10 * time.Minute)
			synctest.Wait()
			return attempts.Load()
		}
		fresh := attemptsAfter(func() { q.Add(Publish, ProvidersApp, idspace.ID{1}) })
		if got := attemptsAfter(func() { q.Retry() }); got != fresh {
			t.Errorf("%d attempts after Retry, want %d as for a new order", got, fresh)
		}
	})
}
