package fanout

import (
	"context"
	"sync"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// Cache remembers results for a while. Callers that want the same at the same time share one.
type Cache[T any] struct {
	group *job.Group

	mu      sync.Mutex
	results *lru.Cache[string, *result[T]]
	making  map[string]*result[T]
}

type result[T any] struct {
	done  chan struct{} // closed when the rest is known
	value T
	err   error
	began time.Time
}

// makingTime is how long making a result may take. It does not depend on the first caller, because
// others may have more time.
const makingTime = 10 * time.Second

// NewCache returns an empty Cache, which remembers up to size results. size must be positive.
func NewCache[T any](size int) *Cache[T] {
	results, err := lru.New[string, *result[T]](size)
	if err != nil {
		panic(err)
	}
	return &Cache[T]{group: job.NewGroup(), results: results, making: make(map[string]*result[T])}
}

// Stop cancels running computations and waits for them. Later calls of Get start no new ones.
func (r *Cache[T]) Stop() { r.group.Stop() }

// Get returns the result for a key, and how old it is. If it is older than maxAge, or there is
// none, it is made.
func (r *Cache[T]) Get(ctx context.Context, key string, maxAge time.Duration, how func(context.Context) (T, error)) (value T, age time.Duration, err error) {
	of := r.begin(key, maxAge, how)
	select {
	case <-of.done:
		return of.value, time.Since(of.began), of.err
	case <-ctx.Done():
		return value, 0, ctx.Err()
	case <-r.group.Done():
		return value, 0, context.Canceled
	}
}

// begin returns a result that is recent enough, or one that is being made.
func (r *Cache[T]) begin(key string, maxAge time.Duration, how func(context.Context) (T, error)) *result[T] {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known, ok := r.results.Get(key); ok && time.Since(known.began) <= maxAge {
		return known
	}
	if under := r.making[key]; under != nil && time.Since(under.began) <= maxAge {
		return under
	}
	of := &result[T]{done: make(chan struct{}), began: time.Now()}
	r.making[key] = of
	r.group.Go(func() {
		ctx, cancel := context.WithTimeout(r.group.Context(), makingTime)
		defer cancel()
		of.value, of.err = how(ctx)
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.making[key] == of {
			delete(r.making, key)
		}
		if known, ok := r.results.Peek(key); of.err == nil && (!ok || known.began.Before(of.began)) {
			r.results.Add(key, of)
		}
		close(of.done)
	})
	return of
}

// Find returns the result for a key; done is false if it is still being made. It is not ok if
// nobody has asked for it.
func (r *Cache[T]) Find(key string) (value T, done, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if known, ok := r.results.Peek(key); ok {
		return known.value, true, true
	}
	return value, false, r.making[key] != nil
}
