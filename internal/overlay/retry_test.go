package overlay

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/logtest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

func TestRetryByError(t *testing.T) {
	for name, c := range map[string]struct {
		results  []error
		failures uint64
	}{
		"success":       {[]error{nil}, 0},
		"absent":        {[]error{ErrUnknown, ErrNotFound}, 0},
		"busy":          {append(slices.Repeat([]error{ErrBusy}, 50), nil), 0},
		"last retry":    {[]error{ErrUnknown, ErrBusy, context.DeadlineExceeded, nil}, 0},
		"indeterminate": {[]error{ErrUnknown, ErrMaybeDelivered, ErrUnknown}, 1},
		"not joined":    {[]error{Indeterminate(ErrNotJoined)}, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, attempts := newRetrier(t.Context()), 0
			var err error
			logged := logtest.Warnings(t, "tapestry/rt", func() {
				err = r.Do(t.Context(), func() error {
					attempts++
					return c.results[attempts-1]
				})
			})
			if attempts != len(c.results) || err != c.results[attempts-1] || r.Failures() != c.failures || strings.Contains(logged, "has failed") != (c.failures > 0) {
				t.Errorf("%s: %v after %d attempts, %d failures, logged %q", name, err, attempts, r.Failures(), logged)
			}
		})
	}
}

func TestRetryBudgetIsShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRetrier(t.Context())
		retries := func(calls int, result error) int {
			attempts := 0
			for range calls {
				_ = r.Do(t.Context(), func() error {
					attempts++
					return result
				})
			}
			return attempts - calls
		}
		got := []int{retries(retryBudget, ErrUnknown), retries(3, nil), retries(10, ErrUnknown)}
		if want := []int{retryBudget, 0, 3}; !slices.Equal(got, want) {
			t.Errorf("%v retries, want %v", got, want)
		}
	})
}

func TestRetryEndsWithCallerOrNode(t *testing.T) {
	for _, want := range []error{context.Canceled, ErrClosed} {
		synctest.Test(t, func(t *testing.T) {
			caller, cancel := context.WithCancel(t.Context())
			time.AfterFunc(5*time.Second, cancel)
			node := t.Context()
			if want == ErrClosed {
				caller, node = node, caller
			}
			r := newRetrier(node)
			var calls sync.WaitGroup
			for range maxRetrying + 1 {
				calls.Go(func() {
					if err := r.Do(caller, func() error { return ErrBusy }); !errors.Is(err, want) {
						t.Errorf("got %v, want %v", err, want)
					}
				})
			}
			calls.Wait()
		})
	}
}

// Every consumer blocks until all have a result, and then gets the error that follows it.
func TestRetrySeqWithSlowConsumers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRetrier(t.Context())
		var calls, served sync.WaitGroup
		served.Add(maxRetrying + 1)
		for range maxRetrying + 1 {
			calls.Go(func() {
				first := ErrBusy
				var got []error
				for _, err := range RetrySeq(t.Context(), r, func(yield func(int, error) bool) {
					_ = yield(1, first) && yield(0, ErrUnknown)
					first = nil
				}) {
					got = append(got, err)
					if err == nil {
						served.Done()
						served.Wait()
					}
				}
				if !slices.Equal(got, []error{nil, ErrUnknown}) {
					t.Errorf("got %v", got)
				}
			})
		}
		calls.Wait()
	})
}

func TestBusyPeerNeitherHangsNorBlocksRetries(t *testing.T) {
	refusal := OutcomeError(&env.Outcome{Status: env.Busy, RetryAfter: time.Second, PeerBusy: true})
	for _, latency := range []time.Duration{0, DefaultTimeout} {
		synctest.Test(t, func(t *testing.T) {
			r, began := newRetrier(t.Context()), time.Now()
			var calls sync.WaitGroup
			defer calls.Wait()
			for range maxRetrying {
				calls.Go(func() {
					err := r.Do(t.Context(), func() error {
						time.Sleep(latency)
						return refusal
					})
					if took := time.Since(began) - latency; !errors.Is(err, ErrBusy) || took < DefaultTimeout || took > DefaultTimeout+maxTurn {
						t.Errorf("%v after %v of retries", err, took)
					}
				})
			}
			time.Sleep(latency + time.Second)
			ctx, cancel := context.WithTimeout(t.Context(), maxTurn)
			defer cancel()
			next := ErrBusy
			err := r.Do(ctx, func() (err error) {
				err, next = next, nil
				return err
			})
			if err != nil {
				t.Errorf("another call fails: %v", err)
			}
		})
	}
}
