package pointers

import (
	"errors"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// This file maintains the catalogs that this node holds for other servers.

// catalogRetention is how long after its last update an inactive catalog is kept, so that a server
// that restarts need not send it again. It is deleted earlier if its space is needed.
const catalogRetention = time.Hour

// maxHeldCatalogs is four times the size of a small overlay.
const maxHeldCatalogs = 64

// HeldCatalog returns the catalog of another server, or nil.
func (s *Store) HeldCatalog(server idspace.ID) *Catalog {
	if sv := s.servers[prefix(server)]; sv != nil && sv.ID == server && server != s.self {
		return sv.catalog
	}
	return nil
}

// HasSyncedCatalog reports whether this node holds all of a server's catalog.
func (s *Store) HasSyncedCatalog(ref wire.ServerRef) bool {
	sv := s.servers[ref]
	return sv != nil && sv.catalog != nil && sv.catalog.Synced
}

// HoldCatalog returns the catalog of sv, which is another server. A new one is empty and inactive.
// The result is nil if the store has no capacity for it.
func (s *Store) HoldCatalog(sv *Server, now mono.Time) *Catalog {
	if sv.catalog != nil {
		return sv.catalog
	}
	known := s.servers[prefix(sv.ID)]
	fits := func() bool {
		return len(s.heldCatalogs()) < maxHeldCatalogs && (known == sv || sv.load().within(s.free()))
	}
	if known != nil && known != sv || !s.makeSpace(sv, fits) {
		return nil
	}
	s.changes++
	s.addServer(sv)
	sv.catalog = &Catalog{server: sv, branch: Branch{Server: sv, Peer: sv.ID}, updatedAt: now}
	s.catalogs = append(s.catalogs, sv.catalog)
	return sv.catalog
}

// The outcomes of PutSegment, other than success.
var (
	ErrNoList      = errors.New("the list of the segment is needed")
	ErrCatalogFull = errors.New("no capacity for the segment")
)

// PutSegment stores or updates a segment of a held catalog. The caller must have verified the list,
// if there is one, against the header.
func (s *Store) PutSegment(c *Catalog, h SignedSegment) error {
	seg, objects := c.Get(h.ID), int(h.Record.Objects())
	if seg != nil && (seg.App != h.Record.App || seg.Objects.Len() != objects || seg.Objects.Root() != h.Record.Root(0)) {
		s.DropSegment(c, h.ID) // The server has reused the ID.
		seg = nil
	}
	more := segmentLoad(objects, h.Removed.Len())
	if seg != nil {
		more = more.plus(loadOf(seg), -1)
	}
	if limit, ok := s.admitsSegment(c, seg == nil, more); !ok {
		s.full(limit)
		s.DropSegment(c, h.ID) // Its bitmap would be stale.
		return ErrCatalogFull
	}
	switch {
	case seg != nil:
		c.segments.SetRemoved(seg, h.Removed)
	case h.Objects == nil:
		return ErrNoList
	default:
		seg = c.segments.Add(h.Contents)
	}
	seg.State.session = c.Session
	c.setHeader(seg, h)
	s.chargeCatalog(c, more, 1)
	return nil
}

// admitsSegment reports whether the limits allow c to grow by more, for a new segment or a stored
// one. If not, limit is the reason.
func (s *Store) admitsSegment(c *Catalog, isNew bool, more load) (limit wire.Limit, ok bool) {
	switch {
	case !isNew && more.pointers <= 0:
		return 0, true
	case isNew && c.segments.NumSegments() == catalog.MaxSegments, c.server.used().pointers+more.pointers > s.limits.PerServer:
		return wire.Limit_LIMIT_SERVER, false
	}
	s.makeSpace(c.server, func() bool { limit, ok = s.fits(c.server, c.server.ID, more, s.free()); return ok })
	return limit, ok
}

// DropSegment deletes a segment of a held catalog, if it exists.
func (s *Store) DropSegment(c *Catalog, id catalog.ID) {
	if seg := c.Get(id); seg != nil {
		s.chargeCatalog(c, loadOf(seg), -1)
		c.segments.Delete(seg)
		c.version++
	}
}

// Unlisted returns the segments that the current session has not mentioned.
func (c *Catalog) Unlisted() (ids []catalog.ID) {
	for seg := range c.segments.Segments() {
		if seg.State.session != c.Session {
			ids = append(ids, seg.ID)
		}
	}
	return ids
}

// RefreshCatalog activates a held catalog for the lifetime of a lease token. A catalog that is
// synced and empty is deleted instead.
func (s *Store) RefreshCatalog(c *Catalog, now mono.Time) {
	if c.Synced && c.segments.NumSegments() == 0 {
		s.deleteCatalog(c)
		return
	}
	if !c.active {
		c.version++
	}
	c.active, c.withdrawn, c.updatedAt, c.branch.at = true, false, now, now.Add(lease.Life)
}

// WithdrawCatalog deactivates a held catalog at the request of its server.
func (s *Store) WithdrawCatalog(c *Catalog) {
	c.deactivate()
	c.withdrawn = true
}

func (c *Catalog) deactivate() {
	c.active, c.Synced = false, false
	c.version++
}

// ExpireCatalogs deactivates the held catalogs that were not refreshed in time, and deletes those
// that have been inactive for long. It returns when it must be called next, or 0 for never.
func (s *Store) ExpireCatalogs(now mono.Time) (next mono.Time) {
	for _, c := range slices.Clone(s.heldCatalogs()) {
		if c.active && c.branch.at <= now {
			c.deactivate()
		}
		at := c.updatedAt.Add(catalogRetention)
		if c.active {
			at = c.branch.at
		}
		if at <= now {
			s.deleteCatalog(c)
		} else if next == 0 || at < next {
			next = at
		}
	}
	return next
}

// makeSpace deletes inactive catalogs of servers other than sv until fits returns true. It returns
// the last result of fits.
func (s *Store) makeSpace(sv *Server, fits func() bool) bool {
	for !fits() {
		i := slices.IndexFunc(s.heldCatalogs(), func(c *Catalog) bool { return !c.active && c.server != sv })
		if i < 0 {
			return false
		}
		s.deleteCatalog(s.heldCatalogs()[i])
	}
	return true
}

func (s *Store) heldCatalogs() []*Catalog { return s.catalogs[1:] }

func (s *Store) deleteCatalog(c *Catalog) {
	s.chargeCatalog(c, c.used, -1)
	s.catalogChanges += c.version + 1
	s.catalogs = slices.DeleteFunc(s.catalogs, func(o *Catalog) bool { return o == c })
	c.server.catalog = nil
	s.deleteServerIfUnused(c.server)
}

// chargeCatalog adds times*by to the capacity that c uses.
func (s *Store) chargeCatalog(c *Catalog, by load, times int) {
	s.changes++
	c.used = c.used.plus(by, times)
	s.tally.catalog(c.server.ID, by, times)
}

// lastCatalogServer is like LastServer, for the held catalogs.
func (s *Store) lastCatalogServer(key Key, now mono.Time) (last UnresponsiveServer) {
	for _, c := range s.heldCatalogs() {
		at := UnresponsiveServer{c.server.ID, c.server.hiddenSince}
		if at.Since == 0 && !c.active {
			at.Since = c.updatedAt
		}
		if at.Since == 0 || c.withdrawn || !at.after(last) {
			continue
		}
		if p := c.pointer(key); p != nil && p.Expires() > now {
			last = at
		}
	}
	return last
}
