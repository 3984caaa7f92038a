package foreach

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

var errFull = errors.New("full")

// busy is the error of a node that says when to try again.
type busy time.Duration

func (b busy) Error() string { return "busy" }

// of is an error of many objects, said of one.
type of struct {
	key pointers.Key
	error
}

func (o of) Unwrap() error { return o.error }

type testErrors struct{}

func (testErrors) Refused(err error) bool { return errors.Is(err, errFull) }

func (testErrors) RetryAfter(err error) time.Duration {
	var b busy
	errors.As(err, &b)
	return time.Duration(b)
}

func (testErrors) Of(key pointers.Key, err error) error { return of{key, err} }

// results counts what Done is told.
type results struct {
	done, failed int
	last         error
}

func (r *results) add(_ pointers.Key, err error) {
	if err == nil {
		r.done++
	} else {
		r.failed++
		r.last = err
	}
}

func keys(count int) (all []pointers.Key) {
	for i := range count {
		all = append(all, pointers.Key{GUID: idspace.Hash(fmt.Append(nil, i)), App: "files"})
	}
	return all
}

func leave(keys []pointers.Key, why error) map[pointers.Key]error {
	left := make(map[pointers.Key]error)
	for _, key := range keys {
		left[key] = why
	}
	return left
}

func TestABusyNodeIsAskedAgainWhenItHasSaid(t *testing.T) {
	for name, c := range map[string]struct {
		answers []error
		cancel  bool // by the caller, during the first try
		tries   int
		took    time.Duration
		err     error
	}{
		"it does":                 {[]error{busy(2 * time.Second), busy(3 * time.Second), nil}, false, 3, 5 * time.Second, nil},
		"too late":                {[]error{busy(time.Second), busy(time.Hour)}, false, 2, time.Second, busy(time.Hour)},
		"it has not said when":    {[]error{busy(0)}, false, 1, 0, busy(0)},
		"another failure":         {[]error{errFull}, false, 1, 0, errFull},
		"its caller has given up": {[]error{busy(2 * time.Second)}, true, 1, 0, busy(2 * time.Second)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, tries := time.Now(), 0
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var got results
				_ = Run(ctx, slices.Values(keys(1)), Operation{Pace: NewPace(), Errors: testErrors{}, Done: got.add,
					One: func(context.Context, pointers.Key) error {
						tries++
						if c.cancel {
							cancel()
						}
						return c.answers[tries-1]
					},
				})
				if took := time.Since(began); got.last != c.err || tries != c.tries || took != c.took {
					t.Errorf("%v after %d tries and %v", got.last, tries, took)
				}
			})
		})
	}
}

func TestObjectsOfABatchThatAreLateAreTriedAgainWithMoreTime(t *testing.T) {
	for name, c := range map[string]struct {
		arrives int // in which try
		within  time.Duration
		done    int
		took    time.Duration
	}{
		"the second time":     {arrives: 1, done: 1000, took: 12 * time.Second},
		"never":               {arrives: 9, done: 500, took: (12 + 22 + 44) * time.Second},
		"in time":             {arrives: 3, within: time.Hour, done: 1000, took: (12 + 22 + 44) * time.Second},
		"not in time":         {arrives: 3, within: time.Minute, done: 500, took: time.Minute},
		"the caller is quick": {arrives: 1, within: time.Second, done: 500, took: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, began := t.Context(), time.Now()
				if c.within > 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, c.within)
					defer cancel()
				}
				var got results
				tries := 0
				_ = Run(ctx, slices.Values(keys(1000)), Operation{Pace: NewPace(), Errors: testErrors{}, Done: got.add, GivesUp: true,
					Batch: func(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
						if tries++; tries > c.arrives {
							return nil
						}
						<-ctx.Done()
						return leave(keys[max(0, len(keys)-500):], context.DeadlineExceeded)
					},
				})
				took := time.Since(began).Truncate(time.Second)
				if got.done != c.done || got.failed != 1000-c.done || took > c.took || took < c.took-2*time.Second {
					t.Errorf("%+v after %v", got, took)
				}
			})
		})
	}
}

// If nothing arrives at all, or a limit refuses one object after the other, the rest is not tried
// and fails with the same error.
func TestTheRestIsGivenUpIfThereIsNoHope(t *testing.T) {
	for name, c := range map[string]struct {
		batch   func(context.Context, []pointers.Key) map[pointers.Key]error
		why     error
		maxTime time.Duration
	}{
		"nobody answers": {func(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
			<-ctx.Done()
			return leave(keys, context.DeadlineExceeded)
		}, context.DeadlineExceeded, 7 * 30 * time.Second},
		"all are full": {func(_ context.Context, keys []pointers.Key) map[pointers.Key]error { return leave(keys, nil) }, errFull, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, tries, undone := time.Now(), new(atomic.Int32), new(atomic.Int32)
				var got results
				err := Run(t.Context(), slices.Values(keys(60_000)), Operation{Pace: NewPace(), Errors: testErrors{}, Done: got.add, GivesUp: true,
					Batch: c.batch,
					Undo:  func(_ context.Context, keys []pointers.Key) { undone.Add(int32(len(keys))) },
					One: func(context.Context, pointers.Key) error {
						tries.Add(1)
						return errFull
					},
				})
				if took := time.Since(began); err != nil || !errors.Is(got.last, c.why) || got.failed != 60_000 || got.done != 0 ||
					took > c.maxTime || tries.Load() > 3*maxRefusals {
					t.Errorf("%+v after %v and %d tries: %v", got, took, tries.Load(), err)
				}
				if last := (of{}); !errors.As(got.last, &last) || last.key.GUID.IsZero() {
					t.Errorf("%+v", got.last)
				}
			})
		})
	}
}

// There is room for some objects when a batch begins, and then no more. The rest is undone.
func TestWhatIsGivenUpLateIsUndone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var placed atomic.Int32
		undone := map[pointers.Key]bool{}
		failed := map[pointers.Key]bool{}
		if err := Run(t.Context(), slices.Values(keys(5000)), Operation{Pace: NewPace(), Errors: testErrors{}, GivesUp: true,
			Done: func(key pointers.Key, err error) {
				if err != nil {
					failed[key] = true
				}
			},
			Batch: func(_ context.Context, keys []pointers.Key) map[pointers.Key]error { return leave(keys, nil) },
			Undo: func(_ context.Context, keys []pointers.Key) {
				for _, key := range keys {
					undone[key] = true
				}
			},
			One: func(context.Context, pointers.Key) error {
				if placed.Add(1) > 1000 {
					return errFull
				}
				return nil
			},
		}); err != nil {
			t.Fatal(err)
		}
		for key := range failed { // unordered: all have to be there
			if !undone[key] {
				t.Fatalf("%d have failed, %d are undone", len(failed), len(undone))
			}
		}
		if len(failed) != 4000 {
			t.Errorf("%d have failed", len(failed))
		}
	})
}

// Objects of two applications never share a batch.
func TestABatchHasOneApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := keys(300)
		for i := range all[:100] {
			all[i].App = "music"
		}
		var mu sync.Mutex
		var sizes []int
		var got results
		_ = Run(t.Context(), slices.Values(all), Operation{Pace: NewPace(), Errors: testErrors{}, Done: got.add,
			Batch: func(_ context.Context, keys []pointers.Key) map[pointers.Key]error {
				mu.Lock()
				defer mu.Unlock()
				sizes = append(sizes, len(keys))
				if keys[0].App != keys[len(keys)-1].App {
					t.Errorf("a batch of %s and %s", keys[0].App, keys[len(keys)-1].App)
				}
				return nil
			},
		})
		if slices.Sort(sizes); !slices.Equal(sizes, []int{100, 200}) || got.done != 300 {
			t.Errorf("batches of %v: %+v", sizes, got)
		}
	})
}
