// Package recent provides bounded maps for what the mirror remembers in memory.
package recent

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/lru"
)

// NewLRU returns a cache of at most size entries. The size must be positive.
func NewLRU[K comparable, V any](size int) lru.Cache[K, V] {
	c, err := lru.New[K, V](size)
	if err != nil {
		panic(err)
	}
	return c
}

// Map is a bounded map whose entries expire. It is safe for concurrent use. Unlike the LRU
// library's expirable cache, it runs no goroutine.
type Map[K comparable, V any] struct {
	ttl     time.Duration
	entries lru.Cache[K, entry[V]]
}

type entry[V any] struct {
	value V
	added time.Time
}

// NewMap returns a map of at most size entries, each of which expires after ttl.
func NewMap[K comparable, V any](size int, ttl time.Duration) *Map[K, V] {
	return &Map[K, V]{ttl, NewLRU[K, entry[V]](size)}
}

// Put sets the value of a key and restarts its expiry.
func (m *Map[K, V]) Put(key K, value V) { m.entries.Add(key, entry[V]{value, time.Now()}) }

// Get returns the value of a key that has not expired.
func (m *Map[K, V]) Get(key K) (value V, ok bool) {
	e, ok := m.entries.Get(key)
	if !ok || time.Since(e.added) >= m.ttl {
		return value, false
	}
	return e.value, true
}

// Has reports whether a key is present and has not expired.
func (m *Map[K, V]) Has(key K) bool {
	_, ok := m.Get(key)
	return ok
}

// Remove deletes a key.
func (m *Map[K, V]) Remove(key K) { m.entries.Remove(key) }
