package publisher

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

var errLate = errors.New("late")

// fakeReplayer is a fake replayer with configurable latency and failures.
type fakeReplayer struct {
	latency time.Duration                                 // latency of one object or one batch
	fails   func(key pointers.Key, since time.Time) error // nil means that no object fails
	batch   func(keys []pointers.Key) map[pointers.Key]error
	begun   time.Time

	mu          sync.Mutex
	inFlight    int // individual objects in flight
	maxInFlight int
	done        []journal.Record
	batches     []int           // size of each batch
	at          []time.Duration // start time of each individual attempt
	warned      int
}

func (o *fakeReplayer) warn(error) { o.warned++ }

func (o *fakeReplayer) replay(ctx context.Context, key pointers.Key, state journal.State) error {
	o.mu.Lock()
	o.inFlight++
	o.maxInFlight = max(o.maxInFlight, o.inFlight)
	o.at = append(o.at, time.Since(o.begun))
	o.mu.Unlock()
	job.Sleep(ctx, o.latency) // bubble: the calling test's
	o.mu.Lock()
	defer o.mu.Unlock()
	o.inFlight--
	if err := ctx.Err(); err != nil {
		return err
	}
	if o.fails != nil {
		if err := o.fails(key, o.begun); err != nil {
			return err
		}
	}
	o.done = append(o.done, journal.Record{Key: key, State: state})
	return nil
}

func (o *fakeReplayer) replayBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	o.mu.Lock()
	o.batches = append(o.batches, len(keys))
	o.mu.Unlock()
	left := make(map[pointers.Key]error)
	if !job.Sleep(ctx, o.latency) { // bubble: the calling test's
		for _, key := range keys {
			left[key] = ctx.Err()
		}
		return left
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.batch != nil {
		left = o.batch(keys)
	}
	for _, key := range keys {
		if _, isLeft := left[key]; !isLeft {
			o.done = append(o.done, journal.Record{Key: key, State: journal.Published})
		}
	}
	return left
}

// few returns count published objects, spread over applications that are each too small for a
// batch.
func few(count int) *journal.Records {
	r := &journal.Records{Published: map[string][]idspace.ID{}, Withdrawn: map[string][]idspace.ID{}}
	for i := range count {
		app := fmt.Sprintf("app %d", i/(foreach.MinBatch-1))
		r.Published[app] = append(r.Published[app], idspace.Hash(fmt.Append(nil, i)))
	}
	return r
}

// many returns count published objects of one application.
func many(count int) *journal.Records {
	r := few(0)
	for i := range count {
		r.Published["files"] = append(r.Published["files"], idspace.Hash(fmt.Append(nil, i)))
	}
	return r
}

// A replayQueue is a queue that has only the orders of a replay.
type replayQueue struct {
	*Queue
	*replay
}

// open returns a queue that is not yet started.
func open(o *fakeReplayer, records *journal.Records) *replayQueue {
	o.begun = time.Now()
	p := new(replayQueue)
	p.Queue = newQueue(func(ctx context.Context, order Order, keys []pointers.Key, done func(pointers.Key, error)) {
		state := map[Order]journal.State{replayPublish: journal.Published, replayWithdrawal: journal.Withdrawn}[order]
		one := func(ctx context.Context, key pointers.Key) error { return o.replay(ctx, key, state) }
		p.replay.run(ctx, foreach.Operation{One: one, Batch: o.replayBatch}, keys, done)
	})
	p.replay = newReplay(p.Queue, records, o.warn)
	return p
}

func (p *replayQueue) start() {
	ready := make(chan struct{})
	close(ready)
	p.Queue.start(ready)
}

// finish runs the queue until it has nothing to do, for at most an hour.
func (p *replayQueue) finish() *replayQueue {
	p.start()
	defer p.Stop()
	for end := time.Now().Add(time.Hour); p.snapshot().Left > 0 && time.Now().Before(end); {
		time.Sleep(time.Second) // bubble: the caller's
	}
	return p
}

func finish(o *fakeReplayer, records *journal.Records) *replayQueue { return open(o, records).finish() }

func TestReplayPublishesEachObjectOnceWithinPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &fakeReplayer{latency: 100 * time.Millisecond}
		p := finish(o, few(2000))
		s := p.snapshot()
		t.Logf("2000 objects of 100 ms in %v, at most %d in flight", time.Since(o.begun), o.maxInFlight)
		if s.Done != 2000 || s.Left != 0 || s.Failures != 0 || s.MaxInFlight != o.maxInFlight || o.maxInFlight != 32 || len(slices.Collect(p.unfinished(replayPublish))) != 0 {
			t.Errorf("%+v, at most %d in flight", s, o.maxInFlight)
		}
		seen := map[journal.Record]bool{}
		for _, record := range o.done {
			seen[record] = true
		}
		if len(seen) != 2000 || len(o.done) != 2000 {
			t.Errorf("%d published, %d distinct", len(o.done), len(seen))
		}
		early := 0
		for _, at := range o.at {
			if at < maxStartDelay+100*time.Millisecond {
				early++
			}
		}
		if early > 100 {
			t.Errorf("%d of 2000 started right after the start delay", early)
		}
	})
}

func TestReplayBacksOffDuringOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Every attempt fails from second 10 to second 40.
		o := &fakeReplayer{latency: 100 * time.Millisecond, fails: func(_ pointers.Key, begun time.Time) error {
			if d := time.Since(begun); d > 10*time.Second && d < 40*time.Second {
				return errLate
			}
			return nil
		}}
		s := finish(o, few(10_000)).snapshot()
		tries := 0
		for _, at := range o.at {
			if at > 10*time.Second && at < 39*time.Second {
				tries++
			}
		}
		t.Logf("%d attempts during the outage, %d failures, done after %v", tries, s.Failures, time.Since(o.begun))
		if s.Done != 10_000 || s.Failures == 0 || s.Last != nil || o.warned == 0 || o.warned > 2 {
			t.Errorf("%+v, warned %d times", s, o.warned)
		}
		if tries > 100 {
			t.Errorf("%d attempts during the outage", tries)
		}
	})
}

// An object that always fails is retried with growing backoff, and barely delays the others.
func TestReplayIsNotDelayedByFailingObject(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bad := pointers.Key{GUID: idspace.Hash(fmt.Append(nil, 7)), App: "app 0"}
		o := &fakeReplayer{latency: 100 * time.Millisecond, fails: func(key pointers.Key, _ time.Time) error {
			if key == bad {
				return errLate
			}
			return nil
		}}
		p := open(o, few(1000))
		p.start()
		time.Sleep(10 * time.Minute)
		s := p.snapshot()
		t.Logf("%d failures in 10 minutes", s.Failures)
		if s.Done != 999 || s.Left != 1 || !errors.Is(s.Last, errLate) || s.Failures > 40 || s.Failures < 10 {
			t.Errorf("%+v", s)
		}
		if left := slices.Collect(p.unfinished(replayPublish)); len(left) != 1 || left[0] != bad {
			t.Errorf("left: %v", left)
		}
		if late := o.at[len(o.at)-s.Failures+1]; late > 25*time.Second {
			t.Errorf("the others took %v", late)
		}
		p.Stop()
	})
}

func TestReplayWithdrawsFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := few(40)
		for i := range 10 {
			records.Withdrawn["files"] = append(records.Withdrawn["files"], idspace.Hash(fmt.Append(nil, "withdrawn", i)))
		}
		o := &fakeReplayer{latency: time.Millisecond}
		p := open(o, records)
		if left := slices.Collect(p.unfinished(replayPublish)); len(left) != 40 {
			t.Errorf("%d objects left to republish, want 40", len(left))
		}
		p.finish()
		// Concurrent attempts finish in any order, so allow some overlap.
		for i, record := range o.done {
			if withdrawn := record.State == journal.Withdrawn; (i < 6 && !withdrawn) || (i >= 14 && withdrawn) {
				t.Fatalf("record %d has state %c", i, record.State)
			}
		}
	})
}

func TestReplayStopLeavesNothingInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, records := range []*journal.Records{few(100), many(100)} {
			o := &fakeReplayer{latency: time.Hour}
			p := open(o, records)
			p.start()
			time.Sleep(10 * time.Second)
			p.Stop()
			if s := p.snapshot(); time.Since(o.begun) != 10*time.Second || o.inFlight != 0 || s.InFlight != 0 || s.Left != 100 || s.Failures != 0 || o.warned != 0 {
				t.Errorf("after %v: %+v, %d in flight", time.Since(o.begun), s, o.inFlight)
			}
			if left := len(slices.Collect(p.unfinished(replayPublish))); left != 100 {
				t.Errorf("%d left", left)
			}
		}
	})
}

// Large applications are replayed in batches. Two kinds of object are replayed individually:
// those that a batch returns with a nil error, and those of small applications.
func TestReplayBatchesLargeApplications(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records, odd := many(25_000), make(map[idspace.ID]bool)
		for _, id := range records.Published["files"][:150] {
			odd[id] = true
		}
		for i := range 50 {
			records.Withdrawn["files"] = append(records.Withdrawn["files"], idspace.Hash(fmt.Append(nil, "withdrawn", i)))
		}
		records.Published["few"] = few(31).Published["app 0"]
		count := records.Len()
		o := &fakeReplayer{latency: 100 * time.Millisecond, batch: func(keys []pointers.Key) map[pointers.Key]error {
			left := make(map[pointers.Key]error)
			for _, key := range keys {
				if odd[key.GUID] {
					left[key] = nil
				}
			}
			return left
		}}
		s := finish(o, records).snapshot()
		t.Logf("batches of %v, the rest one by one, in %v: %+v", o.batches, time.Since(o.begun), s)
		seen := map[journal.Record]bool{}
		for _, record := range o.done {
			seen[record] = true
		}
		if len(seen) != count || len(o.done) != count || s.Done != count || s.Left+s.InFlight != 0 {
			t.Errorf("%d published, %d distinct: %+v", len(o.done), len(seen), s)
		}
		if s.MaxInFlight > 2*foreach.BatchSize+32 {
			t.Errorf("%d objects in flight", s.MaxInFlight)
		}
		if alone := len(o.at); alone != 31+len(odd) || len(o.batches) > 16+1 {
			t.Errorf("%d replayed individually, batch sizes %v", alone, o.batches)
		}
	})
}

// Batches that time out are retried as batches. Retrying thousands of objects individually would
// keep the overlay overloaded.
func TestReplayRetriesBatchesOnTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recovery := time.Now().Add(time.Minute)
		o := &fakeReplayer{latency: time.Second, batch: func(keys []pointers.Key) map[pointers.Key]error {
			if time.Now().Before(recovery) {
				return failAll(keys, context.DeadlineExceeded)
			}
			return nil
		}}
		records := many(40_000)
		for i := range records.Published["files"] {
			records.Published["files"][i][0] &= 0x7f // Eight digits have about 5000 objects each.
		}
		s := finish(o, records).snapshot()
		t.Logf("batches of %v in %v", o.batches, time.Since(o.begun))
		if s.Done != 40_000 || s.Left != 0 || len(o.at) != 0 || slices.Min(o.batches) < 2500 {
			t.Errorf("%+v, %d replayed individually, batch sizes %v", s, len(o.at), o.batches)
		}
	})
}
