package publisher

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// maxSingles is the number of concurrent calls that publish individually. An individual publish
	// has lower latency than a batch, but costs a signature and messages of its own.
	maxSingles = 32
	// batchDelay is how long further calls wait for others to share a batch with.
	batchDelay = 5 * time.Millisecond
)

// A sharedCall is a call that waits for a batch. It is in no lane, because it is not retried and
// must not wait for earlier batches.
type sharedCall struct {
	ctx    context.Context
	key    pointers.Key
	result chan error // closed without a value if the caller must publish individually
}

// A callKind identifies the calls that may share a batch.
type callKind struct {
	order Order // shared or sharedProvide
	app   string
}

// share publishes an object by calling alone or, under load, in a batch with those of other calls.
// startSpan traces the wait for the batch. ctx must have a deadline.
func (q *Queue) share(ctx context.Context, o Order, key pointers.Key, alone func() error, startSpan func() (end func(error))) error {
	if result := q.joinBatch(ctx, o, key); result != nil {
		end := startSpan()
		var err error
		final := true
		select {
		case err, final = <-result:
		case <-ctx.Done():
			err = &overlay.OpError{Op: "publish", ID: key.GUID, Err: ctx.Err()}
		}
		end(err)
		if final {
			return err
		}
		q.singles.Add(1)
	}
	defer q.singles.Add(-1)
	return alone()
}

// joinBatch adds a call to the next batch. If the load is low or the queue has stopped, it counts
// the call as an individual one and returns nil.
func (q *Queue) joinBatch(ctx context.Context, o Order, key pointers.Key) <-chan error {
	q.mu.Lock()
	defer q.mu.Unlock()
	kind := callKind{o, key.App}
	batched := q.singles.Load() >= maxSingles
	if batched && q.calls[kind] == nil {
		batched = q.batches.Go(func() { q.publishShared(q.batches.Context(), kind) })
	}
	if !batched {
		q.singles.Add(1)
		return nil
	}
	c := sharedCall{ctx, key, make(chan error, 1)}
	q.calls[kind] = append(q.calls[kind], c)
	i := q.intents[key]
	i.calls++ // The batch outlasts a caller that gives up, and must not undo its withdrawal.
	q.intents[key] = i
	return c.result
}

// publishShared collects the calls of a kind, and publishes their objects if they fill a batch.
func (q *Queue) publishShared(ctx context.Context, kind callKind) {
	job.Sleep(ctx, batchDelay)
	q.mu.Lock()
	calls := q.calls[kind]
	delete(q.calls, kind)
	waiting := make(map[pointers.Key][]chan error)
	var timeout time.Duration
	for _, c := range calls {
		if deadline, _ := c.ctx.Deadline(); c.ctx.Err() == nil {
			waiting[c.key] = append(waiting[c.key], c.result)
			timeout = max(timeout, time.Until(deadline))
		}
	}
	q.mu.Unlock()
	if len(waiting) >= foreach.MinBatch {
		within, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		q.execute(within, kind.order, slices.Collect(maps.Keys(waiting)), func(key pointers.Key, err error) {
			if err != nil && ctx.Err() != nil {
				return // After Stop, an individual publish yields the more precise error.
			}
			for _, result := range waiting[key] {
				result <- err
			}
		})
	}
	for _, c := range calls {
		q.endCall(c.key)
		close(c.result)
	}
}
