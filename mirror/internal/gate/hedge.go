package gate

import (
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/mirror/internal/origin"
)

const (
	// grace is how long a client waits for an origin if something stored can take its place.
	grace = 3 * time.Second
	// shortGrace replaces grace once an origin has exceeded it. Only one request per retryInterval
	// waits at all.
	shortGrace    = 300 * time.Millisecond
	retryInterval = time.Second
	// slowTTL is how long an origin is considered slow unless it responds in time.
	slowTTL = time.Minute
	// maxSlowCalls limits the calls in flight to a slow origin. Their clients may have left.
	maxSlowCalls = 256
	// callTimeout bounds a request for metadata with all its round trips.
	callTimeout = 2 * time.Minute
)

var (
	errClosed  = errors.New("the mirror is shutting down")
	errBacklog = errors.New("too many requests are waiting for the origin")
)

// call is a request to an origin. It runs to its end even if no client waits for it any longer, so
// that a slow origin still updates what is stored.
type call[T any] struct {
	done   chan struct{}
	result T
	err    error
}

// start starts a call. If it cannot, it returns a failed call and false.
func start[T any](g *Gate, host string, f func(context.Context) (T, error)) (c *call[T], started bool) {
	c = &call[T]{done: make(chan struct{})}
	if g.countCall(host, 1) > maxSlowCalls && g.slow.Has(host) {
		c.err = errBacklog
	} else if g.group.Go(func() {
		defer close(c.done)
		defer g.countCall(host, -1)
		ctx, cancel := context.WithTimeout(g.group.Context(), callTimeout)
		defer cancel()
		began := time.Now()
		c.result, c.err = f(ctx)
		if time.Since(began) < grace && (c.err == nil || origin.Status(c.err) != 0) {
			g.slow.Remove(host)
		}
	}) {
		return c, true
	} else {
		c.err = errClosed
	}
	g.countCall(host, -1)
	close(c.done)
	return c, false
}

// countCall adds n to the number of calls in flight to host, and returns the sum.
func (g *Gate) countCall(host string, n int) int {
	g.callsMu.Lock()
	defer g.callsMu.Unlock()
	if g.calls[host] += n; g.calls[host] == 0 {
		delete(g.calls, host)
	}
	return g.calls[host]
}

// await waits for a call. If the origin is unavailable or slow, it calls fallback, and reports
// whether that has handled the request. Otherwise the result of the call applies.
func await[T any](ctx context.Context, g *Gate, host string, c *call[T], fallback func() bool) (result T, handled bool, err error) {
	wait := grace
	if last, slow := g.slow.Get(host); slow && time.Since(last) < retryInterval {
		wait = 0
	} else if slow {
		wait = shortGrace
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-c.done:
	case <-timer.C:
		if wait > 0 {
			g.slow.Put(host, time.Now())
		}
		if !c.finished() && fallback() {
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
