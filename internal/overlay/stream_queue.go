package overlay

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// The limits on streams belong to the hosts' resource managers and to the server, which do not
// report when a stream ends. So the calls at the head of a queue retry, and the others wait.
const (
	maxStreamRetriers = 8
	minStreamRetry    = 5 * time.Millisecond
	maxStreamRetry    = 500 * time.Millisecond
)

var errStreamLimit = fmt.Errorf("%w: too many open streams (by default 31 from one node to a server, and 256 at a server)", ErrBusy)

// streamQueues holds the calls that wait for room for a stream. The zero value is ready for use.
type streamQueues struct {
	mu     sync.Mutex
	queues map[pointers.Key]*streamQueue // by object or node; none is empty
}

type streamQueue struct {
	head  *semaphore.Weighted
	calls int
}

// do calls open until it no longer fails because of a limit, or until ctx is done.
func (qs *streamQueues) do(ctx context.Context, key pointers.Key, open func() error) error {
	refusal := open()
	if !isBusy(refusal) {
		return refusal
	}
	q := qs.enter(key)
	defer qs.leave(key)
	if q.head.Acquire(ctx, 1) == nil {
		defer q.head.Release(1)
		backoff := job.Backoff{Min: minStreamRetry, Max: maxStreamRetry}
		for job.Sleep(ctx, job.Jitter(backoff.Next())) {
			// An attempt that the deadline has cut short says nothing new.
			err := open()
			if err == nil || !isBusy(err) && !isEnding(ctx) {
				return err
			}
		}
	}
	return &OpError{Op: "open stream", ID: key.GUID, Err: errors.Join(errStreamLimit, Cause(refusal), ctx.Err())}
}

// isEnding reports whether ctx is done, or so near its deadline that the core times out.
func isEnding(ctx context.Context) bool {
	deadline, _ := ctx.Deadline()
	return ctx.Err() != nil || time.Until(deadline) <= maxDeadlineMargin
}

func (qs *streamQueues) enter(key pointers.Key) *streamQueue {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	if qs.queues == nil {
		qs.queues = map[pointers.Key]*streamQueue{}
	}
	if qs.queues[key] == nil {
		qs.queues[key] = &streamQueue{head: semaphore.NewWeighted(maxStreamRetriers)}
	}
	qs.queues[key].calls++
	return qs.queues[key]
}

func (qs *streamQueues) leave(key pointers.Key) {
	qs.mu.Lock()
	defer qs.mu.Unlock()
	qs.queues[key].calls--
	if qs.queues[key].calls == 0 {
		delete(qs.queues, key)
	}
}
