package pointers

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A Catalog holds the segments of one server (docs/protocol/catalogs.md). In a small overlay, a
// server sends its catalog to every member, in place of a pointer per object and root.
//
// The store keeps no Pointer for these objects. Live and Servers create temporary ones, which must
// not be passed to methods that modify the store.
type Catalog struct {
	// Session identifies the server's current sequence of updates. Package placement maintains this
	// field and the next two.
	Session Sequence
	Synced  bool          // the server has no backlog of segments for this node
	Latency time.Duration // to the server

	server    *Server // nil for this node's own catalog until a segment is signed
	segments  catalog.Set[SegmentState]
	branch    Branch    // holds the deadline, and is the source of the temporary pointers
	active    bool      // lookups return the objects
	withdrawn bool      // the catalog is inactive at the server's request
	updatedAt mono.Time // time of the last update
	used      load
	version   uint64 // increases with each change that can affect a lookup
}

// A Segment is a part of a Catalog.
type Segment = catalog.Segment[SegmentState]

// SegmentState is the state of a Segment in a Catalog.
type SegmentState struct {
	Version uint64    // the catalog's version at the last change of the segment
	RenewAt mono.Time // own segments: when the header must be signed again
	Placed  bool      // own segments: the members have stored it, in this run or an earlier one

	slice   *BatchSlice // nil for an own segment without a header
	session Sequence    // the last session that listed the segment
}

// Header returns the segment's header, or nil if it has none yet.
func (s SegmentState) Header() *Header {
	if s.slice == nil {
		return nil
	}
	return s.slice.header
}

// A SignedSegment is a segment with its header.
type SignedSegment struct {
	catalog.Contents // Objects is nil if the list was not sent

	Signed *wire.SignedRecord
	Record *wire.BatchRecord // decoded Signed
	Until  mono.Time         // expiry of the header
}

// Get returns the segment with the given ID, or nil.
func (c *Catalog) Get(id catalog.ID) *Segment { return c.segments.Get(id) }

// Segments returns the segments of c.
func (c *Catalog) Segments() []*Segment { return slices.Collect(c.segments.Segments()) }

// Version returns a counter that increases with each change of c.
func (c *Catalog) Version() uint64 { return c.version }

// Server returns the server of a catalog that was received from another node.
func (c *Catalog) Server() *Server { return c.server }

// Len returns the number of objects that lookups can find in c.
func (c *Catalog) Len() int {
	if !c.active {
		return 0
	}
	return c.segments.Len()
}

func (c *Catalog) changed(seg *Segment) {
	c.version++
	seg.State.Version = c.version
}

func (c *Catalog) setHeader(seg *Segment, h SignedSegment) {
	header := newHeader(c.server, h.Signed, h.Record)
	header.at = h.Until
	seg.State.slice = &BatchSlice{Roots: 1, app: seg.App, list: seg.Objects, header: header}
	c.changed(seg)
}

// pointer returns a temporary pointer for key, from the newest segment that has it, or nil.
func (c *Catalog) pointer(key Key) *Pointer {
	var best catalog.Match[SegmentState]
	for _, m := range c.segments.Find(key.GUID, key.App) {
		if h := m.State.Header(); h != nil && (best.Segment == nil || h.Sequence.Above(best.State.Header().Sequence)) {
			best = m
		}
	}
	if best.Segment == nil {
		return nil
	}
	state := Live
	if !c.server.Alive() {
		state = Dead
	}
	g := &group{shared: shared{state, c.Latency, []place{{&c.branch, 0, 1}}}, Server: c.server, slice: best.State.slice}
	return &Pointer{sliceEntry{group: g, index: uint16(best.Index)}}
}

// withCatalogs returns the stored pointers for key together with those of the active catalogs,
// sorted by comparePointers. If a server has both, the higher sequence wins.
func (s *Store) withCatalogs(key Key) []*Pointer {
	list := s.pointersOf(key)
	for _, c := range s.catalogs {
		if c.Len() == 0 {
			continue
		}
		p := c.pointer(key)
		if p == nil {
			continue
		}
		switch i := slices.IndexFunc(list, func(o *Pointer) bool { return o.Server == c.server }); {
		case i < 0:
			list = append(list, p)
		case p.Sequence().Above(list[i].Sequence()):
			list[i] = p
		}
		slices.SortFunc(list, comparePointers)
	}
	return list
}

// CatalogChanges returns a counter that increases whenever a change of any catalog can affect a
// lookup.
func (s *Store) CatalogChanges() uint64 {
	changes := s.catalogChanges
	for _, c := range s.catalogs {
		changes += c.version
	}
	return changes
}

// CatalogServers returns the live servers, including this node, that have an active catalog here.
func (s *Store) CatalogServers() (ids []idspace.ID) {
	for _, c := range s.catalogs {
		if c.Len() > 0 && c.server != nil && c.server.Alive() {
			ids = append(ids, c.server.ID)
		}
	}
	return ids
}
