package gate

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

const (
	// maxCalls is the number of calls in flight to a host above which a call is canceled when its
	// last waiter leaves.
	maxCalls = 256
	// callBytes is about the memory of a call. Each such part of a request's body counts as a call.
	callBytes = 64 << 10
	// callTimeout bounds a request for metadata with all its round trips.
	callTimeout = 2 * time.Minute
)

var errClosed = errors.New("the mirror is shutting down")

// call is a request to an origin. It runs to its end even if no client waits for it any longer, so
// that a slow origin still updates what is stored, unless its host has too many calls.
type call[T any] struct {
	began time.Time
	// abandon notes that the host is silent, cancels the call if the host has too many, and reports
	// whether it has.
	abandon func() bool

	mu       sync.Mutex
	waiters  int
	canceled bool

	done   chan struct{}
	result T
	err    error
}

// start starts a call that holds size bytes of a client's request. The caller is its first waiter.
func start[T any](g *Gate, host string, size int, f func(context.Context) (T, error)) *call[T] {
	ctx, cancel := context.WithTimeout(g.group.Context(), callTimeout)
	c := &call[T]{began: time.Now(), waiters: 1, done: make(chan struct{})}
	c.abandon = func() bool {
		g.silence.Note(host, c.began)
		if g.calls.add(host, 0) <= maxCalls {
			return false
		}
		cancel()
		return true
	}
	weight := 1 + size/callBytes
	g.calls.add(host, weight)
	started := g.group.Go(func() {
		c.result, c.err = f(ctx)
		g.calls.add(host, -weight)
		cancel()
		c.mu.Lock() // so that no waiter notes a silence after its end
		defer c.mu.Unlock()
		g.silence.End(host, c.err)
		if errors.Is(c.err, context.DeadlineExceeded) { // The host accepts no connection.
			g.silence.Note(host, c.began)
		}
		close(c.done)
	})
	if !started {
		g.calls.add(host, -weight)
		cancel()
		c.err = errClosed
		close(c.done)
	}
	return c
}

// joinWindow is the age up to which a call in flight is shared. An older one may be stuck.
const joinWindow = 250 * time.Millisecond

// flights lets identical requests share a call. The zero value is ready to use.
type flights[K comparable, T any] struct {
	mu    sync.Mutex
	calls map[K]*call[T]
}

// join is like start, but joins the call for key if one has just been started.
func (all *flights[K, T]) join(g *Gate, key K, host string, size int, f func(context.Context) (T, error)) *call[T] {
	all.mu.Lock()
	defer all.mu.Unlock()
	if c, ok := all.calls[key]; ok && time.Since(c.began) < joinWindow && c.join() {
		return c
	}
	if all.calls == nil {
		all.calls = map[K]*call[T]{}
	}
	var own *call[T]
	own = start(g, host, size, func(ctx context.Context) (T, error) {
		result, err := f(ctx)
		all.mu.Lock()
		defer all.mu.Unlock()
		if all.calls[key] == own {
			delete(all.calls, key)
		}
		return result, err
	})
	all.calls[key] = own
	return own
}

// join adds a waiter. It returns false if the call has been canceled.
func (c *call[T]) join() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.canceled {
		return false
	}
	c.waiters++
	return true
}

// leave removes a waiter.
func (c *call[T]) leave() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiters--
	if c.waiters == 0 && !c.finished() {
		c.canceled = c.abandon()
	}
}

// staleAfter returns how long a client waits for an origin if something stored can take its place.
func (g *Gate) staleAfter(a Access) time.Duration {
	return g.silence.Wait(a.Host, a.UserAgent, time.Now())
}

// await waits for the call, and then leaves it. If the origin is unavailable or takes longer than
// staleAfter, await calls fallback with the failure, if any, and reports whether that has handled
// the request. Otherwise the call's result applies.
func (c *call[T]) await(ctx context.Context, staleAfter time.Duration, fallback func(failure error) bool) (result T, handled bool, err error) {
	defer c.leave()
	select {
	case <-c.done:
	case <-time.After(staleAfter):
		if !c.finished() && fallback(nil) {
			return result, true, nil
		}
	case <-ctx.Done():
	}
	select {
	case <-c.done:
		return c.result, origin.Unavailable(c.err) && fallback(c.err), c.err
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
