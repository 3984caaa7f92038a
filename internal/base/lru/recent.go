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
	Put    func(K, V)        // sets a value and restarts its expiry
	Get    func(K) (V, bool) // misses an entry that has expired
	Has    func(K) bool      // reports whether Get succeeds
	Remove func(K)
}

type entry[V any] struct {
	value V
	added time.Time
}

// NewTTLMap returns a map of at most size entries, each of which expires after ttl.
func NewTTLMap[K comparable, V any](size int, ttl time.Duration) *TTLMap[K, V] {
	entries := MustNew[K, entry[V]](size)
	get := func(key K) (value V, ok bool) {
		e, ok := entries.Get(key)
		if !ok || time.Since(e.added) >= ttl {
			return value, false
		}
		return e.value, true
	}
	return &TTLMap[K, V]{
		Put: func(key K, value V) { entries.Add(key, entry[V]{value, time.Now()}) },
		Get: get,
		Has: func(key K) bool {
			_, ok := get(key)
			return ok
		},
		Remove: func(key K) { entries.Remove(key) },
	}
}
