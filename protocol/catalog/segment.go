package catalog

import (
	"iter"
	"math/bits"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// An ID identifies a segment among those of its server, also across restarts.
type ID uint64

// A List is the immutable part of a segment. It is safe for concurrent use.
type List struct {
	ID      ID
	App     string
	Objects *batch.CompactList // whole, except in the slices that a node holds for others
	Roots   []byte             // the result of batch.Roots, for a node's own lists
}

// GUID returns the object at index i.
func (l List) GUID(i int) idspace.ID {
	guid, _ := l.Objects.GUID(i)
	return guid
}

// A Bitmap is a set of indexes into a List: index i is bit 7 - i%8 of byte i/8. Missing bytes are
// zero.
type Bitmap []byte

// Has reports whether i is in the set.
func (b Bitmap) Has(i int) bool { return i/8 < len(b) && b[i/8]&(0x80>>(i%8)) != 0 }

// With adds i to the set, in place if it fits.
func (b Bitmap) With(i int) Bitmap {
	b = append(b, make([]byte, max(i/8+1-len(b), 0))...)
	b[i/8] |= 0x80 >> (i % 8)
	return b
}

// Len returns the number of indexes in the set.
func (b Bitmap) Len() (n int) {
	for _, x := range b {
		n += bits.OnesCount8(x)
	}
	return n
}

// Below reports whether the set can describe a list of n objects.
func (b Bitmap) Below(n int) bool {
	endsInPartialByte := len(b) == n/8+1 && n%8 != 0
	return len(b) <= n/8 || (endsInPartialByte && b[n/8]<<(n%8) == 0)
}

// Contents is an immutable snapshot of a segment.
type Contents struct {
	List
	Removed Bitmap
}

// Len returns the number of objects that have not been removed.
func (c Contents) Len() int { return c.Objects.Len() - c.Removed.Len() }

// All iterates over the objects that have not been removed, with their indexes.
func (c Contents) All() iter.Seq2[int, idspace.ID] {
	return func(yield func(int, idspace.ID) bool) {
		for i := range c.Objects.Len() {
			if !c.Removed.Has(i) && !yield(i, c.GUID(i)) {
				return
			}
		}
	}
}

// A Segment is a List in a Set. State is for the owner of the set.
type Segment[T any] struct {
	List
	State T

	removed Bitmap
	shared  bool // a snapshot refers to removed, so it must be copied before it is modified
	live    int
	slot    int
}

// Len returns the number of objects that have not been removed.
func (s *Segment[T]) Len() int { return s.live }

// Contents returns a snapshot of s.
func (s *Segment[T]) Contents() Contents {
	s.shared = true
	return Contents{s.List, s.removed}
}

func (s *Segment[T]) remove(i int) {
	if s.shared {
		s.removed, s.shared = slices.Clone(s.removed), false
	}
	s.removed = s.removed.With(i)
	s.live--
}
