package idspace

import (
	"encoding/binary"
	"iter"
)

// Keyed is the constraint for the entries of an Index: a pointer to a value whose ID never changes.
// The zero value (nil) marks a free slot.
type Keyed interface {
	comparable
	Key() *ID
}

// Index is a hash table keyed by ID, with open addressing and linear probing, meant for a few
// hundred entries. Such tables make up much of a node's memory, and an Index needs half the memory
// of a Go map and touches half as many cache lines per lookup. The zero Index is empty.
//
// Invariants: the load factor is at most 3/4, and there is no free slot between an entry's home
// slot and its actual slot.
type Index[E Keyed] struct {
	slots []E // the length is a power of two
	count int
}

// Len returns the number of entries.
func (x *Index[E]) Len() int { return x.count }

// home returns the slot to which an ID with the given 8-byte prefix hashes. The IDs of neighbors
// share their leading digits, so multiplicative hashing is used to spread them.
func (x *Index[E]) home(prefix []byte) int {
	h := binary.LittleEndian.Uint64(prefix) * 0x9e3779b97f4a7c15
	return int(h>>32) & (len(x.slots) - 1)
}

// slot returns the slot that holds id, or the free slot where id would be inserted.
func (x *Index[E]) slot(id *ID) int {
	var free E
	i := x.home(id[:])
	for x.slots[i] != free && *x.slots[i].Key() != *id {
		i = (i + 1) & (len(x.slots) - 1)
	}
	return i
}

// Find returns the entry for id, or nil if there is none.
func (x *Index[E]) Find(id ID) (e E) {
	if len(x.slots) == 0 {
		return e
	}
	return x.slots[x.slot(&id)]
}

// FindPrefix returns an entry whose ID begins with prefix, or nil if there is none.
func (x *Index[E]) FindPrefix(prefix [8]byte) (e E) {
	if len(x.slots) == 0 {
		return e
	}
	for i := x.home(prefix[:]); x.slots[i] != e; i = (i + 1) & (len(x.slots) - 1) {
		if [8]byte(x.slots[i].Key()[:]) == prefix {
			return x.slots[i]
		}
	}
	return e
}

// Set adds e, or replaces the entry that has the same ID.
func (x *Index[E]) Set(e E) {
	var free E
	if 4*(x.count+1) > 3*len(x.slots) {
		old := x.slots
		x.slots, x.count = make([]E, max(8, 2*len(old))), 0
		for _, o := range old {
			if o != free {
				x.Set(o)
			}
		}
	}
	i := x.slot(e.Key())
	if x.slots[i] == free {
		x.count++
	}
	x.slots[i] = e
}

// Delete removes the entry for id. It shifts later entries of the probe sequence back, so that
// lookups still find them.
func (x *Index[E]) Delete(id ID) {
	var free E
	if len(x.slots) == 0 {
		return
	}
	i := x.slot(&id)
	if x.slots[i] == free {
		return
	}
	x.count--
	mask := len(x.slots) - 1
	for j := (i + 1) & mask; x.slots[j] != free; j = (j + 1) & mask {
		if (j-x.home(x.slots[j].Key()[:]))&mask >= (j-i)&mask {
			x.slots[i] = x.slots[j]
			i = j
		}
	}
	x.slots[i] = free
}

// All returns the entries, in an order that depends only on the changes so far.
func (x *Index[E]) All() iter.Seq[E] {
	return func(yield func(E) bool) {
		var none E
		for _, e := range x.slots {
			if e != none && !yield(e) {
				return
			}
		}
	}
}
