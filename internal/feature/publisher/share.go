package publisher

import (
	"cmp"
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
	// maxSingles is the number of concurrent calls up to which they publish individually. That has
	// lower latency than a batch, but costs each object a signature and messages of its own.
	maxSingles = 32
	// batchDelay is how long further calls wait for others to share a batch with.
	batchDelay = 5 * time.Millisecond
	// maxBatchDelays is how often they wait that long, if a batch is likely to result.
	maxBatchDelays = 8
)

// A sharedCall is a call that waits for a batch. It is in no lane, because it is not retried and
// must not wait for earlier batches.
type sharedCall struct {
	ctx    context.Context
	key    pointers.Key
	result chan error // closed without a value if the caller must publish individually
}

// isUrgent reports whether the longest wait would take more than a tenth of the call's time.
func (c sharedCall) isUrgent() bool {
	deadline, _ := c.ctx.Deadline()
	return time.Until(deadline) < 10*maxBatchDelays*batchDelay
}

// A callKind identifies the calls that may share a batch.
type callKind struct {
	order Order // shared or sharedProvide
	app   string
}

// sharingState decides whether all calls share batches under load, and not only those beyond
// maxSingles. That saves most of the work, but among distant nodes a batch takes longer.
type sharingState struct {
	calls    map[callKind]int // in flight, individually or not
	batchEnd time.Time        // of the latest batch
	// The recent durations of an individual publish, and of a batch that has run beside few of them.
	single, batch time.Duration
}

func (s *sharingState) isQuick() bool { return s.batch <= s.single+batchDelay }

// takesAll reports whether a call should wait for a batch. The callers of a batch return together,
// so the load counts as high for a while after it.
func (s *sharingState) takesAll(kind callKind) bool {
	return s.isQuick() && (s.calls[kind] > maxSingles || time.Since(s.batchEnd) < maxBatchDelays*batchDelay)
}

func (s *sharingState) noteSingle(took time.Duration) {
	s.single += (took - s.single) / 8
	s.batch -= s.batch / 4096 // Batches are tried again in the end.
}

// noteBatch limits the effect of one slow batch.
func (s *sharingState) noteBatch(took time.Duration) { s.batch = min(took, cmp.Or(s.batch*3/2, took)) }

// share publishes an object by calling alone or, under load, in a batch with those of other calls.
// startSpan traces the wait for the batch. ctx must have a deadline.
func (q *Queue) share(ctx context.Context, o Order, key pointers.Key, alone func() error, startSpan func() (end func(error))) error {
	kind := callKind{o, key.App}
	result := q.joinBatch(ctx, kind, key)
	defer q.leave(kind)
	if result != nil {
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
	began := time.Now()
	err := alone()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sharing.noteSingle(time.Since(began))
	return err
}

// joinBatch adds a call to the next batch. If the load is low or the queue has stopped, it counts
// the call as an individual one and returns nil. Either way, the caller must call leave.
func (q *Queue) joinBatch(ctx context.Context, kind callKind, key pointers.Key) <-chan error {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sharing.calls[kind]++
	batched := q.singles.Load() >= maxSingles || q.sharing.takesAll(kind)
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

func (q *Queue) leave(kind callKind) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.sharing.calls[kind]--
	if q.sharing.calls[kind] == 0 {
		delete(q.sharing.calls, kind)
	}
}

// publishShared collects the calls of a kind, and publishes their objects if they fill a batch.
func (q *Queue) publishShared(ctx context.Context, kind callKind) {
	began := time.Now()
	delays := 1
	for q.awaitCalls(ctx, kind) && q.isFilling(kind, delays) {
		delays++
	}
	q.mu.Lock()
	calls := q.calls[kind]
	if delays > 1 && len(calls) < foreach.MinBatch { // A long wait in vain counts as a slow batch.
		q.sharing.noteBatch(time.Since(began) + q.sharing.single)
	}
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
	isUndisturbed := q.singles.Load() < maxSingles/2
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
		q.mu.Lock()
		q.sharing.batchEnd = time.Now()
		if isUndisturbed {
			q.sharing.noteBatch(time.Since(began))
		}
		q.mu.Unlock()
	}
	for _, c := range calls {
		q.endCall(c.key)
		close(c.result)
	}
}

// awaitCalls waits for batchDelay, or until the calls of a kind fill a batch and have ceased to
// arrive. Callers that wait for each result would otherwise idle for most of their time. It reports
// whether ctx is still live.
func (q *Queue) awaitCalls(ctx context.Context, kind callKind) bool {
	end, before := time.Now().Add(batchDelay), 0
	for time.Now().Before(end) && job.Sleep(ctx, batchDelay/10) {
		q.mu.Lock()
		waiting := len(q.calls[kind])
		q.mu.Unlock()
		if waiting >= foreach.MinBatch && waiting == before {
			break
		}
		before = waiting
	}
	return ctx.Err() == nil
}

// isFilling reports whether the calls of a kind are too few for a batch after so many batchDelays,
// but may fill one in time: at their present rate, or with the callers of a running batch.
func (q *Queue) isFilling(kind callKind, delays int) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	waiting, inFlight := q.calls[kind], q.sharing.calls[kind]
	if len(waiting) >= foreach.MinBatch || inFlight < foreach.MinBatch || delays >= maxBatchDelays {
		return false
	}
	mayFill := len(waiting)*maxBatchDelays >= delays*foreach.MinBatch || inFlight-int(q.singles.Load()) >= foreach.MinBatch
	return mayFill && q.sharing.isQuick() && !slices.ContainsFunc(waiting, sharedCall.isUrgent)
}
