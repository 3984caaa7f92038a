package pointers

import (
	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// This file maintains this node's own catalog. Its objects are served, like those in Served's tree.
// An object is in both, or in two segments, only while it moves: it leaves its old place once it
// has been placed in the new one.

// OwnCatalog returns the catalog of this node's own objects.
func (s *Store) OwnCatalog() *Catalog { return s.catalogs[0] }

func newOwnCatalog() *Catalog {
	return &Catalog{active: true, branch: Branch{timed: timed{at: mono.Time(1 << 62)}}}
}

// SignSegment sets the header of a segment of the own catalog. self is this node's Server.
func (s *Store) SignSegment(self *Server, seg *Segment, h SignedSegment) {
	c := s.OwnCatalog()
	s.changes++
	s.addServer(self)
	self.catalog, c.server, c.branch.Server, c.branch.Peer = c, self, self, self.ID
	c.setHeader(seg, h)
}

// ReleaseOwnServer lets the store forget this node's Server once the own catalog is empty.
func (s *Store) ReleaseOwnServer() {
	if c := s.OwnCatalog(); c.server != nil && c.segments.NumSegments() == 0 {
		s.changes++
		c.server.catalog = nil
		s.deleteServerIfUnused(c.server)
		c.server = nil
	}
}

// WithCatalog makes the objects of c, the own catalog of a Store, part of the set.
func (s *Served) WithCatalog(c *Catalog) *Served {
	s.catalog = c
	return s
}

// Catalog returns the own catalog.
func (s *Served) Catalog() *Catalog { return s.catalog }

// LoadSegments adds the segments of the previous run to the empty catalog, regardless of the limit.
func (s *Served) LoadSegments(all []catalog.Contents) {
	s.catalog.segments.Load(all)
	for seg := range s.catalog.segments.Segments() {
		seg.State.Placed = true
		s.catalog.changed(seg)
	}
}

// AddSegment adds a segment without a header. It returns nil if the set would exceed its limit.
func (s *Served) AddSegment(c catalog.Contents) *Segment {
	if s.catalog.segments.NumSegments() == catalog.MaxSegments {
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
	seg := s.catalog.segments.Add(c)
	s.catalog.changed(seg)
	return seg
}

// MarkSegmentPlaced records that the members have stored seg, and removes its objects from their
// previous places. It returns those that were in the tree.
func (s *Served) MarkSegmentPlaced(seg *Segment) (moved []Key) {
	seg.State.Placed = true
	for _, guid := range seg.Contents().All() {
		key := Key{guid, seg.App}
		s.removeFromCatalog(key, seg)
		if s.objects.Len() > 0 && s.Find(key) != nil {
			s.removeFromTree(key)
			moved = append(moved, key)
		}
	}
	return moved
}

// DropSegment deletes a segment.
func (s *Served) DropSegment(seg *Segment) {
	s.catalog.segments.Delete(seg)
	s.catalog.version++
}

// ClearCatalog deletes all segments, and returns them.
func (s *Served) ClearCatalog() (all []catalog.Contents) {
	if s.catalog.segments.NumSegments() == 0 {
		return nil
	}
	for seg := range s.catalog.segments.Segments() {
		all = append(all, seg.Contents())
	}
	s.catalog.segments = catalog.Set[SegmentState]{}
	s.catalog.version++
	return all
}

// MarkPlaced records that enough roots have acknowledged the pointer of o, which therefore no
// longer needs to be in the catalog.
func (s *Served) MarkPlaced(o *Object) {
	o.Placed = true
	if o.batch != nil {
		s.removeFromCatalog(o.Key(), nil)
	}
}

// removeFromCatalog removes key from all segments other than keep.
func (s *Served) removeFromCatalog(key Key, keep *Segment) {
	for _, m := range s.catalog.segments.Find(key.GUID, key.App) {
		if m.Segment == keep {
			continue
		}
		s.catalog.segments.Remove(m.Segment, m.Index)
		s.catalog.changed(m.Segment)
		if m.Len() == 0 {
			s.DropSegment(m.Segment)
		}
	}
}

// InCatalog reports whether any segment has key, and whether one that has it is placed.
func (s *Served) InCatalog(key Key) (has, placed bool) {
	for _, m := range s.catalog.segments.Find(key.GUID, key.App) {
		has, placed = true, placed || m.State.Placed
	}
	return has, placed
}
