package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"sync/atomic"
	"time"

	"github.com/ipfs/go-log/v2"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

var retryLogger = log.Logger("tapestry/rt")

const (
	// maxRetrying is the number of calls that retry concurrently. Their queries fit in the router's
	// queue. Further calls wait for their turn, and cost nothing meanwhile.
	maxRetrying = 128
	// maxTurn is the time after which a slow attempt no longer counts against maxRetrying.
	maxTurn = 2 * time.Second
	// maxRetries is how often one call is repeated after indeterminate results.
	maxRetries = 2
	// retryBudget is by how many such retries all calls together may outnumber the definite results.
	// It keeps an outage from multiplying the load.
	retryBudget = 1024
	// failureLogInterval is the minimum time between two warnings about failed calls.
	failureLogInterval = time.Minute
)

// A Retrier repeats idempotent calls for callers that would mistake a failure for an absence, as
// the users of libp2p's routing interfaces do. It is safe for concurrent use.
type Retrier struct {
	stopped  context.Context
	turns    chan struct{} // one element per call that is retrying
	spent    chan struct{} // one element per retry that counts against retryBudget
	failures atomic.Uint64
	warning  rate.Sometimes
}

func newRetrier(stopped context.Context) *Retrier {
	return &Retrier{
		stopped: stopped, turns: make(chan struct{}, maxRetrying), spent: make(chan struct{}, retryBudget),
		warning: rate.Sometimes{Interval: failureLogInterval},
	}
}

// Failures returns the number of calls that have ended without a definite result, other than those
// that their callers have canceled.
func (r *Retrier) Failures() uint64 { return r.failures.Load() }

// Do runs call, and repeats it: while the node is busy until ctx is done, and after an
// indeterminate result up to maxRetries times. It waits for a busy peer until ctx's deadline or, if
// there is none, for DefaultTimeout, because a peer could claim to be busy forever.
func (r *Retrier) Do(ctx context.Context, call func() error) error {
	return r.run(ctx, func(func()) error { return call() })
}

// RetrySeq is like Retrier.Do for a call that streams its results. It restarts results only if they
// begin with an error.
func RetrySeq[T any](ctx context.Context, r *Retrier, results iter.Seq2[T, error]) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		err := r.run(ctx, func(endTurn func()) error {
			begun := false
			for result, err := range results {
				if err != nil && !begun {
					return err
				}
				begun = true
				endTurn() // A slow consumer must not delay other calls.
				if !yield(result, err) {
					break
				}
			}
			return nil
		})
		if err != nil {
			var none T
			yield(none, err)
		}
	}
}

// An attemptFunc makes one attempt. It may call endTurn once it is certain to succeed.
type attemptFunc func(endTurn func()) error

func (r *Retrier) run(ctx context.Context, attempt attemptFunc) error {
	err := attempt(func() {})
	retries := 0
	if r.grantRetry(ctx, err, &retries) {
		err = r.repeat(ctx, attempt, err, retries)
	}
	switch {
	case errors.Is(ctx.Err(), context.Canceled) && err != nil:
		if errors.Is(err, ErrBusy) && !errors.Is(err, context.Canceled) { // canceled during an attempt
			return interrupted(ctx, err)
		}
		return err
	case errors.Is(err, ErrBusy) || errors.Is(err, ErrNotJoined) || isIndeterminate(err):
		total := r.failures.Add(1)
		r.warning.Do(func() { retryLogger.Warnw("a routing call has failed", "error", err, "failures", total) })
	default:
		r.refund()
	}
	return err
}

// repeat repeats a call that has failed with err. Each attempt takes a new turn, which includes the
// pause after a failure, so that the rate of attempts does not grow with the number of calls.
func (r *Retrier) repeat(ctx context.Context, attempt attemptFunc, err error, retries int) error {
	waiting, cancel := job.WithCancelOf(ctx, r.stopped)
	defer cancel()
	_, bounded := ctx.Deadline()
	var refusedFor time.Duration // by peers, without the waits for a turn
	backoff := job.Backoff{Min: 100 * time.Millisecond, Max: time.Second}
	job.Sleep(waiting, job.Jitter(backoff.Next()))
	for bounded || refusedFor < DefaultTimeout {
		endTurn, ok := r.awaitTurn(waiting)
		if !ok {
			return interrupted(ctx, err)
		}
		began := time.Now()
		err = attempt(endTurn)
		if !r.grantRetry(ctx, err, &retries) {
			endTurn()
			return err
		}
		job.Sleep(waiting, job.Jitter(backoff.Next()))
		endTurn()
		if errors.Is(err, ErrPeerBusy) {
			refusedFor += time.Since(began)
		}
	}
	return err
}

// awaitTurn waits within ctx for a turn, which lasts until end is called, or for maxTurn.
func (r *Retrier) awaitTurn(ctx context.Context) (end func(), ok bool) {
	if ctx.Err() != nil {
		return nil, false
	}
	select {
	case r.turns <- struct{}{}:
	case <-ctx.Done():
		return nil, false
	}
	release := func() { <-r.turns }
	timeout := time.AfterFunc(maxTurn, release)
	return func() {
		if timeout.Stop() {
			release()
		}
	}, true
}

// interrupted adds to err why a call has stopped waiting for its next attempt.
func interrupted(ctx context.Context, err error) error {
	return fmt.Errorf("%w; %w", err, cmp.Or(ctx.Err(), ErrClosed))
}

// grantRetry reports whether a call that has ended with err may be repeated. If the result was
// indeterminate, it charges the retry to the budget and to the call's own count.
func (r *Retrier) grantRetry(ctx context.Context, err error, retries *int) bool {
	deadline, bounded := ctx.Deadline()
	switch {
	case err == nil || ctx.Err() != nil || IsPermanent(err):
		return false
	case bounded && time.Until(deadline) <= MaxDeadlineMargin: // The attempt has used up the time.
		return false
	case errors.Is(err, ErrBusy):
		return true
	case !isIndeterminate(err) || errors.Is(err, ErrLasting) || *retries == maxRetries:
		return false
	}
	select {
	case r.spent <- struct{}{}:
		*retries++
		return true
	default:
		return false
	}
}

func (r *Retrier) refund() {
	select {
	case <-r.spent:
	default:
	}
}

func isIndeterminate(err error) bool {
	return errors.Is(err, ErrUnknown) || errors.Is(err, ErrMaybeDelivered) || errors.Is(err, ErrNoRoute) ||
		errors.Is(err, context.DeadlineExceeded)
}
