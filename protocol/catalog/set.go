package catalog

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// MaxSegments is the maximum number of segments in a Set.
const MaxSegments = 1 << slotBits

// A Set is an indexed set of segments. The zero value is empty. It is not safe for concurrent use.
//
// Adding or deleting a segment takes about half a microsecond per object.
type Set[T any] struct {
	slots []*Segment[T] // nil for a free slot
	free  []int         // the free slots
	byID  map[ID]*Segment[T]
	index index
	live  int
}

// Len returns the number of objects. One that is in several segments counts for each.
func (s *Set[T]) Len() int { return s.live }

// NumSegments returns the number of segments.
func (s *Set[T]) NumSegments() int { return len(s.byID) }

// Get returns the segment with the given ID, or nil.
func (s *Set[T]) Get(id ID) *Segment[T] { return s.byID[id] }

// Segments iterates over the segments in a deterministic order.
func (s *Set[T]) Segments() iter.Seq[*Segment[T]] {
	return func(yield func(*Segment[T]) bool) {
		for _, seg := range s.slots {
			if seg != nil && !yield(seg) {
				return
			}
		}
	}
}

// Add adds a segment. Its ID must be new, and the set must have fewer than MaxSegments.
func (s *Set[T]) Add(c Contents) *Segment[T] {
	seg := s.register(c)
	for _, e := range sortEntries(seg.appendEntries(nil)) { // in order, for the sake of the CPU cache
		s.index.insert(s.position(e), e)
	}
	return seg
}

// Load adds segments to an empty set, several times faster than Add.
func (s *Set[T]) Load(all []Contents) {
	total := 0
	for _, c := range all {
		total += c.Objects.Len()
	}
	entries := make([]entry, 0, total)
	for _, c := range all {
		entries = s.register(c).appendEntries(entries)
	}
	entries = sortEntries(entries)
	for start, end := 0, 0; start < len(entries); start = end {
		for end < len(entries) && entries[end].head() == entries[start].head() {
			end++
		}
		if end-start > 1 {
			slices.SortFunc(entries[start:end], s.compare)
		}
	}
	s.index.load(entries)
}

func (s *Set[T]) register(c Contents) *Segment[T] {
	seg := &Segment[T]{List: c.List, slot: len(s.slots)}
	if last := len(s.free) - 1; last >= 0 {
		seg.slot, s.free = s.free[last], s.free[:last]
	} else {
		s.slots = append(s.slots, nil)
	}
	if s.byID == nil {
		s.byID = make(map[ID]*Segment[T])
	}
	s.slots[seg.slot], s.byID[c.ID] = seg, seg
	s.SetRemoved(seg, c.Removed)
	return seg
}

func (s *Segment[T]) appendEntries(entries []entry) []entry {
	entries = slices.Grow(entries, s.Objects.Len())
	for i := range s.Objects.Len() {
		if guid, ok := s.Objects.GUID(i); ok {
			entries = append(entries, newEntry(guid, s.slot, i))
		}
	}
	return entries
}

// Delete removes a segment from the set.
func (s *Set[T]) Delete(seg *Segment[T]) {
	for _, e := range sortEntries(seg.appendEntries(nil)) {
		s.index.delete(s.position(e))
	}
	s.unregister(seg)
}

func (s *Set[T]) unregister(seg *Segment[T]) {
	s.live -= seg.live
	s.slots[seg.slot] = nil
	s.free = append(s.free, seg.slot)
	delete(s.byID, seg.ID)
}

// SetRemoved replaces the set of removed objects of seg. It does not modify removed.
func (s *Set[T]) SetRemoved(seg *Segment[T], removed Bitmap) {
	live := seg.Objects.NumObjects() - removed.Len()
	s.live += live - seg.live
	seg.removed, seg.shared, seg.live = removed, true, live
}

// Remove removes the object at index i from seg, which must have it.
func (s *Set[T]) Remove(seg *Segment[T], i int) {
	seg.remove(i)
	s.live--
}

// A Match is an object of a segment.
type Match[T any] struct {
	*Segment[T]
	Index int
}

// Find returns the segments that have an object.
func (s *Set[T]) Find(guid idspace.ID, app string) (found []Match[T]) {
	if s.live == 0 {
		return nil
	}
	for e := range s.index.from(s.keyPosition(guid, app)) {
		if s.compareKey(e, guid, app) != 0 {
			break
		}
		if seg := s.slots[e.slot()]; !seg.removed.Has(e.index()) {
			found = append(found, Match[T]{seg, e.index()})
		}
	}
	return found
}

// From iterates over the objects in the order of GUID and application, starting at the given key.
// An object is repeated for each segment that has it. The set must not be modified meanwhile.
func (s *Set[T]) From(guid idspace.ID, app string) iter.Seq2[idspace.ID, string] {
	return func(yield func(idspace.ID, string) bool) {
		for e := range s.index.from(s.keyPosition(guid, app)) {
			if seg := s.slots[e.slot()]; !seg.removed.Has(e.index()) && !yield(seg.GUID(e.index()), seg.App) {
				return
			}
		}
	}
}

// position returns the place of e in the index.
func (s *Set[T]) position(e entry) position {
	return s.index.search(func(o entry) bool {
		if o.head() != e.head() {
			return o < e
		}
		return o != e && s.compare(o, e) < 0
	})
}

// keyPosition returns the place of the first entry that is not below a key.
func (s *Set[T]) keyPosition(guid idspace.ID, app string) position {
	head := headOf(guid)
	return s.index.search(func(o entry) bool {
		if o.head() != head {
			return o.head() < head
		}
		return s.compareKey(o, guid, app) < 0
	})
}

// compare orders entries by GUID, application and slot.
func (s *Set[T]) compare(a, b entry) int {
	seg := s.slots[b.slot()]
	return cmp.Or(s.compareKey(a, seg.GUID(b.index()), seg.App), cmp.Compare(a, b))
}

func (s *Set[T]) compareKey(e entry, guid idspace.ID, app string) int {
	if c := cmp.Compare(e.head(), headOf(guid)); c != 0 {
		return c
	}
	seg := s.slots[e.slot()]
	return cmp.Or(idspace.Compare(seg.GUID(e.index()), guid), strings.Compare(seg.App, app))
}

// Check verifies the invariants listed in the package documentation.
func (s *Set[T]) Check() error {
	live, listed := 0, 0
	for seg := range s.Segments() {
		if s.byID[seg.ID] != seg || seg.live != seg.Objects.NumObjects()-seg.removed.Len() {
			return fmt.Errorf("catalog: segment %x is misplaced or miscounted", seg.ID)
		}
		live, listed = live+seg.live, listed+seg.Objects.NumObjects()
	}
	indexed, last := 0, entry(0)
	for i, page := range s.index.pages {
		for _, e := range page {
			misplaced := s.index.firsts[i] != page[0] || s.slots[e.slot()] == nil
			if misplaced || (indexed > 0 && s.compare(last, e) >= 0) {
				return fmt.Errorf("catalog: index entry %x is out of order", e)
			}
			indexed, last = indexed+1, e
		}
	}
	if live != s.live || listed != indexed {
		return fmt.Errorf("catalog: %d of %d objects are live, but the counter says %d and the index has %d", live, listed, s.live, indexed)
	}
	return nil
}

// DeleteFunc removes the segments that satisfy del, and returns them. It takes one pass over the
// index, and so is much faster than Delete for many segments.
func (s *Set[T]) DeleteFunc(del func(*Segment[T]) bool) (deleted []*Segment[T]) {
	for seg := range s.Segments() {
		if del(seg) {
			s.unregister(seg)
			deleted = append(deleted, seg)
		}
	}
	var kept []entry
	for e := range s.index.from(position{}) {
		if s.slots[e.slot()] != nil {
			kept = append(kept, e)
		}
	}
	s.index = index{}
	s.index.load(kept)
	return deleted
}
