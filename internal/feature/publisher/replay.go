package publisher

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/foreach"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher/journal"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// maxStartDelay bounds the random delay before the replay. The jitter spreads the load of nodes
// that were started together.
const maxStartDelay = time.Second

// Progress describes the state of the journal replay.
type Progress struct {
	Done        int // objects replayed
	Left        int // objects remaining, including those in flight
	InFlight    int
	MaxInFlight int
	Failures    int   // failed attempts; each is retried
	Last        error // latest error, or nil if an attempt has succeeded since
}

// A replay paces and counts the orders that come from the journal's individual records. The core
// restores the runs by itself.
type replay struct {
	pace  *foreach.Pace
	warn  func(error) // called for the first failure, and for the first after each success
	delay sync.Once

	mu       sync.Mutex
	progress Progress
}

// newReplay adds the orders for records to q.
func newReplay(q *Queue, records *journal.Records, warn func(error)) *replay {
	for app, guids := range records.Withdrawn { // unordered: the queue is a set
		q.Add(replayWithdrawal, app, guids...)
	}
	for app, guids := range records.Published { // unordered: the queue is a set
		q.Add(replayPublish, app, guids...)
	}
	return &replay{pace: foreach.NewAdaptivePace(), warn: warn, progress: Progress{Left: records.Len()}}
}

// run applies op to the objects of one round.
func (r *replay) run(ctx context.Context, op foreach.Operation, keys []pointers.Key, done func(pointers.Key, error)) {
	r.delay.Do(func() { job.Sleep(ctx, rand.N(maxStartDelay)) })
	counted := foreach.Operation{Pace: r.pace, GivesUp: true}
	counted.One = func(within context.Context, key pointers.Key) error {
		r.begin(1)
		err := op.One(within, key)
		r.end(ctx, 1, err)
		return err
	}
	counted.Batch = func(within context.Context, keys []pointers.Key) failures {
		r.begin(len(keys))
		failed := op.Batch(within, keys)
		r.end(ctx, len(keys), cmp.Or(slices.Collect(maps.Values(failed))...))
		return failed
	}
	counted.Done = func(key pointers.Key, err error) {
		done(key, err)
		if err == nil {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.progress.Done++
			r.progress.Left--
		}
	}
	_ = foreach.Run(ctx, slices.Values(keys), counted) // The queue keeps the unfinished objects.
}

func (r *replay) begin(objects int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.progress.InFlight += objects
	r.progress.MaxInFlight = max(r.progress.MaxInFlight, r.progress.InFlight)
}

// end records the result of an attempt. It ignores the failures that stopping the lane causes.
func (r *replay) end(ctx context.Context, objects int, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.progress.InFlight -= objects
	switch {
	case err == nil:
		r.progress.Last = nil
	case ctx.Err() == nil:
		r.progress.Failures++
		if r.progress.Last == nil {
			r.warn(err)
		}
		r.progress.Last = err
	}
}

func (r *replay) snapshot() Progress {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.progress
}
