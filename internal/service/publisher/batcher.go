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
	// singlesAtOnce is how many objects are published by themselves at the same time. That is
	// quicker than a batch, but each costs a signature and messages of its own.
	singlesAtOnce = 32
	// batchWait is how long further ones wait for others that go with them.
	batchWait = 5 * time.Millisecond
)

// Batcher has calls that publish one object each share a batch if many of them come at the same
// time.
type Batcher struct {
	group      *job.Group
	publishAll PublishFunc

	mu      sync.Mutex
	singles int                   // calls that publish their objects by themselves now
	next    map[string]*nextBatch // the calls that wait for others, by application
}

// A PublishFunc publishes objects of one application. It calls each with the result of every
// object, unless it ends early with an error.
type PublishFunc func(ctx context.Context, keys []pointers.Key, each func(pointers.Key, error)) error

// nextBatch is the calls that will share a batch.
type nextBatch struct {
	until  time.Time // the latest of their deadlines
	shared map[pointers.Key]*Shared
}

// Shared is an object that is published together with others.
type Shared struct {
	by    *Batcher
	key   pointers.Key
	calls int           // that wait for it
	done  chan struct{} // closed when the rest is known
	alone bool          // it is to be published by itself after all
	err   error
}

// NewBatcher returns the batcher of a node.
func NewBatcher(publish PublishFunc) *Batcher {
	return &Batcher{group: job.NewGroup(), publishAll: publish, next: make(map[string]*nextBatch)}
}

// Stop aborts pending batches and waits for them. Their callers fall back to publishing singly.
func (g *Batcher) Stop() { g.group.Stop() }

// Share has an object published in one batch with those of other calls. The call waits until the
// deadline. Share returns nil if the caller is to publish the object alone, and to call DoneAlone
// afterwards.
func (g *Batcher) Share(key pointers.Key, deadline time.Time) *Shared {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.singles < singlesAtOnce || g.group.Context().Err() != nil {
		g.singles++
		return nil
	}
	next := g.next[key.App]
	if next == nil {
		next = &nextBatch{shared: make(map[pointers.Key]*Shared)}
		g.next[key.App] = next
		g.group.Go(func() {
			ctx := g.group.Context()
			job.Sleep(ctx, batchWait)
			g.publish(ctx, g.take(key.App))
		})
	}
	if next.until.Before(deadline) {
		next.until = deadline
	}
	if next.shared[key] == nil {
		next.shared[key] = &Shared{by: g, key: key, done: make(chan struct{})}
	}
	next.shared[key].calls++
	return next.shared[key]
}

// drop notes that a call no longer waits. If it was the only one, the object is not published,
// unless its batch is under way.
func (g *Batcher) drop(s *Shared) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s.calls--
	if next := g.next[s.key.App]; s.calls == 0 && next != nil && next.shared[s.key] == s {
		delete(next.shared, s.key)
	}
}

// DoneAlone ends a call that has published its object alone.
func (g *Batcher) DoneAlone() { g.count(-1) }

func (g *Batcher) count(by int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.singles += by
}

// take returns the calls that wait for others. No more can join them.
func (g *Batcher) take(app string) *nextBatch {
	g.mu.Lock()
	defer g.mu.Unlock()
	taken := g.next[app]
	delete(g.next, app)
	return taken
}

// publish publishes the objects of some calls, and tells them the results.
func (g *Batcher) publish(ctx context.Context, calls *nextBatch) {
	var err error
	if len(calls.shared) >= foreach.MinBatch {
		within, cancel := context.WithDeadline(ctx, calls.until)
		defer cancel()
		err = g.publishAll(within, slices.SortedFunc(maps.Keys(calls.shared), pointers.Key.Compare), func(key pointers.Key, err error) {
			calls.shared[key].end(err)
			delete(calls.shared, key)
		})
	}
	for _, s := range calls.shared { // unordered: all get the same
		s.alone = err == nil || ctx.Err() != nil // then the node knows better why it cannot
		s.end(err)
	}
}

func (s *Shared) end(err error) {
	s.err = err
	close(s.done)
}

// Wait returns the result. If alone is set, there is none: the caller is to publish the object by
// itself after all, and to call DoneAlone afterwards.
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
