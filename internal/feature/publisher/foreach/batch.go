package foreach

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A group is the state of one batch of the input across its attempts.
type group struct {
	*pass
	repeats  map[idspace.ID]int // further occurrences of an object in the input
	timeouts int                // attempts that have timed out
}

// runBatch applies the operation to keys as a batch. After each refusal it continues with batches
// of half the size, and finally with individual objects.
func (r *pass) runBatch(ctx context.Context, keys []pointers.Key) {
	b := &group{pass: r, repeats: make(map[idspace.ID]int)}
	left := b.distinct(keys)
	digit := Digit(left[0].GUID)
	if !r.worthTrying(digit) {
		b.oneByOne(left)
		return
	}
	var probes []pointers.Key
	for size := len(left); size >= MinBatch; size = min(size, len(left)) {
		late, refused := b.attempt(ctx, left[:size])
		left = slices.Concat(refused, late, left[size:])
		if size < MinRun { // Roots refuse pointers one by one, so a smaller batch may not help.
			count := min(len(refused), maxRefusals)
			b.oneByOne(left[:count])
			probes = append(probes, left[:count]...)
			left = left[count:]
		}
		if r.abortError() != nil {
			r.full[digit].Store(len(refused) == size)
			break
		}
		if len(refused) > 0 {
			size = smaller(size)
		}
	}
	b.oneByOne(left)
	if r.Undo != nil && r.abortError() != nil {
		r.Undo(ctx, slices.Concat(probes, left)) // The probes may not have been tried either.
	}
}

// smaller returns the batch size to try after a refusal. It does not skip the smallest run, which
// takes less of a holder's memory than fewer pointers.
func smaller(size int) int {
	if size > MinRun {
		return max(size/2, MinRun)
	}
	return size / 2
}

// worthTrying reports whether a batch should be attempted. A limit that has aborted the pass does
// not rule out other digits, whose roots are other nodes.
func (r *pass) worthTrying(digit byte) bool {
	err := r.abortError()
	return err == nil || (errors.Is(err, overlay.ErrLimit) && !r.full[digit].Load())
}

// distinct sorts keys, and removes and counts the duplicates.
func (b *group) distinct(keys []pointers.Key) []pointers.Key {
	slices.SortFunc(keys, func(x, y pointers.Key) int {
		// The first word almost always decides, and is cheaper to compare.
		if c := cmp.Compare(binary.BigEndian.Uint64(x.GUID[:]), binary.BigEndian.Uint64(y.GUID[:])); c != 0 {
			return c
		}
		return idspace.Compare(x.GUID, y.GUID)
	})
	for i := 1; i < len(keys); i++ {
		if keys[i].GUID == keys[i-1].GUID {
			b.repeats[keys[i].GUID]++
		}
	}
	return slices.Compact(keys)
}

// attempt runs a batch once. It returns the objects that timed out and should be retried, and those
// that were refused.
func (b *group) attempt(ctx context.Context, keys []pointers.Key) (late, refused []pointers.Key) {
	_, bounded := ctx.Deadline()
	last := !bounded && b.timeouts+1 >= batchAttempts
	within, cancel := context.WithTimeout(ctx, TimeFor(len(keys))<<min(b.timeouts, batchAttempts-1))
	defer cancel()
	left := b.Batch(within, keys)
	expired := 0
	for _, key := range keys {
		cause, isLeft := left[key]
		switch {
		case isLeft && cause == nil:
			refused = append(refused, key)
		case !errors.Is(cause, context.DeadlineExceeded):
			b.resultOf(key, cause)
		case !last && ctx.Err() == nil:
			late = append(late, key)
		default:
			expired++
			b.resultOf(key, ErrorOf(key, cause))
		}
	}
	if len(late) > 0 {
		b.timeouts++
	}
	if last && expired == len(keys) {
		b.abort(left[keys[0]])
	}
	return late, refused
}

// resultOf reports the result of key once for each occurrence in the input.
func (b *group) resultOf(key pointers.Key, err error) {
	for range 1 + b.repeats[key.GUID] {
		b.result(key, err)
	}
}

// oneByOne processes keys individually and waits for them. After an abort, they fail immediately.
func (b *group) oneByOne(keys []pointers.Key) {
	var waiting sync.WaitGroup
	for _, key := range keys {
		if err := b.abortError(); err != nil {
			b.resultOf(key, ErrorOf(key, err))
			continue
		}
		for range 1 + b.repeats[key.GUID] {
			waiting.Add(1)
			b.alone <- single{key, waiting.Done}
		}
	}
	waiting.Wait()
}
