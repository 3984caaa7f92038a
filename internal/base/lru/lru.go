// Package lru hides the types of golang-lru behind an interface, and instantiates them only once.
//
// The compiler instantiates the methods of a generic type in every package that can reach it, even
// through unexported fields. With the concrete types, that is thousands of functions in each
// package that uses a node or a mirror.
package lru

import lru "github.com/hashicorp/golang-lru/v2"

// A Cache evicts the least recently used entry when it is full. It is safe for concurrent use.
type Cache[K comparable, V any] interface {
	Add(K, V) (evicted bool)
	PeekOrAdd(K, V) (previous V, ok, evicted bool)
	ContainsOrAdd(K, V) (ok, evicted bool)
	Get(K) (V, bool)
	Peek(K) (V, bool)
	Contains(K) bool
	GetOldest() (K, V, bool)
	RemoveOldest() (K, V, bool)
	Remove(K) (present bool)
	Purge()
	Keys() []K
	Values() []V
	Len() int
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
	return boxed[K, V]{c}, nil
}

// DeleteFunc removes the entries for which del returns true. It is not atomic.
func DeleteFunc[K comparable, V any](c Cache[K, V], del func(K, V) bool) {
	for _, k := range c.Keys() {
		if v, ok := c.Peek(k); ok && del(k, v) {
			c.Remove(k)
		}
	}
}
