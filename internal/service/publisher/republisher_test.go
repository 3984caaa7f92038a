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

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/journal"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

var errLate = errors.New("late")

type noErrors struct{}

func (noErrors) Refused(error) bool                 { return false }
func (noErrors) RetryAfter(error) time.Duration     { return 0 }
func (noErrors) Of(_ pointers.Key, err error) error { return err }

// overlay is a node whose overlay takes some time, and fails as the test wants.
type overlay struct {
	takes time.Duration                                 // for an object, or a batch
	fails func(key pointers.Key, since time.Time) error // nil: never
	batch func(keys []pointers.Key) map[pointers.Key]error
	begun time.Time

	mu      sync.Mutex
	now     int // single objects under way
	most    int
	done    []journal.Record
	batches []int           // their sizes
	at      []time.Duration // when each single object was begun
	warned  int
}

func (o *overlay) errors() foreach.Errors { return noErrors{} }

func (o *overlay) warn(error) { o.warned++ }

func (o *overlay) replay(ctx context.Context, key pointers.Key, state journal.State) error {
	o.mu.Lock()
	o.now++
	o.most = max(o.most, o.now)
	o.at = append(o.at, time.Since(o.begun))
	o.mu.Unlock()
	job.Sleep(ctx, o.takes)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.now--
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

func (o *overlay) replayBatch(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
	o.mu.Lock()
	o.batches = append(o.batches, len(keys))
	o.mu.Unlock()
	left := make(map[pointers.Key]error)
	if !job.Sleep(ctx, o.takes) {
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

// objects returns so many objects, spread over applications with few objects each.
func few(count int) *journal.Records {
	r := &journal.Records{Published: map[string][]idspace.ID{}, Withdrawn: map[string][]idspace.ID{}}
	for i := range count {
		app := fmt.Sprintf("app %d", i/(foreach.MinBatch-1))
		r.Published[app] = append(r.Published[app], idspace.Hash(fmt.Append(nil, i)))
	}
	return r
}

// many returns so many objects of one application.
func many(count int) *journal.Records {
	r := few(0)
	for i := range count {
		r.Published["files"] = append(r.Published["files"], idspace.Hash(fmt.Append(nil, i)))
	}
	return r
}

// open returns a republisher, not yet started, of a node that is already a member.
func open(o *overlay, records *journal.Records) *republisher {
	ready := make(chan struct{})
	close(ready)
	o.begun = time.Now()
	return newRepublisher(o, records, ready)
}

// finish runs a republisher until it has nothing to do.
func finish(o *overlay, records *journal.Records) *republisher {
	p := open(o, records)
	p.run(context.Background())
	return p
}

func TestEverythingIsPublishedAgainOnceWithinThePace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &overlay{takes: 100 * time.Millisecond}
		p := finish(o, few(2000))
		s := p.Progress()
		t.Logf("2000 objects of 100 ms in %v, at most %d at once", time.Since(o.begun), o.most)
		if s.Done != 2000 || s.Left != 0 || s.Failures != 0 || s.MaxUnderWay != o.most || o.most != 32 || len(slices.Collect(p.Left())) != 0 {
			t.Errorf("%+v, %d at once", s, o.most)
		}
		seen := map[journal.Record]bool{}
		for _, record := range o.done {
			seen[record] = true
		}
		if len(seen) != 2000 || len(o.done) != 2000 {
			t.Errorf("%d published, %d of them different", len(o.done), len(seen))
		}
		early := 0
		for _, at := range o.at {
			if at < maxDelay+100*time.Millisecond {
				early++
			}
		}
		if early > 100 {
			t.Errorf("%d of 2000 in the first moment", early)
		}
	})
}

func TestFailuresSlowTheRepublisherAndNothingIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// For half a minute from the tenth second on nothing arrives.
		o := &overlay{takes: 100 * time.Millisecond, fails: func(_ pointers.Key, begun time.Time) error {
			if d := time.Since(begun); d > 10*time.Second && d < 40*time.Second {
				return errLate
			}
			return nil
		}}
		s := finish(o, few(10_000)).Progress()
		tries := 0
		for _, at := range o.at {
			if at > 10*time.Second && at < 39*time.Second {
				tries++
			}
		}
		t.Logf("%d tries while nothing arrived, %d failures, done after %v", tries, s.Failures, time.Since(o.begun))
		if s.Done != 10_000 || s.Failures == 0 || s.Last != nil || o.warned == 0 || o.warned > 2 {
			t.Errorf("%+v, warned %d times", s, o.warned)
		}
		if tries > 100 {
			t.Errorf("%d tries while nothing arrived", tries)
		}
	})
}

// One object that no root accepts delays the others little, and is tried ever more rarely.
func TestAnObjectThatNobodyAcceptsDoesNotDelayTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bad := pointers.Key{GUID: idspace.Hash(fmt.Append(nil, 7)), App: "app 0"}
		o := &overlay{takes: 100 * time.Millisecond, fails: func(key pointers.Key, _ time.Time) error {
			if key == bad {
				return errLate
			}
			return nil
		}}
		p := open(o, few(1000))
		p.start()
		time.Sleep(10 * time.Minute)
		s := p.Progress()
		t.Logf("%d failures in 10 minutes", s.Failures)
		if s.Done != 999 || s.Left != 1 || !errors.Is(s.Last, errLate) || s.Failures > 40 || s.Failures < 10 {
			t.Errorf("%+v", s)
		}
		if left := slices.Collect(p.Left()); len(left) != 1 || left[0] != bad {
			t.Errorf("left: %v", left)
		}
		if late := o.at[len(o.at)-s.Failures+1]; late > 25*time.Second {
			t.Errorf("the others took %v", late)
		}
		p.stop()
	})
}

func TestWithdrawalsGoFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		records := few(40)
		for i := range 10 {
			records.Withdrawn["files"] = append(records.Withdrawn["files"], idspace.Hash(fmt.Append(nil, "withdrawn", i)))
		}
		o := &overlay{takes: time.Millisecond}
		p := open(o, records)
		if left := slices.Collect(p.Left()); len(left) != 40 {
			t.Errorf("%d are published", len(left))
		}
		p.run(t.Context())
		for i, record := range o.done { // objects that are under way together end in any order
			if withdrawn := record.State == journal.Withdrawn; i < 6 && !withdrawn || i >= 14 && withdrawn {
				t.Fatalf("at %d there is %c", i, record.State)
			}
		}
	})
}

func TestAStoppedRepublisherLeavesNothingUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, records := range []*journal.Records{few(100), many(100)} {
			o := &overlay{takes: time.Hour}
			p := open(o, records)
			p.start()
			time.Sleep(10 * time.Second)
			p.stop()
			if s := p.Progress(); time.Since(o.begun) != 10*time.Second || o.now != 0 || s.UnderWay != 0 || s.Left != 100 || s.Failures != 0 || o.warned != 0 {
				t.Errorf("after %v: %+v, %d at the roots", time.Since(o.begun), s, o.now)
			}
			if left := len(slices.Collect(p.Left())); left != 100 {
				t.Errorf("%d left", left)
			}
		}
	})
}

// Objects that a batch leaves without a reason go by themselves. So do withdrawals, and the objects
// of applications that have few.
func TestObjectsOfOneApplicationGoInBatches(t *testing.T) {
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
		o := &overlay{takes: 100 * time.Millisecond, batch: func(keys []pointers.Key) map[pointers.Key]error {
			left := make(map[pointers.Key]error)
			for _, key := range keys {
				if odd[key.GUID] {
					left[key] = nil
				}
			}
			return left
		}}
		s := finish(o, records).Progress()
		t.Logf("batches of %v, the rest one by one, in %v: %+v", o.batches, time.Since(o.begun), s)
		seen := map[journal.Record]bool{}
		for _, record := range o.done {
			seen[record] = true
		}
		if len(seen) != count || len(o.done) != count || s.Done != count || s.Left+s.UnderWay != 0 {
			t.Errorf("%d published, %d of them different: %+v", len(o.done), len(seen), s)
		}
		if s.MaxUnderWay > 2*foreach.BatchSize+32 {
			t.Errorf("%d under way at once", s.MaxUnderWay)
		}
		if alone := len(o.at); alone != 50+31+len(odd) || len(o.batches) > 16 {
			t.Errorf("%d went by themselves, and batches of %v", alone, o.batches)
		}
	})
}

// While the overlay is slow, late objects go in smaller batches. Thousands one by one would keep it
// slow.
func TestLateObjectsGoInSmallerBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &overlay{takes: time.Second, batch: func(keys []pointers.Key) map[pointers.Key]error {
			left := make(map[pointers.Key]error)
			if len(keys) > 3000 {
				for _, key := range keys {
					left[key] = context.DeadlineExceeded
				}
			}
			return left
		}}
		s := finish(o, many(40_000)).Progress()
		t.Logf("batches of %v in %v", o.batches, time.Since(o.begun))
		if s.Done != 40_000 || s.Left != 0 || len(o.at) != 0 || slices.Min(o.batches) < 2500 {
			t.Errorf("%+v, %d went by themselves, and batches of %v", s, len(o.at), o.batches)
		}
	})
}
