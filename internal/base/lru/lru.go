// Package lru provides bounded caches that are cheap to compile.
//
// The compiler instantiates the methods of a generic type, even those of an interface, in every
// package that can reach it through fields. That would be hundreds of functions in each package
// that uses a node or a mirror. So the operations are fields, which only the creator of a cache
// instantiates, and all caches share one instance of golang-lru.
package lru

import lru "github.com/hashicorp/golang-lru/v2"

// A Cache evicts the least recently used entry when it is full. It is safe for concurrent use.
type Cache[K comparable, V any] = *operations[K, V]

type operations[K comparable, V any] struct {
	Add           func(K, V) (evicted bool)
	PeekOrAdd     func(K, V) (previous V, ok, evicted bool)
	ContainsOrAdd func(K, V) (ok, evicted bool)
	Get           func(K) (V, bool)
	Peek          func(K) (V, bool)
	Contains      func(K) bool
	GetOldest     func() (K, V, bool)
	RemoveOldest  func() (K, V, bool)
	Remove        func(K) (present bool)
	Purge         func()
	Keys          func() []K
	Values        func() []V
	Len           func() int
}

// New returns a cache for size entries. It fails if size is below 1.
func New[K comparable, V any](size int) (Cache[K, V], error) { return NewWithEvict[K, V](size, nil) }

// NewWithEvict is like New, but calls evicted for each entry that leaves the cache.
func NewWithEvict[K comparable, V any](size int, evicted func(K, V)) (Cache[K, V], error) {
	var onEvict func(k, v any)
	if evicted != nil {
		onEvict = func(k, v any) { evicted(unbox[K](k), unbox[V](v)) }
	}
	c, err := lru.NewWithEvict(size, onEvict)
	if err != nil {
		return nil, err
	}
	return &operations[K, V]{
		Add: func(k K, v V) bool { return c.Add(k, v) },
		PeekOrAdd: func(k K, v V) (V, bool, bool) {
			previous, ok, evicted := c.PeekOrAdd(k, v)
			return unbox[V](previous), ok, evicted
		},
		ContainsOrAdd: func(k K, v V) (bool, bool) { return c.ContainsOrAdd(k, v) },
		Get:           func(k K) (V, bool) { return unboxValue[V](c.Get(k)) },
		Peek:          func(k K) (V, bool) { return unboxValue[V](c.Peek(k)) },
		Contains:      func(k K) bool { return c.Contains(k) },
		GetOldest:     func() (K, V, bool) { return unboxEntry[K, V](c.GetOldest()) },
		RemoveOldest:  func() (K, V, bool) { return unboxEntry[K, V](c.RemoveOldest()) },
		Remove:        func(k K) bool { return c.Remove(k) },
		Purge:         c.Purge,
		Keys:          func() []K { return unboxAll[K](c.Keys()) },
		Values:        func() []V { return unboxAll[V](c.Values()) },
		Len:           c.Len,
	}, nil
}

// DeleteFunc removes the entries for which del returns true. It is not atomic.
func DeleteFunc[K comparable, V any](c Cache[K, V], del func(K, V) bool) {
	for _, k := range c.Keys() {
		if v, ok := c.Peek(k); ok && del(k, v) {
			c.Remove(k)
		}
	}
}

// unbox returns the zero value for nil, which is the result of a miss.
func unbox[T any](x any) T {
	t, _ := x.(T)
	return t
}

func unboxValue[V any](v any, ok bool) (V, bool) { return unbox[V](v), ok }

func unboxEntry[K, V any](k, v any, ok bool) (K, V, bool) { return unbox[K](k), unbox[V](v), ok }

func unboxAll[T any](xs []any) []T {
	ts := make([]T, len(xs))
	for i, x := range xs {
		ts[i] = unbox[T](x)
	}
	return ts
}
