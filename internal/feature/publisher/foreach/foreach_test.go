package foreach

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

var errFull = &overlay.OpError{Op: "publish", Err: overlay.ErrLimit}

func busy(retryAfter time.Duration) error { return &overlay.BusyError{RetryAfter: retryAfter} }

// results counts the calls of Operation.Done.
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

func failAll(keys []pointers.Key, why error) map[pointers.Key]error {
	left := make(map[pointers.Key]error)
	for _, key := range keys {
		left[key] = why
	}
	return left
}

func TestRunHonorsRetryAfter(t *testing.T) {
	for name, c := range map[string]struct {
		answers []error
		cancel  bool // the caller cancels during the first attempt
		tries   int
		took    time.Duration
		err     error
	}{
		"succeeds after retries": {[]error{busy(2 * time.Second), busy(3 * time.Second), nil}, false, 3, 5 * time.Second, nil},
		"delay exceeds timeout":  {[]error{busy(time.Second), busy(time.Hour)}, false, 2, time.Second, busy(time.Hour)},
		"no delay given":         {[]error{busy(0)}, false, 1, 0, busy(0)},
		"other error":            {[]error{errFull}, false, 1, 0, errFull},
		"canceled":               {[]error{busy(2 * time.Second)}, true, 1, 0, busy(2 * time.Second)},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, tries := time.Now(), 0
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var got results
				_ = Run(ctx, slices.Values(keys(1)), Operation{Pace: NewPace(), Done: got.add,
					One: func(context.Context, pointers.Key) error {
						tries++
						if c.cancel {
							cancel()
						}
						return c.answers[tries-1]
					},
				})
				if took := time.Since(began); !reflect.DeepEqual(got.last, c.err) || tries != c.tries || took != c.took {
					t.Errorf("%v after %d tries and %v", got.last, tries, took)
				}
			})
		})
	}
}

func TestRunRetriesBatchWithLongerTimeout(t *testing.T) {
	for name, c := range map[string]struct {
		arrives int // number of attempts that time out before one succeeds
		within  time.Duration
		done    int
		took    time.Duration
	}{
		"second attempt":      {arrives: 1, done: 1000, took: 12 * time.Second},
		"never":               {arrives: 9, done: 500, took: (12 + 22 + 44) * time.Second},
		"within the deadline": {arrives: 3, within: time.Hour, done: 1000, took: (12 + 22 + 44) * time.Second},
		"after the deadline":  {arrives: 3, within: time.Minute, done: 500, took: time.Minute},
		"short deadline":      {arrives: 1, within: time.Second, done: 500, took: time.Second},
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
				_ = Run(ctx, slices.Values(keys(1000)), Operation{Pace: NewPace(), Done: got.add, GivesUp: true,
					Batch: func(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
						tries++
						if tries > c.arrives {
							return nil
						}
						<-ctx.Done()
						return failAll(keys[max(0, len(keys)-500):], context.DeadlineExceeded)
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

// If a whole batch times out, or a limit refuses many objects in a row, the remaining objects fail
// with the same error without being tried. What a refused batch may have stored is undone.
func TestRunAborts(t *testing.T) {
	for name, c := range map[string]struct {
		batch   func(context.Context, []pointers.Key) map[pointers.Key]error
		why     error
		maxTime time.Duration
	}{
		"timeout": {func(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
			<-ctx.Done()
			return failAll(keys, &overlay.OpError{Op: "publish", Err: context.DeadlineExceeded})
		}, context.DeadlineExceeded, 7 * 30 * time.Second},
		"limit reached": {func(_ context.Context, keys []pointers.Key) map[pointers.Key]error { return failAll(keys, nil) }, overlay.ErrLimit, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began, tries := time.Now(), new(atomic.Int32)
				var batched, undone, alone keySet
				var got results
				err := Run(t.Context(), slices.Values(keys(60_000)), Operation{Pace: NewPace(), Done: got.add, GivesUp: true,
					Batch: func(ctx context.Context, keys []pointers.Key) map[pointers.Key]error {
						batched.add(keys...)
						return c.batch(ctx, keys)
					},
					Undo: func(_ context.Context, keys []pointers.Key) { undone.add(keys...) },
					One: func(_ context.Context, key pointers.Key) error {
						alone.add(key)
						tries.Add(1)
						return errFull
					},
				})
				if took := time.Since(began); err != nil || !errors.Is(got.last, c.why) || got.failed != 60_000 || got.done != 0 ||
					took > c.maxTime || tries.Load() > 3*maxRefusals {
					t.Errorf("%+v after %v and %d tries: %v", got, took, tries.Load(), err)
				}
				if last, ok := errors.AsType[*overlay.OpError](got.last); !ok || last.ID.IsZero() {
					t.Errorf("%+v", got.last)
				}
				for key := range undone.has {
					if !batched.has[key] {
						t.Fatalf("%v is undone, but was in no batch", key)
					}
				}
				for key := range batched.has {
					if c.why == overlay.ErrLimit && !undone.has[key] && !alone.has[key] {
						t.Fatalf("%v was refused in a batch, and is neither undone nor tried alone", key)
					}
				}
			})
		})
	}
}

// A keySet collects keys from several goroutines.
type keySet struct {
	mu  sync.Mutex
	has map[pointers.Key]bool
}

func (s *keySet) add(keys ...pointers.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.has == nil {
		s.has = map[pointers.Key]bool{}
	}
	for _, key := range keys {
		s.has[key] = true
	}
}

// The limit is reached in the middle of a batch. Every object that fails must be passed to Undo.
func TestRunUndoesAbortedBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var placed atomic.Int32
		undone := map[pointers.Key]bool{}
		failed := map[pointers.Key]bool{}
		if err := Run(t.Context(), slices.Values(keys(5000)), Operation{Pace: NewPace(), GivesUp: true,
			Done: func(key pointers.Key, err error) {
				if err != nil {
					failed[key] = true
				}
			},
			Batch: func(_ context.Context, keys []pointers.Key) map[pointers.Key]error { return failAll(keys, nil) },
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
		for key := range failed { // unordered: every key is checked
			if !undone[key] {
				t.Fatalf("%d objects failed, but only %d were undone", len(failed), len(undone))
			}
		}
		if len(failed) != 4000 {
			t.Errorf("%d objects failed, want 4000", len(failed))
		}
	})
}

// Objects of two applications never share a batch.
func TestRunSplitsBatchesByApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := keys(300)
		for i := range all[:100] {
			all[i].App = "music"
		}
		var mu sync.Mutex
		var sizes []int
		var got results
		_ = Run(t.Context(), slices.Values(all), Operation{Pace: NewPace(), Done: got.add,
			Batch: func(_ context.Context, keys []pointers.Key) map[pointers.Key]error {
				mu.Lock()
				defer mu.Unlock()
				sizes = append(sizes, len(keys))
				if keys[0].App != keys[len(keys)-1].App {
					t.Errorf("batch mixes applications %s and %s", keys[0].App, keys[len(keys)-1].App)
				}
				return nil
			},
		})
		slices.Sort(sizes)
		if !slices.Equal(sizes, []int{100, 200}) || got.done != 300 {
			t.Errorf("batches of %v: %+v", sizes, got)
		}
	})
}

func TestRunGroupsByDigit(t *testing.T) {
	// Each result counts the full batches of one digit, the other ones of one digit, and the mixed
	// ones.
	for objects, want := range map[int][3]int{5000: {0, 0, 1}, 12_000: {0, 0, 2}, 30_000: {0, 16, 0}, 168_000: {16, 0, 1}} {
		synctest.Test(t, func(t *testing.T) {
			var mu sync.Mutex
			var kinds [3]int
			var got results
			_ = Run(t.Context(), slices.Values(keys(objects)), Operation{Pace: NewPace(), Done: got.add,
				Batch: func(_ context.Context, keys []pointers.Key) map[pointers.Key]error {
					time.Sleep(2 * maxFillTime) // bubble: waiting for a worker is not a pause of the input
					mu.Lock()
					defer mu.Unlock()
					switch {
					case Digit(keys[0].GUID) != Digit(keys[len(keys)-1].GUID):
						kinds[2]++
					case len(keys) < BatchSize:
						kinds[1]++
					default:
						kinds[0]++
					}
					return nil
				},
			})
			if kinds != want || got.done != objects {
				t.Errorf("%d objects: batches %v, want %v: %+v", objects, kinds, want, got)
			}
		})
	}
}

func TestRunFlushesSlowInput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var done atomic.Int64
		const interval = flushDelay / 2
		_ = Run(t.Context(), func(yield func(pointers.Key) bool) {
			for i, key := range keys(1000) {
				if waiting := time.Duration(int64(i)-done.Load()) * interval; waiting > maxFillTime+interval {
					t.Errorf("an object has waited for %v", waiting)
					return
				}
				yield(key)
				time.Sleep(interval)
			}
		}, Operation{
			Pace: NewPace(), Done: func(pointers.Key, error) { done.Add(1) },
			One:   func(context.Context, pointers.Key) error { return nil },
			Batch: func(context.Context, []pointers.Key) map[pointers.Key]error { return nil },
		})
	})
}

// The roots of one digit have little capacity, and take a batch whole or not at all.
func TestRunPlacesWhatFits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const capacity = 3777
		var mu sync.Mutex
		var used, requests int
		place := func(_ context.Context, keys []pointers.Key) map[pointers.Key]error {
			if Digit(keys[0].GUID) != 0 {
				time.Sleep(time.Second)
				return nil
			}
			mu.Lock()
			defer mu.Unlock()
			requests++
			if used+len(keys) > capacity {
				return failAll(keys, nil)
			}
			used += len(keys)
			return nil
		}
		all := keys(80_000)
		var got results
		_ = Run(t.Context(), slices.Values(all), Operation{Pace: NewPace(), Done: got.add, GivesUp: true, Batch: place,
			One: func(ctx context.Context, key pointers.Key) error {
				if place(ctx, []pointers.Key{key}) != nil {
					return errFull
				}
				return nil
			},
		})
		others := len(slices.DeleteFunc(all, func(key pointers.Key) bool { return Digit(key.GUID) == 0 }))
		if got.done != others+capacity || requests > 250 {
			t.Errorf("%+v after %d requests, want %d done", got, requests, others+capacity)
		}
	})
}
