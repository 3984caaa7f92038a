package gate

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

const (
	// grace is how long a client waits for an origin if something stored can take its place.
	grace = 3 * time.Second
	// maxCalls is the number of calls in flight to a host above which those that have been
	// answered from the store are canceled.
	maxCalls = 256
	// callTimeout bounds a request for metadata with all its round trips.
	callTimeout = 2 * time.Minute
)

var errClosed = errors.New("the mirror is shutting down")

// call is a request to an origin. It runs to its end even if no client waits for it any longer, so
// that a slow origin still updates what is stored.
type call[T any] struct {
	began time.Time
	// abandon cancels the call if its host has too many.
	abandon func()

	done   chan struct{}
	result T
	err    error
}

// start starts a call.
func start[T any](g *Gate, host string, f func(context.Context) (T, error)) *call[T] {
	ctx, cancel := context.WithTimeout(g.group.Context(), callTimeout)
	c := &call[T]{began: time.Now(), done: make(chan struct{})}
	c.abandon = func() {
		if g.calls.add(host, 0) > maxCalls {
			cancel()
		}
	}
	started := g.group.Go(func() {
		defer close(c.done)
		defer cancel()
		g.calls.add(host, 1)
		defer g.calls.add(host, -1)
		c.result, c.err = f(ctx)
	})
	if !started {
		cancel()
		c.err = errClosed
		close(c.done)
	}
	return c
}

// await waits for the call. If the origin is unavailable or takes longer than staleAfter, await
// calls fallback, and reports whether that has handled the request. Otherwise the call's result
// applies.
func (c *call[T]) await(ctx context.Context, staleAfter time.Duration, fallback func() bool) (result T, handled bool, err error) {
	select {
	case <-c.done:
	case <-time.After(staleAfter):
		if !c.finished() && fallback() {
			c.abandon()
			return result, true, nil
		}
	case <-ctx.Done():
	}
	select {
	case <-c.done:
		return c.result, origin.Unavailable(c.err) && fallback(), c.err
	case <-ctx.Done():
		return result, false, ctx.Err()
	}
}

func (c *call[T]) finished() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// counter counts what is in progress, by key. The zero value is ready to use.
type counter[K comparable] struct {
	mu     sync.Mutex
	counts map[K]int
}

// add adds n to the count of key, and returns the sum.
func (c *counter[K]) add(key K, n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[K]int{}
	}
	c.counts[key] += n
	if c.counts[key] == 0 {
		delete(c.counts, key)
	}
	return c.counts[key]
}
