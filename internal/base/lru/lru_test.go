package lru

import (
	"encoding/binary"
	"io"
	"slices"
	"testing"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
)

func TestCacheHoldsNilInterfaces(t *testing.T) {
	var evicted []error
	c, err := NewWithEvict(2, func(_ int, err error) { evicted = append(evicted, err) })
	if err != nil {
		t.Fatal(err)
	}
	c.Add(1, nil)
	c.Add(2, io.EOF)
	if v, ok := c.Peek(1); v != nil || !ok {
		t.Errorf("Peek = %v, %v", v, ok)
	}
	c.Add(3, nil)
	if !slices.Equal(c.Keys(), []int{2, 3}) || !slices.Equal(c.Values(), []error{io.EOF, nil}) || !slices.Equal(evicted, []error{nil}) {
		t.Errorf("keys %v, values %v, evicted %v", c.Keys(), c.Values(), evicted)
	}
	c.Purge()
	if k, v, ok := c.RemoveOldest(); k != 0 || v != nil || ok {
		t.Errorf("RemoveOldest of an empty cache = %v, %v, %v", k, v, ok)
	}
}

// BenchmarkCache compares a Cache with a typed instance of golang-lru. The keys are like node IDs.
func BenchmarkCache(b *testing.B) {
	const size = 4096
	key := func(i int) (id [20]byte) {
		binary.LittleEndian.PutUint32(id[:], uint32(i))
		return id
	}
	boxed, _ := New[[20]byte, time.Time](size)
	typed, _ := lru.New[[20]byte, time.Time](size)
	now := time.Now()
	for name, c := range map[string]Cache[[20]byte, time.Time]{"boxed": boxed, "typed": {Add: typed.Add, Get: typed.Get}} {
		for i := range size {
			c.Add(key(i), now)
		}
		b.Run("get/"+name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				c.Get(key(i % size))
			}
		})
		b.Run("update/"+name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				c.Add(key(i%size), now)
			}
		})
		b.Run("evict/"+name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				c.Add(key(i), now)
			}
		})
	}
}
