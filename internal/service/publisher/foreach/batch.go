package foreach

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
)

// batch is a batch on its way.
type batch struct {
	*run
	times map[pointers.Key]int // how often the caller has named each object
}

// runBatch does the operation for a batch, as often as that helps. What is left goes by itself.
func (r *run) runBatch(ctx context.Context, keys []pointers.Key) {
	b := batch{r, make(map[pointers.Key]int, len(keys))}
	left := keys[:0]
	for _, key := range keys {
		if b.times[key]++; b.times[key] == 1 {
			left = append(left, key)
		}
	}
	var first []pointers.Key
	try := 0
	for ; len(left) >= MinBatch && b.hopeless(left[0]) == nil; try++ {
		late, unexplained := b.attempt(ctx, left, try)
		if len(late) == 0 && try+1 >= batchTries {
			left = unexplained
			break
		}
		first = unexplained[:min(len(unexplained), maxRefusals)]
		b.oneByOne(first)
		left = append(late, unexplained[len(first):]...)
	}
	b.oneByOne(left) // which may be hopeless, or become so
	if try > 0 && r.Undo != nil && b.hopeless(pointers.Key{}) != nil {
		r.Undo(ctx, slices.Concat(first, left)) // the first may not have been tried either
	}
}

// attempt tries a batch once. It returns the objects that were late and are worth another try, and
// those that have to go by themselves because the reason is not known.
func (b batch) attempt(ctx context.Context, keys []pointers.Key, try int) (late, unexplained []pointers.Key) {
	last := try+1 >= batchTries || b.repeated
	if _, bounded := ctx.Deadline(); bounded && !b.repeated {
		last = false
	}
	within, cancel := context.WithTimeout(ctx, TimeFor(len(keys))<<min(try, batchTries-1))
	defer cancel()
	left := b.Batch(within, keys)
	arrived := len(left) < len(keys)
	for _, key := range keys {
		why, isLeft := left[key]
		switch {
		case isLeft && why == nil:
			unexplained = append(unexplained, key)
		case errors.Is(why, context.DeadlineExceeded) && !last && ctx.Err() == nil:
			late = append(late, key)
		default:
			arrived = arrived || !errors.Is(why, context.DeadlineExceeded)
			b.resultOf(key, why)
		}
	}
	if last && !arrived && len(late)+len(unexplained) == 0 {
		b.giveUp(left[keys[0]])
	}
	return late, unexplained
}

// resultOf tells the result as often as the object was named.
func (b batch) resultOf(key pointers.Key, err error) {
	for range b.times[key] {
		b.result(key, err)
	}
}

// oneByOne sends objects by themselves, and waits for them.
func (b batch) oneByOne(keys []pointers.Key) {
	var waiting sync.WaitGroup
	for _, key := range keys {
		for range b.times[key] {
			waiting.Add(1)
			b.alone <- single{key, waiting.Done}
		}
	}
	waiting.Wait()
}
