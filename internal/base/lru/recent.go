package lru

import (
	"time"
)

// This file provides bounded maps for what the mirror remembers in memory.

// MustNew returns a cache of at most size entries. The size must be positive.
func MustNew[K comparable, V any](size int) Cache[K, V] {
	c, err := New[K, V](size)
	if err != nil {
		panic(err)
	}
	return c
}

// TTLMap is a bounded map whose entries expire. It is safe for concurrent use. Unlike the LRU
// library's expirable cache, it runs no goroutine.
type TTLMap[K comparable, V any] struct {
	ttl     time.Duration
	entries Cache[K, entry[V]]
}

type entry[V any] struct {
	value V
	added time.Time
}

// NewTTLMap returns a map of at most size entries, each of which expires after ttl.
func NewTTLMap[K comparable, V any](size int, ttl time.Duration) *TTLMap[K, V] {
	return &TTLMap[K, V]{ttl, MustNew[K, entry[V]](size)}
}

// Put sets the value of a key and restarts its expiry.
func (m *TTLMap[K, V]) Put(key K, value V) { m.entries.Add(key, entry[V]{value, time.Now()}) }

// Get returns the value of a key that has not expired.
func (m *TTLMap[K, V]) Get(key K) (value V, ok bool) {
	e, ok := m.entries.Get(key)
	if !ok || time.Since(e.added) >= m.ttl {
		return value, false
	}
	return e.value, true
}

// Has reports whether a key is present and has not expired.
func (m *TTLMap[K, V]) Has(key K) bool {
	_, ok := m.Get(key)
	return ok
}

// Remove deletes a key.
func (m *TTLMap[K, V]) Remove(key K) { m.entries.Remove(key) }
