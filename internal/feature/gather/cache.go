package gather

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
)

// A Cache is an LRU cache of computed results. Concurrent callers that want the same key share one
// computation. Errors are not cached.
type Cache[T any] struct {
	group *job.Group

	mu      sync.Mutex
	results lru.Cache[string, *result[T]]
	running map[string]*result[T]
}

type result[T any] struct {
	done     chan struct{} // closed when value and err are set
	value    T
	err      error
	began    time.Time
	deadline time.Time
	waiters  atomic.Int32
}

// computeTimeout is the least time that a computation gets, because later callers may be willing to
// wait longer than the first. Afterwards, it runs only while a caller waits.
const computeTimeout = 10 * time.Second

// NewCache returns an empty cache of up to size results. size must be positive.
func NewCache[T any](size int) *Cache[T] {
	return &Cache[T]{group: job.NewGroup(), results: lru.MustNew[string, *result[T]](size), running: make(map[string]*result[T])}
}

// Stop cancels running computations and waits for them. Later calls of Get start no new ones.
func (r *Cache[T]) Stop() { r.group.Stop() }

// Get returns the result for key and its age. It calls compute if there is no result, or if the
// result is older than maxAge.
func (r *Cache[T]) Get(ctx context.Context, key string, maxAge time.Duration, compute func(context.Context) (T, error)) (value T, age time.Duration, err error) {
	timeout := computeTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = max(timeout, time.Until(deadline))
	}
	res := r.getOrStart(key, maxAge, timeout, compute)
	res.waiters.Add(1)
	defer res.waiters.Add(-1)
	select {
	case <-res.done:
		return res.value, time.Since(res.began), res.err
	case <-ctx.Done():
		return value, 0, ctx.Err()
	case <-r.group.Done():
		return value, 0, context.Canceled
	}
}

// getOrStart returns a finished or running computation no older than maxAge, and starts one if
// necessary. A running one must be due to end within timeout.
func (r *Cache[T]) getOrStart(key string, maxAge, timeout time.Duration, compute func(context.Context) (T, error)) *result[T] {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known, ok := r.results.Get(key); ok && time.Since(known.began) <= maxAge {
		return known
	}
	if pending := r.running[key]; pending != nil && time.Since(pending.began) <= maxAge && time.Until(pending.deadline) <= timeout {
		return pending
	}
	res := &result[T]{done: make(chan struct{}), began: time.Now()}
	res.deadline = res.began.Add(max(computeTimeout, timeout-timeout/8))
	r.running[key] = res
	r.group.Go(func() {
		ctx, cancel := context.WithDeadline(r.group.Context(), res.deadline)
		defer cancel()
		r.group.Go(func() {
			defer cancel()
			for job.Sleep(ctx, computeTimeout) && res.waiters.Load() > 0 {
			}
		})
		res.value, res.err = compute(ctx)
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.running[key] == res {
			delete(r.running, key)
		}
		if known, ok := r.results.Peek(key); res.err == nil && (!ok || known.began.Before(res.began)) {
			r.results.Add(key, res)
		}
		close(res.done)
	})
	return res
}
