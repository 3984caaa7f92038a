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
	// callTimeout bounds a request for metadata with all its round trips.
	callTimeout = 2 * time.Minute
)

var errClosed = errors.New("the mirror is shutting down")

// call is a request to an origin. It runs to its end even if no client waits for it any longer, so
// that a slow origin still updates what is stored.
type call[T any] struct {
	done   chan struct{}
	result T
	err    error
}

func start[T any](g *Gate, host string, f func(context.Context) (T, error)) *call[T] {
	c := &call[T]{done: make(chan struct{})}
	if !g.group.Go(func() {
		defer close(c.done)
		ctx, cancel := context.WithTimeout(g.group.Context(), callTimeout)
		defer cancel()
		began := time.Now()
		c.result, c.err = f(ctx)
		if time.Since(began) < grace && (c.err == nil || origin.Status(c.err) != 0) {
			g.slow.Remove(host)
		}
	}) {
		c.err = errClosed
		close(c.done)
	}
	return c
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
