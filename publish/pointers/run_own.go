package pointers

import (
	"math"
	"slices"
	"sort"

	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// This file maintains this node's own runs. An object is also in Served's tree,
// or in two runs, only while it moves: it leaves its old place once the new one has been placed.

// A Segment is one of this node's own runs: its list, and the objects that have been removed.
type Segment = catalog.Segment[SegmentState]

// SegmentState is the state of a Segment. Package publish maintains it.
type SegmentState struct {
	Run      *Run      // nil until the segment is signed
	Sequence Sequence  // of its objects
	RenewAt  mono.Time // when the header must be signed again
	Placed   bool      // a quorum of roots has stored it, possibly before a restart
	// Restoring is set from a restart until the segment is placed again.
	Restoring bool
	// Outranked is set if holders may have records of its objects with higher sequences that are
	// no longer valid. The next header then needs a new sequence.
	Outranked bool
	Dropped   bool // the run has ended without a withdrawal
	// Revived is the objects that a call in flight has put back into a placed run.
	Revived catalog.Bitmap

	groups []digitGroup
	pins   int // see Served.Pin
}

// Ended reports whether the offers of the run should end.
func (s *SegmentState) Ended() bool { return s.Dropped && s.pins == 0 }

// IsPlaced reports whether the object at index i has been placed.
func (s *SegmentState) IsPlaced(i int) bool { return s.Placed && !s.Revived.Has(i) }

// A digitGroup is the objects of a segment whose GUIDs have the same first digit. Under each salt,
// so do their keys.
type digitGroup struct {
	example idspace.ID
	objects int
}

// RunStatus says which objects of a node's runs are not placed, and why. The numbers are estimates,
// but are zero only if all objects are placed.
type RunStatus struct {
	Restoring int       // objects from before a restart that have not been placed since
	Unplaced  int       // objects without a quorum of roots, other than those of calls in flight
	Refusals  []Refusal // the nodes that lack capacity, also for objects that have a quorum
}

// WithRuns makes the own runs of a store part of the set.
func (s *Served) WithRuns(store *Store) *Served {
	s.runs, s.segments = &store.RunTable, &store.RunTable.own
	return s
}

// Segments returns the served runs.
func (s *Served) Segments() []*Segment { return slices.Collect(s.segments.Segments()) }

// Segment returns the served run with the given ID, or nil.
func (s *Served) Segment(id catalog.ID) *Segment { return s.segments.Get(id) }

// LoadSegments adds the runs from before a restart to a set without runs, regardless of the limit.
func (s *Served) LoadSegments(all []catalog.Contents) {
	s.segments.Load(all)
	for seg := range s.segments.Segments() {
		seg.State = SegmentState{Placed: true, Restoring: true, groups: s.digitGroups(seg)}
	}
	s.exceeded = s.Len() > s.limit
}

// AddSegment adds a run without a header. It returns nil if the set would exceed its limit.
func (s *Served) AddSegment(c catalog.Contents) *Segment {
	if s.segments.NumSegments() == catalog.MaxSegments {
		return nil
	}
	if c.Len() > s.Remaining() {
		fresh := 0
		for _, guid := range c.All() {
			if !s.Has(Key{guid, c.App}) {
				fresh++
			}
		}
		if fresh > s.Remaining() {
			return nil
		}
	}
	for s.segments.Get(c.ID) != nil {
		c.ID++
	}
	seg := s.segments.Add(c)
	seg.State.groups = s.digitGroups(seg)
	return seg
}

func (s *Served) digitGroups(seg *Segment) (groups []digitGroup) {
	digit := func(i int) idspace.Digit { return s.runs.space.Digit(seg.GUID(i), 0) }
	for start, n := 0, seg.Objects.Len(); start < n; {
		end := sort.Search(n, func(i int) bool { return digit(i) > digit(start) })
		groups = append(groups, digitGroup{seg.GUID(start), end - start})
		start = end
	}
	return groups
}

// Span returns a range that has all keys of a segment under a salt.
func (t *RunTable) Span(seg *Segment, salt, roots int) (keys keyrange.Range) {
	for _, g := range seg.State.groups {
		keys = keys.Union(keyrange.Prefix(*t.space, t.space.Salted(g.example, salt, roots), 1))
	}
	return keys
}

// Unplaced estimates how many objects of seg fewer than acks roots hold. It hashes none of them.
// The result is zero only if there is no such object.
func (t *RunTable) Unplaced(seg *Segment, acks int) int {
	r := seg.State.Run
	if r == nil {
		return seg.Len()
	}
	expected := 0.0
	for _, g := range seg.State.groups {
		odds := [wire.MaxRoots + 1]float64{1} // that exactly i roots hold an object of g
		for salt, at := range r.Progress {
			keys := keyrange.Prefix(*t.space, t.space.Salted(g.example, salt, len(r.Progress)), 1)
			miss := at.Missing.Intersect(keys).Fraction() / keys.Fraction()
			for i := salt; i >= 0; i-- {
				odds[i+1] += odds[i] * (1 - miss)
				odds[i] *= miss
			}
		}
		for _, p := range odds[:acks] {
			expected += p * float64(g.objects)
		}
	}
	return min(int(math.Ceil(expected*float64(seg.Len())/float64(seg.Objects.Len()))), seg.Len())
}

// Absorb moves the objects of twin into seg, which has the same list.
func (s *Served) Absorb(seg, twin *Segment) {
	var removed catalog.Bitmap
	a, b := seg.Contents().Removed, twin.Contents().Removed
	for i := range min(len(a), len(b)) {
		removed = append(removed, a[i]&b[i])
	}
	for i := range 8 * len(a) {
		if a.Has(i) && !b.Has(i) && !twin.State.Placed {
			seg.State.Revived = seg.State.Revived.With(i)
		}
	}
	s.segments.SetRemoved(seg, removed)
	seg.State.Placed = seg.State.Placed || twin.State.Placed
	s.DropSegment(twin)
}

// MarkSegmentPlaced records that the roots have stored seg, and removes its objects from the places
// with lower sequences. It returns those that were in the tree.
func (s *Served) MarkSegmentPlaced(seg *Segment) (moved []Key) {
	seg.State.Placed, seg.State.Revived = true, nil
	for _, guid := range seg.Contents().All() {
		key := Key{guid, seg.App}
		s.removeFromRuns(key, seg.State.Sequence)
		if o := s.Find(key); o != nil && seg.State.Sequence.Above(o.Sequence()) {
			s.removeFromTree(key)
			moved = append(moved, key)
		}
	}
	return moved
}

// DropSegment ends a run.
func (s *Served) DropSegment(seg *Segment) {
	s.segments.Delete(seg)
	seg.State.Dropped = true
	s.segmentChanged(seg)
}

// ReleaseSegments stops serving the runs of all applications that are not kept, and returns them.
// The caller must withdraw them.
func (s *Served) ReleaseSegments(keep func(app string) bool) []*Segment {
	return s.segments.DeleteFunc(func(seg *Segment) bool { return !keep(seg.App) })
}

// MarkPlaced records that enough roots have acknowledged the pointer of o, which therefore no
// longer needs to be in an older run.
func (s *Served) MarkPlaced(o *Object) {
	o.Placed = true
	if o.batch != nil {
		s.removeFromRuns(o.Key(), o.Sequence())
	}
}

// removeFromRuns removes key from the runs whose sequences are below the given one.
func (s *Served) removeFromRuns(key Key, below Sequence) {
	for _, m := range s.SegmentsOf(key) {
		if below.Above(m.State.Sequence) {
			s.RemoveFromSegment(m.Segment, m.Index)
		}
	}
}

// RemoveFromSegment removes the object at index i from seg, which must have it.
func (s *Served) RemoveFromSegment(seg *Segment, i int) {
	s.segments.Remove(seg, i)
	s.segmentChanged(seg)
	if seg.Len() == 0 {
		s.DropSegment(seg)
	}
}

func (s *Served) segmentChanged(seg *Segment) {
	if r := seg.State.Run; r != nil && r.Own == seg {
		s.runs.version++
		s.runs.Invalidate(r)
	}
}

// Pin keeps seg offered until Unpin, even without objects. Holders confirm a removal, but not the
// end of an offer.
func (s *Served) Pin(seg *Segment) { seg.State.pins++ }

// Unpin reverses Pin.
func (s *Served) Unpin(seg *Segment) {
	seg.State.pins--
	if seg.State.Ended() {
		s.segmentChanged(seg)
	}
}

// Removable reports whether key is in nothing but one placed run, which needs no tombstones.
func (s *Served) Removable(key Key) bool {
	in := s.SegmentsOf(key)
	return len(in) == 1 && in[0].State.IsPlaced(in[0].Index) && !NeedsTombstones(in[0].Segment) && s.Find(key) == nil
}

// NeedsTombstones reports whether a removal from seg is not enough to withdraw an object.
func NeedsTombstones(seg *Segment) bool {
	r := seg.State.Run
	return r == nil || r.Own != seg || slices.ContainsFunc(r.Progress, func(p Progress) bool { return p.NeedsTombstones })
}

// SegmentsOf returns the runs that have key.
func (s *Served) SegmentsOf(key Key) []catalog.Match[SegmentState] {
	return s.segments.Find(key.GUID, key.App)
}

// Restores reports whether any of keys is in a run that is still being placed after a restart.
func (s *Served) Restores(keys []Key) bool {
	restores := func(seg *Segment) bool {
		r := seg.State.Run
		return seg.State.Restoring && (r == nil || slices.ContainsFunc(r.Progress, func(p Progress) bool { return p.Missing != p.Refused }))
	}
	if !slices.ContainsFunc(s.Segments(), restores) {
		return false
	}
	return slices.ContainsFunc(keys, func(key Key) bool {
		return slices.ContainsFunc(s.SegmentsOf(key), func(m catalog.Match[SegmentState]) bool { return restores(m.Segment) })
	})
}

// InRun reports whether any run has key, and whether one that has it is placed.
func (s *Served) InRun(key Key) (has, placed bool) {
	for _, m := range s.SegmentsOf(key) {
		has, placed = true, placed || m.State.IsPlaced(m.Index)
	}
	return has, placed
}
