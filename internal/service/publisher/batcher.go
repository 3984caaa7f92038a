package publisher

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/publisher/foreach"
)

const (
	// maxSingles is the number of concurrent calls that publish individually. An individual publish
	// has lower latency than a batch, but costs a signature and messages of its own.
	maxSingles = 32
	// batchDelay is how long further calls wait for others to share a batch with.
	batchDelay = 5 * time.Millisecond
)

// A Batcher coalesces concurrent single-object publishes into batches once more than maxSingles are
// in flight. It is safe for concurrent use.
type Batcher struct {
	group      *job.Group
	publishAll PublishFunc

	mu      sync.Mutex
	singles int                      // calls that are currently publishing individually
	next    map[string]*pendingBatch // the batch being collected, per application
}

// A PublishFunc publishes objects of one application. It calls each with the result of every
// object, unless it ends early with an error.
type PublishFunc func(ctx context.Context, keys []pointers.Key, each func(pointers.Key, error)) error

// A pendingBatch collects the calls that will share a batch.
type pendingBatch struct {
	until  time.Time // latest deadline among the calls
	shared map[pointers.Key]*Shared
}

// A Shared is an object that has been added to a batch.
type Shared struct {
	by    *Batcher
	key   pointers.Key
	calls int           // number of calls waiting for the result
	done  chan struct{} // closed when alone and err are set
	alone bool          // the callers must fall back to publishing individually
	err   error
}

// NewBatcher returns a Batcher that sends its batches with publish.
func NewBatcher(publish PublishFunc) *Batcher {
	return &Batcher{group: job.NewGroup(), publishAll: publish, next: make(map[string]*pendingBatch)}
}

// Stop aborts pending batches and waits for them. Their callers fall back to publishing singly.
func (b *Batcher) Stop() { b.group.Stop() }

// Share adds an object to the next batch, for a caller that waits until deadline. It returns nil if
// the load is low or the Batcher has stopped. The caller must then publish the object individually
// and call DoneAlone.
func (b *Batcher) Share(key pointers.Key, deadline time.Time) *Shared {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.singles < maxSingles || b.group.Context().Err() != nil {
		b.singles++
		return nil
	}
	next := b.next[key.App]
	if next == nil {
		next = &pendingBatch{shared: make(map[pointers.Key]*Shared)}
		b.next[key.App] = next
		b.group.Go(func() {
			ctx := b.group.Context()
			job.Sleep(ctx, batchDelay)
			b.publish(ctx, b.take(key.App))
		})
	}
	if next.until.Before(deadline) {
		next.until = deadline
	}
	if next.shared[key] == nil {
		next.shared[key] = &Shared{by: b, key: key, done: make(chan struct{})}
	}
	next.shared[key].calls++
	return next.shared[key]
}

// drop records that a caller has stopped waiting for s. If no caller is left and the batch has not
// been sent, the object is removed from the batch.
func (b *Batcher) drop(s *Shared) {
	b.mu.Lock()
	defer b.mu.Unlock()
	s.calls--
	if next := b.next[s.key.App]; s.calls == 0 && next != nil && next.shared[s.key] == s {
		delete(next.shared, s.key)
	}
}

// DoneAlone reports that an individual publish has finished.
func (b *Batcher) DoneAlone() { b.count(-1) }

func (b *Batcher) count(by int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.singles += by
}

// take removes and returns the pending batch of app, so that no more calls can join it.
func (b *Batcher) take(app string) *pendingBatch {
	b.mu.Lock()
	defer b.mu.Unlock()
	taken := b.next[app]
	delete(b.next, app)
	return taken
}

// publish sends a batch and delivers the results to the waiting calls. If the batch is too small,
// the calls fall back to publishing individually.
func (b *Batcher) publish(ctx context.Context, calls *pendingBatch) {
	var err error
	if len(calls.shared) >= foreach.MinBatch {
		within, cancel := context.WithDeadline(ctx, calls.until)
		defer cancel()
		err = b.publishAll(within, slices.SortedFunc(maps.Keys(calls.shared), pointers.Key.Compare), func(key pointers.Key, err error) {
			calls.shared[key].end(err)
			delete(calls.shared, key)
		})
	}
	for _, s := range calls.shared { // unordered: all remaining objects get the same result
		// After Stop, an individual publish yields the more precise error.
		s.alone = err == nil || ctx.Err() != nil
		s.end(err)
	}
}

func (s *Shared) end(err error) {
	s.err = err
	close(s.done)
}

// Wait waits for the object's result. If alone is true there is no result: the caller must publish
// the object individually and call DoneAlone.
func (s *Shared) Wait(ctx context.Context) (alone bool, err error) {
	select {
	case <-s.done:
		alone, err = s.alone, s.err
	case <-s.by.group.Done():
		alone = true
	case <-ctx.Done():
		s.by.drop(s)
		err = ctx.Err()
	}
	if alone {
		s.by.count(1)
		return true, nil
	}
	return false, err
}
