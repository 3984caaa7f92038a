package foreach

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// BatchSize is how many objects a batch has at most.
	BatchSize = 10_000
	// MinBatch is how many it has at least: for fewer, proofs cost more than signatures.
	MinBatch = 32
	// batchPause is how long a batch waits for the next object before it is complete.
	batchPause = 50 * time.Millisecond
	// batchesAtOnce is how many are under way: one is made while another one travels.
	batchesAtOnce = 2
	// batchTries is how often a batch is tried, each time with twice the time.
	batchTries = 3
	// batchRate is how many objects a batch is expected to publish per second, after Patience.
	batchRate = 500
	// maxRefusals is how many objects a limit may refuse in a row before the rest is given up.
	maxRefusals = 32
	// Patience is how long one object may take.
	Patience = 10 * time.Second
)

// Operation is what is done for many objects.
type Operation struct {
	// One does it for one object.
	One func(context.Context, pointers.Key) error
	// Batch does it for objects of one application, and returns those that are left. The error of an
	// object is nil if it is to go by itself. Without Batch all do.
	Batch func(context.Context, []pointers.Key) (left map[pointers.Key]error)
	// Done is told of the result for each object. It is not called concurrently.
	Done func(pointers.Key, error)
	// GivesUp ends the run early if that is of no use: when a limit refuses one object after the
	// other, or nothing of a batch arrives in time. The rest fails with the same error.
	GivesUp bool
	// Undo, if not nil, is told of objects that were given up after a batch has tried them.
	Undo func(context.Context, []pointers.Key)
	// Pace bounds how many objects go by themselves at once.
	Pace *Pace
	// Errors explains the errors of One and Batch.
	Errors Errors

	size     int  // of batches; 0: BatchSize
	repeated bool // the run is repeated, so that a batch that is late need not be tried again
}

// Errors explains the errors of an operation.
type Errors interface {
	// Refused reports whether a limit has refused the object.
	Refused(error) bool
	// RetryAfter is when to try again if somebody was busy, 0 if that is not known.
	RetryAfter(error) time.Duration
	// Of returns an error of many objects as that of one.
	Of(pointers.Key, error) error
}

// TimeFor is how long a batch of so many objects may take at its first try.
func TimeFor(objects int) time.Duration {
	return Patience + time.Duration(objects)*time.Second/batchRate
}

// run is one run of an operation.
type run struct {
	Operation
	alone chan single

	mu      sync.Mutex
	refused int   // objects in a row that a limit has refused
	givenUp error // why the rest is not tried; nil if it is
}

// single is an object that goes by itself.
type single struct {
	key  pointers.Key
	done func()
}

// Run does op for each object. It takes the next object when there is room for it. The error is
// ctx's, if that has ended before the last object was taken.
func Run(ctx context.Context, keys iter.Seq[pointers.Key], op Operation) error {
	if op.size == 0 {
		op.size = BatchSize
	}
	r := &run{Operation: op, alone: make(chan single)}
	var singles sync.WaitGroup
	singles.Go(func() { r.runSingles(ctx) })
	err := r.feed(ctx, keys)
	close(r.alone)
	singles.Wait()
	return err
}

// runSingles does the operation for objects that go by themselves.
func (r *run) runSingles(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for s := range r.alone {
		number := r.Pace.begin(ctx)
		running.Go(func() {
			err := r.hopeless(s.key)
			if err == nil {
				err = r.patiently(ctx, s.key)
				r.Pace.end(ctx, number, err)
			} else {
				r.Pace.skip()
			}
			r.result(s.key, err)
			s.done()
		})
	}
}

// feed gives out the objects, to batches if there are any.
func (r *run) feed(ctx context.Context, keys iter.Seq[pointers.Key]) error {
	if r.Batch == nil {
		return send(ctx, r.alone, keys, func(key pointers.Key) single { return single{key, func() {}} })
	}
	taken, batches := make(chan pointers.Key, 1024), make(chan []pointers.Key)
	var workers sync.WaitGroup
	workers.Go(func() { r.gather(taken, batches) })
	for range batchesAtOnce {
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

// gather makes batches of objects that come soon after each other and have one application.
func (r *run) gather(taken <-chan pointers.Key, batches chan<- []pointers.Key) {
	defer close(batches)
	var batch []pointers.Key
	pause := time.NewTimer(batchPause)
	defer pause.Stop()
	complete := func() {
		if len(batch) > 0 {
			batches <- batch
			batch = nil
		}
	}
	defer complete()
	for {
		select {
		case key, open := <-taken:
			if !open {
				return
			}
			if len(batch) > 0 && batch[0].App != key.App {
				complete()
			}
			if batch = append(batch, key); len(batch) == r.size {
				complete()
			}
			pause.Reset(batchPause)
		case <-pause.C:
			complete()
		}
	}
}

// patiently does the operation for one object. If somebody is busy and says when to try again, it
// does.
func (r *run) patiently(ctx context.Context, key pointers.Key) error {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	for {
		err := r.One(ctx, key)
		if err == nil {
			return nil
		}
		after, deadline := r.Errors.RetryAfter(err), time.Time{}
		if deadline, _ = ctx.Deadline(); after <= 0 || time.Until(deadline) <= after || !job.Sleep(ctx, after) {
			return err
		}
	}
}

// result tells the result for one object. It gives up the rest if a limit refuses one after the
// other.
func (r *run) result(key pointers.Key, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		r.refused = 0
	case r.Errors.Refused(err):
		if r.refused++; r.refused == maxRefusals && r.GivesUp {
			r.givenUp = err
		}
	}
	r.Done(key, err)
}

// giveUp fails the rest with err.
func (r *run) giveUp(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.GivesUp {
		r.givenUp = err
	}
}

// hopeless is the error of an object that is not tried because the rest was given up; else nil.
func (r *run) hopeless(key pointers.Key) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.givenUp == nil {
		return nil
	}
	return r.Errors.Of(key, r.givenUp)
}
