package hosted

import (
	"iter"
	"slices"
	"sort"
	"sync"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// maxLeaf keeps a leaf short enough for insertion in place.
const maxLeaf = 1024

// A Set holds objects in ascending order, each with a value. It takes about a tenth more memory
// than those; a map would take up to twice as much. The zero value is empty.
//
// Reads are safe at any time, and wait for at most one leaf. Changes must not overlap each other.
type Set[V any] struct {
	mu     sync.RWMutex
	leaves []leaf[V] // in ascending order; none is empty
	size   int
}

type leaf[V any] struct {
	from    idspace.ID // the lower bound of its entries; ignored in the first leaf
	entries []entry[V]
}

type entry[V any] struct {
	value V // first, because an empty last field would be padded
	id    idspace.ID
}

// find returns the leaf and the index at which id is or belongs.
func (s *Set[V]) find(id idspace.ID) (l, i int, found bool) {
	if len(s.leaves) == 0 {
		return 0, 0, false
	}
	l = sort.Search(len(s.leaves)-1, func(l int) bool { return idspace.Compare(s.leaves[l+1].from, id) > 0 })
	entries := s.leaves[l].entries
	i = sort.Search(len(entries), func(i int) bool { return idspace.Compare(entries[i].id, id) >= 0 })
	return l, i, i < len(entries) && entries[i].id == id
}

// Len returns the number of objects.
func (s *Set[V]) Len() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.size
}

// Get returns the value of an object, and whether the set has it.
func (s *Set[V]) Get(id idspace.ID) (value V, found bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	l, i, found := s.find(id)
	if found {
		value = s.leaves[l].entries[i].value
	}
	return value, found
}

// Put adds an object, or replaces its value.
func (s *Set[V]) Put(id idspace.ID, value V) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l, i, found := s.find(id)
	if found {
		s.leaves[l].entries[i].value = value
		return
	}
	if len(s.leaves) == 0 {
		s.leaves = make([]leaf[V], 1)
	}
	entries := s.leaves[l].entries
	if len(entries) == cap(entries) {
		entries = resized(entries)
	}
	entries = slices.Insert(entries, i, entry[V]{value, id})
	if len(entries) > maxLeaf {
		upper := resized(entries[maxLeaf/2:])
		s.leaves = slices.Insert(s.leaves, l+1, leaf[V]{upper[0].id, upper})
		entries = resized(entries[:maxLeaf/2])
	}
	s.leaves[l].entries = entries
	s.size++
}

// resized returns a copy of entries with a little spare capacity. Growth by append would leave up
// to half of the memory unused.
func resized[V any](entries []entry[V]) []entry[V] {
	return append(slices.Grow([]entry[V](nil), len(entries)+len(entries)/16+1), entries...)
}

// Delete removes an object, if the set has it.
func (s *Set[V]) Delete(id idspace.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l, i, found := s.find(id)
	if !found {
		return
	}
	s.size--
	switch entries := slices.Delete(s.leaves[l].entries, i, i+1); {
	case len(entries) == 0:
		s.leaves = slices.Delete(s.leaves, l, l+1)
	case len(entries) < cap(entries)*3/4:
		s.leaves[l].entries = resized(entries)
	default:
		s.leaves[l].entries = entries
	}
}

// Update replaces each value by the result of f.
func (s *Set[V]) Update(f func(V) V) {
	for _, l := range s.leaves {
		s.mu.Lock()
		for i := range l.entries {
			l.entries[i].value = f(l.entries[i].value)
		}
		s.mu.Unlock()
	}
}

// All iterates over the objects in ascending order. The set may change meanwhile.
func (s *Set[V]) All() iter.Seq2[idspace.ID, V] { return s.From(idspace.ID{}) }

// From is like All, but omits the objects below first.
func (s *Set[V]) From(first idspace.ID) iter.Seq2[idspace.ID, V] {
	return func(yield func(idspace.ID, V) bool) {
		var entries []entry[V]
		for from, more := first, true; more; {
			entries, from, more = s.appendLeaf(entries[:0], from)
			for _, e := range entries {
				if !yield(e.id, e.value) {
					return
				}
			}
		}
	}
}

// appendLeaf appends the rest of from's leaf to buf, and returns where the next leaf begins.
func (s *Set[V]) appendLeaf(buf []entry[V], from idspace.ID) (_ []entry[V], next idspace.ID, more bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if len(s.leaves) == 0 {
		return buf, next, false
	}
	l, i, _ := s.find(from)
	if l+1 < len(s.leaves) {
		next, more = s.leaves[l+1].from, true
	}
	return append(buf, s.leaves[l].entries[i:]...), next, more
}
