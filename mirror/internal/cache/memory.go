package cache

import (
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
)

// memory remembers when something was the case last. It forgets that after a while, and if there is
// too much of it.
type memory[K comparable] struct {
	life time.Duration
	last *lru.Cache[K, time.Time]
}

func newMemory[K comparable](most int, life time.Duration) memory[K] {
	return memory[K]{life, newCache[K, time.Time](most)}
}

// newCache returns a cache of so many values.
func newCache[K comparable, V any](most int) *lru.Cache[K, V] {
	c, err := lru.New[K, V](most)
	if err != nil {
		panic(err) // most is positive
	}
	return c
}

// note notes that it is the case now.
func (m memory[K]) note(k K) { m.last.Add(k, time.Now()) }

// has reports whether it was the case within so long.
func (m memory[K]) has(k K, within time.Duration) bool {
	last, ok := m.last.Get(k)
	return ok && time.Since(last) < min(within, m.life)
}
