package overlay

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// The limits on streams belong to the hosts' resource managers and to the server, which do not
// report when a stream ends. So the calls at the head of a queue take turns to retry, and the
// others wait.
const (
	maxStreamRetriers = 32
	minStreamRetry    = 5 * time.Millisecond
	maxStreamRetry    = 250 * time.Millisecond
)

var errStreamLimit = fmt.Errorf("%w: too many open streams (by default 31 from one node to a server, and 256 at a server)", ErrBusy)

// streamQueues holds the calls that wait for room for a stream. The zero value is ready for use.
type streamQueues struct {
	mu     sync.Mutex
	queues map[idspace.ID]*streamQueue // by server; none is empty
}

type streamQueue struct {
	calls int // guarded by streamQueues.mu
	head  *semaphore.Weighted
	// credits holds a value for each attempt that needs no pause. A call that gets through adds two,
	// so the queue drains as fast as the server has room.
	credits chan struct{}

	turn  *semaphore.Weighted // held during the pause before an attempt; guards moved
	moved time.Time           // when the queue was created, or a credit was last used
}

// A streamAttempt tries to open a stream. If it fails because of a limit, it returns the first
// server that had no room, if any.
type streamAttempt func(context.Context) (busy idspace.ID, err error)

var errQueueAhead = fmt.Errorf("%w: earlier calls are waiting for the server", ErrBusy)

// checkTurn returns an error if a stream to server would overtake the calls that wait for it.
func (qs *streamQueues) checkTurn(ctx context.Context, server idspace.ID) error {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if qs.queues[server] != nil && job.MayQueue(ctx) {
		return errQueueAhead
	}
	return nil
}

// do calls open until it no longer fails because of a limit, or until ctx is done. id is the object
// or node to name in an error.
func (qs *streamQueues) do(ctx context.Context, id idspace.ID, open streamAttempt) error {
	server, refusal := open(ctx)
	if !isBusy(refusal) {
		return refusal
	}
	if job.MayQueue(ctx) {
		q := qs.enter(server)
		defer qs.leave(server)
		if done, err := q.retry(job.WithoutQueuing(ctx), open); done {
			return err
		}
	}
	return &OpError{Op: "open stream", ID: id, Err: errors.Join(errStreamLimit, Cause(refusal), ctx.Err())}
}

// retry returns the first result of open that is not due to a limit, or false when ctx is done.
func (q *streamQueue) retry(ctx context.Context, open streamAttempt) (done bool, err error) {
	if q.head.Acquire(ctx, 1) != nil {
		return false, nil
	}
	defer q.head.Release(1)
	for q.awaitTurn(ctx) {
		// An attempt that the deadline has cut short says nothing new.
		_, err := open(ctx)
		if err == nil || (!isBusy(err) && !isEnding(ctx)) {
			q.addCredits()
			return true, err
		}
	}
	return false, nil
}

// awaitTurn paces the attempts: the longer the queue has stood still, the longer the pause. It
// returns false if ctx is done.
func (q *streamQueue) awaitTurn(ctx context.Context) bool {
	if q.turn.Acquire(ctx, 1) != nil {
		return false
	}
	defer q.turn.Release(1)
	pause := min(minStreamRetry+time.Since(q.moved)/4, maxStreamRetry)
	select {
	case <-q.credits:
		q.moved = time.Now()
	case <-time.After(job.Jitter(pause)):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

func (q *streamQueue) addCredits() {
	for range 2 {
		select {
		case q.credits <- struct{}{}:
		default:
		}
	}
}

// isEnding reports whether ctx is done, or so near its deadline that the core times out.
func isEnding(ctx context.Context) bool {
	deadline, _ := ctx.Deadline()
	return ctx.Err() != nil || time.Until(deadline) <= MaxDeadlineMargin
}

func (qs *streamQueues) enter(server idspace.ID) *streamQueue {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if qs.queues == nil {
		qs.queues = map[idspace.ID]*streamQueue{}
	}
	if qs.queues[server] == nil {
		qs.queues[server] = &streamQueue{
			head: semaphore.NewWeighted(maxStreamRetriers), credits: make(chan struct{}, maxStreamRetriers),
			turn: semaphore.NewWeighted(1), moved: time.Now(),
		}
	}
	qs.queues[server].calls++
	return qs.queues[server]
}

func (qs *streamQueues) leave(server idspace.ID) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	qs.queues[server].calls--
	if qs.queues[server].calls == 0 {
		delete(qs.queues, server)
	}
}
