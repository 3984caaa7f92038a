package foreach

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// BatchSize is the maximum number of objects in a batch.
	BatchSize = 10_000
	// MinBatch is the minimum number of objects in a batch. For fewer objects, the inclusion proofs
	// cost more than individual signatures.
	MinBatch = 32
	// MinRun is the minimum number of objects that are published as a run instead of as pointers.
	MinRun = 1000
	// batchWorkers is the number of concurrent batches, so that some are built and journaled while
	// others are in flight.
	batchWorkers = 4
	// batchAttempts is the number of attempts per batch. The timeout doubles with each attempt.
	batchAttempts = 3
	// batchRate is the expected throughput of a batch in objects per second. See TimeFor.
	batchRate = 500
	// maxRefusals is the number of consecutive refusals by a limit after which a pass is aborted.
	maxRefusals = 32
	// objectTimeout bounds the operation for a single object.
	objectTimeout = 10 * time.Second
)

// An Operation is an action to apply to many objects.
type Operation struct {
	// One applies the action to a single object.
	One func(context.Context, pointers.Key) error
	// Batch applies the action to objects of one application, and returns the unfinished ones. An
	// unfinished object maps to its error, or to nil if a smaller batch may succeed. If Batch is
	// nil, all objects are processed individually.
	Batch func(context.Context, []pointers.Key) (left map[pointers.Key]error)
	// Done receives the result of each object. It is never called concurrently.
	Done func(pointers.Key, error)
	// GivesUp allows aborting a pass when a limit refuses maxRefusals objects in a row, or when a
	// whole batch times out. The remaining objects then fail with the same error.
	GivesUp bool
	// Undo, if not nil, receives the objects that a batch had attempted before the pass was aborted.
	Undo func(context.Context, []pointers.Key)
	// Pace limits the number of concurrent calls of One.
	Pace *Pace
}

// ErrorOf attributes the error of a whole batch or pass to one object.
func ErrorOf(key pointers.Key, err error) error {
	if op, ok := errors.AsType[*overlay.OpError](err); ok {
		return &overlay.OpError{Op: op.Op, ID: key.GUID, Err: op.Err}
	}
	return err
}

// TimeFor returns the timeout for the first attempt of a batch with the given number of objects.
func TimeFor(objects int) time.Duration {
	return objectTimeout + time.Duration(objects)*time.Second/batchRate
}

// A pass is the state of one call of Run.
type pass struct {
	Operation
	alone chan single
	full  [digits]atomic.Bool // a whole batch of the digit has been refused since the abort

	mu      sync.Mutex
	refused int   // consecutive objects refused by a limit
	aborted error // reason for aborting the run, or nil
}

// A single is an object queued for individual processing.
type single struct {
	key  pointers.Key
	done func()
}

// Run applies op to each key. It pulls keys only as fast as it can process them. It returns ctx's
// error if ctx is done before the last key is pulled; the results of the objects go to op.Done.
func Run(ctx context.Context, keys iter.Seq[pointers.Key], op Operation) error {
	r := &pass{Operation: op, alone: make(chan single)}
	var singles sync.WaitGroup
	singles.Go(func() { r.runSingles(ctx) })
	err := r.feed(ctx, keys)
	close(r.alone)
	singles.Wait()
	return err
}

// runSingles processes the objects queued for individual processing, at the operation's pace.
func (r *pass) runSingles(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for s := range r.alone {
		number := r.Pace.begin(ctx)
		running.Go(func() {
			err := ErrorOf(s.key, r.abortError())
			if err == nil {
				err = r.runOne(ctx, s.key)
				r.Pace.end(ctx, number, err)
			} else {
				r.Pace.release()
			}
			r.result(s.key, err)
			s.done()
		})
	}
}

// feed hands keys to the batch workers, or to runSingles if the operation has no Batch.
func (r *pass) feed(ctx context.Context, keys iter.Seq[pointers.Key]) error {
	if r.Batch == nil {
		return send(ctx, r.alone, keys, func(key pointers.Key) single { return single{key, func() {}} })
	}
	taken, batches := make(chan pointers.Key, 1024), make(chan []pointers.Key)
	var workers sync.WaitGroup
	g := gatherer{emit: func(keys []pointers.Key) {
		if len(keys) >= MinBatch {
			batches <- keys
			return
		}
		for _, key := range keys {
			r.alone <- single{key, func() {}}
		}
	}}
	workers.Go(func() {
		defer close(batches)
		g.run(taken)
	})
	for range batchWorkers {
		workers.Go(func() {
			for batch := range batches {
				r.runBatch(ctx, batch)
			}
		})
	}
	err := send(ctx, taken, keys, func(key pointers.Key) pointers.Key { return key })
	close(taken)
	workers.Wait()
	return err
}

func send[T any](ctx context.Context, to chan<- T, keys iter.Seq[pointers.Key], as func(pointers.Key) T) error {
	for key := range keys {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		select {
		case to <- as(key):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// runOne applies the operation to one object. If a node is busy and specifies a retry delay that
// fits in the timeout, runOne waits and retries.
func (r *pass) runOne(ctx context.Context, key pointers.Key) error {
	ctx, cancel := context.WithTimeout(ctx, objectTimeout)
	defer cancel()
	for {
		err := r.One(ctx, key)
		if err == nil {
			return nil
		}
		busy, ok := errors.AsType[*overlay.BusyError](err)
		deadline, _ := ctx.Deadline()
		if !ok || busy.RetryAfter <= 0 || time.Until(deadline) <= busy.RetryAfter || !job.Sleep(ctx, busy.RetryAfter) {
			return err
		}
	}
}

// result reports the result of one object, and aborts the pass after maxRefusals consecutive
// refusals.
func (r *pass) result(key pointers.Key, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		r.refused = 0
	case errors.Is(err, overlay.ErrLimit):
		r.refused++
		if r.refused == maxRefusals && r.GivesUp {
			r.aborted = err
		}
	}
	r.Done(key, err)
}

// abort makes the remaining objects fail with err, if the operation allows aborting.
func (r *pass) abort(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.GivesUp {
		r.aborted = err
	}
}

// abortError returns the reason for which the pass has been aborted, or nil.
func (r *pass) abortError() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.aborted
}
