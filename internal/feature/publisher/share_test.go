package publisher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// slowNode takes one second per batch, and counts batches and objects.
type slowNode struct {
	batches, objects atomic.Int32
	fails            error // result of the last object of each batch
	ends             error // if set, each batch fails with this error before publishing anything
}

func (n *slowNode) execute(ctx context.Context, _ Order, keys []pointers.Key, done func(pointers.Key, error)) {
	n.batches.Add(1)
	n.objects.Add(int32(len(keys)))
	job.Sleep(ctx, time.Second) // bubble: the calling test's
	err := cmp.Or(ctx.Err(), n.ends)
	for _, key := range keys[:len(keys)-1] {
		done(key, err)
	}
	done(keys[len(keys)-1], cmp.Or(err, n.fails))
}

// callers drives concurrent calls of a Queue and counts their results.
type callers struct {
	*Queue
	calls sync.WaitGroup
	alone atomic.Int32

	mu      sync.Mutex
	errors  map[error]int
	slowest time.Duration
}

// publish starts a call for the object with the given number. An individual publish also takes one
// second.
func (p *callers) publish(ctx context.Context, number int) {
	p.calls.Go(func() {
		ctx, cancel := overlay.WithDefaultTimeout(ctx)
		defer cancel()
		key := pointers.Key{GUID: idspace.Hash(fmt.Append(nil, number)), App: "files"}
		alone, began := false, time.Now()
		err := p.share(ctx, shared, key, func() error {
			alone = true
			p.alone.Add(1)
			time.Sleep(time.Second) // bubble: the test's virtual time
			return nil
		}, func() func(error) { return func(error) {} })
		p.mu.Lock()
		defer p.mu.Unlock()
		p.slowest = max(p.slowest, time.Since(began))
		if !alone {
			p.errors[overlay.Cause(err)]++
		}
	})
}

func TestShareCoalescesConcurrentCalls(t *testing.T) {
	full, broken := errors.New("full"), errors.New("broken")
	for name, c := range map[string]struct {
		calls, batches, alone int
		node                  *slowNode
		errors                map[error]int
	}{
		"below the limit":     {20, 0, 20, &slowNode{}, map[error]int{}},
		"too few for a batch": {50, 0, 50, &slowNode{}, map[error]int{}},
		"many":                {5000, 1, 32, &slowNode{}, map[error]int{nil: 4968}},
		"one object fails":    {500, 1, 32, &slowNode{fails: full}, map[error]int{nil: 467, full: 1}},
		"whole batch fails":   {500, 1, 32, &slowNode{ends: broken}, map[error]int{broken: 468}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := &callers{Queue: newQueue(c.node.execute), errors: map[error]int{}}
				began := time.Now()
				for i := range c.calls {
					p.publish(t.Context(), i)
				}
				p.calls.Wait()
				synctest.Wait()
				if took := time.Since(began); took > 1100*time.Millisecond {
					t.Errorf("took %v", took)
				}
				if int(c.node.batches.Load()) != c.batches || int(p.alone.Load()) != c.alone || fmt.Sprint(p.errors) != fmt.Sprint(c.errors) {
					t.Errorf("%d batches, %d alone, %v", c.node.batches.Load(), p.alone.Load(), p.errors)
				}
				if p.singles.Load() != 0 || len(p.sharing.calls) != 0 || len(p.Queue.calls) != 0 {
					t.Errorf("%d calls and %d batches still registered", p.singles.Load(), len(p.Queue.calls))
				}
				p.Stop()
			})
		})
	}
}

// A call waits for at most maxBatchDelays, and that long only if a batch is likely to result.
func TestShareAtSteadyRates(t *testing.T) {
	for _, c := range []struct {
		interval, maxWait time.Duration
		batches           bool
	}{
		{40 * time.Millisecond, 0, false},
		{10 * time.Millisecond, batchDelay, false},
		{1700 * time.Microsecond, batchDelay, false},
		{1300 * time.Microsecond, maxBatchDelays * batchDelay, false},
		{1200 * time.Microsecond, maxBatchDelays * batchDelay, true},
		{100 * time.Microsecond, maxBatchDelays * batchDelay, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			n := new(slowNode)
			p := &callers{Queue: newQueue(n.execute), errors: map[error]int{}}
			defer p.Stop()
			for i := range 500 {
				p.publish(t.Context(), i)
				time.Sleep(c.interval) // bubble: the test's virtual time
			}
			p.calls.Wait()
			if p.slowest > time.Second+c.maxWait || (n.objects.Load() > 400) != c.batches {
				t.Errorf("a call every %v: %d were batched, the slowest took %v", c.interval, n.objects.Load(), p.slowest)
			}
		})
	}
}

// Each of 64 callers publishes one object after the other, and they begin 1 ms apart.
func TestShareTakesAllCallsOnlyIfBatchesAreQuick(t *testing.T) {
	const callers, each, single = 64, 50, 60 * time.Millisecond
	for _, c := range []struct {
		name        string
		batch       time.Duration
		least, most int32 // percentages of batched calls
	}{
		{"quick", single / 3, 90, 100},
		{"slow", 2 * single, 0, 100 * (callers - maxSingles) / callers},
	} {
		synctest.Test(t, func(t *testing.T) {
			var batched atomic.Int32
			q := newQueue(func(_ context.Context, _ Order, keys []pointers.Key, done func(pointers.Key, error)) {
				batched.Add(int32(len(keys)))
				time.Sleep(c.batch) // bubble: the test's virtual time
				for _, key := range keys {
					done(key, nil)
				}
			})
			defer q.Stop()
			alone := func() error {
				time.Sleep(single) // bubble: the test's virtual time
				return nil
			}
			var wg sync.WaitGroup
			for i := range callers {
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					for range each {
						if err := q.share(ctx, shared, pointers.Key{GUID: idspace.ID{byte(i)}}, alone, func() func(error) { return func(error) {} }); err != nil {
							t.Error(err)
						}
					}
				})
				time.Sleep(time.Millisecond) // bubble: the test's virtual time
			}
			wg.Wait()
			if percent := 100 * batched.Load() / (callers * each); percent < c.least || percent > c.most {
				t.Errorf("%s: %d%% of the calls were batched", c.name, percent)
			}
		})
	}
}

// Two calls for the same object share one result. A call returns at its own deadline, even if the
// batch takes longer. After Stop, calls fall back to publishing individually.
func TestShareDuplicatesDeadlinesAndStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &slowNode{}
		p := &callers{Queue: newQueue(n.execute), errors: map[error]int{}}
		impatient, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		defer cancel()
		for i := range 32 {
			p.publish(t.Context(), i)
		}
		synctest.Wait()
		for i := range 100 {
			p.publish(t.Context(), 1000+i/2)
		}
		p.publish(impatient, 2000)
		p.calls.Wait()
		if n.objects.Load() != 51 || p.errors[nil] != 100 || p.errors[context.DeadlineExceeded] != 1 {
			t.Errorf("%d objects batched, results %v", n.objects.Load(), p.errors)
		}
		for i := range 100 {
			p.publish(t.Context(), i)
		}
		time.Sleep(100 * time.Millisecond) // bubble: the test's virtual time
		p.Stop()
		p.publish(t.Context(), 3000)
		p.calls.Wait()
		if p.alone.Load() != 32+100+1 || p.singles.Load() != 0 {
			t.Errorf("%d published individually, %d still registered", p.alone.Load(), p.singles.Load())
		}
	})
}

func TestAbandonedBatchYieldsToWithdrawal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &callers{Queue: newQueue(new(slowNode).execute), errors: map[error]int{}}
		defer p.Stop()
		p.singles.Store(maxSingles)
		for i := range 40 {
			p.publish(t.Context(), i)
		}
		key := pointers.Key{App: "files"}
		impatient, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		gaveUp := p.share(impatient, shared, key, nil, func() func(error) { return func(error) {} })
		p.beginCall(key, true)
		p.claim(change{kind: kindWithdraw, direct: new(directCall)}, []pointers.Key{key}, true)
		p.endCall(key)
		if left := p.claim(change{kind: kindPublish, direct: new(directCall)}, []pointers.Key{key}, true); gaveUp == nil || len(left) > 0 {
			t.Errorf("%v, and then the batch may publish %v", gaveUp, left)
		}
		p.calls.Wait()
		synctest.Wait()
		if len(p.intents) > 0 {
			t.Errorf("%d intents remain", len(p.intents))
		}
	})
}

// Only calls of one application can share a batch, so those of others are no reason to wait.
func TestShareWaitsOnlyForCallsOfItsKind(t *testing.T) {
	const callers, each, took = 64, 10, 3 * time.Millisecond
	for name, appOf := range map[string]func(caller int) int{
		"four applications": func(caller int) int { return caller % 4 },
		"one other caller":  func(caller int) int { return min(caller, 1) },
	} {
		synctest.Test(t, func(t *testing.T) {
			q := newQueue(new(slowNode).execute)
			defer q.Stop()
			alone := func() error {
				time.Sleep(took) // bubble: the test's virtual time
				return nil
			}
			var wg sync.WaitGroup
			for i := range callers {
				wg.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					key := pointers.Key{GUID: idspace.ID{byte(i)}, App: fmt.Sprint(appOf(i))}
					for range each {
						began := time.Now()
						err := q.share(ctx, shared, key, alone, func() func(error) { return func(error) {} })
						if err != nil || (i == 0 && time.Since(began) > took+batchDelay) {
							t.Errorf("%s: %v after %v", name, err, time.Since(began))
						}
					}
				})
			}
			wg.Wait()
		})
	}
}

// While a batch is held up, a call must not spend all its time waiting for that batch's callers.
func TestShareMeetsAShortDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &callers{Queue: newQueue(new(slowNode).execute), errors: map[error]int{}}
		defer p.Stop()
		for i := range 3 * maxSingles {
			p.publish(t.Context(), i)
		}
		time.Sleep(100 * time.Millisecond) // bubble: the test's virtual time
		ctx, cancel := context.WithTimeout(t.Context(), 4*batchDelay)
		defer cancel()
		if err := p.share(ctx, shared, pointers.Key{App: "files"}, ctx.Err, func() func(error) { return func(error) {} }); err != nil {
			t.Error(err)
		}
		p.calls.Wait()
	})
}

// Once all callers wait for a batch, further delay only lowers their rate.
func TestShareDoesNotDelayACompleteBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := new(slowNode)
		p := &callers{Queue: newQueue(n.execute), errors: map[error]int{}}
		defer p.Stop()
		for i := range 3 * maxSingles {
			p.publish(t.Context(), i)
		}
		p.calls.Wait()
		if n.batches.Load() != 1 || p.slowest > time.Second+time.Millisecond {
			t.Errorf("%d batches, and the slowest call took %v", n.batches.Load(), p.slowest)
		}
	})
}
