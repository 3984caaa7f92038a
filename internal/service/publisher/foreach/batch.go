package foreach

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// A batch is the state of one batch across its attempts.
type batch struct {
	*run
	times map[idspace.ID]int32 // number of times each object occurs in the input
}

// runBatch applies the operation to keys as a batch, and retries the batch while that makes
// progress. The remaining objects are then processed individually.
func (r *run) runBatch(ctx context.Context, keys []pointers.Key) {
	b := batch{r, make(map[idspace.ID]int32, len(keys))}
	left := keys[:0]
	for _, key := range keys {
		b.times[key.GUID]++
		if b.times[key.GUID] == 1 {
			left = append(left, key)
		}
	}
	var probes []pointers.Key
	try := 0
	for ; len(left) >= MinBatch && b.abortError(left[0]) == nil; try++ {
		late, unexplained := b.attempt(ctx, left, try)
		if len(late) == 0 && try+1 >= batchAttempts {
			left = unexplained
			break
		}
		probes = unexplained[:min(len(unexplained), maxRefusals)]
		b.oneByOne(probes)
		left = append(late, unexplained[len(probes):]...)
	}
	b.oneByOne(left) // The run may have been aborted, in which case these fail immediately.
	if try > 0 && r.Undo != nil && b.abortError(pointers.Key{}) != nil {
		// The probes may not have been tried individually either.
		r.Undo(ctx, slices.Concat(probes, left))
	}
}

// attempt runs the batch once. It returns the objects that timed out and should be retried in a
// batch, and the objects that failed for an unknown reason.
func (b batch) attempt(ctx context.Context, keys []pointers.Key, try int) (late, unexplained []pointers.Key) {
	last := try+1 >= batchAttempts || b.repeated
	if _, bounded := ctx.Deadline(); bounded && !b.repeated {
		last = false
	}
	within, cancel := context.WithTimeout(ctx, TimeFor(len(keys))<<min(try, batchAttempts-1))
	defer cancel()
	left := b.Batch(within, keys)
	progressed := len(left) < len(keys)
	for _, key := range keys {
		cause, isLeft := left[key]
		switch {
		case isLeft && cause == nil:
			unexplained = append(unexplained, key)
		case errors.Is(cause, context.DeadlineExceeded) && !last && ctx.Err() == nil:
			late = append(late, key)
		default:
			progressed = progressed || !errors.Is(cause, context.DeadlineExceeded)
			b.resultOf(key, cause)
		}
	}
	if last && !progressed && len(late)+len(unexplained) == 0 {
		b.abort(left[keys[0]])
	}
	return late, unexplained
}

// resultOf reports the result of key once for each occurrence in the input.
func (b batch) resultOf(key pointers.Key, err error) {
	for range b.times[key.GUID] {
		b.result(key, err)
	}
}

// oneByOne processes keys individually and waits for them.
func (b batch) oneByOne(keys []pointers.Key) {
	var waiting sync.WaitGroup
	for _, key := range keys {
		for range b.times[key.GUID] {
			waiting.Add(1)
			b.alone <- single{key, waiting.Done}
		}
	}
	waiting.Wait()
}
