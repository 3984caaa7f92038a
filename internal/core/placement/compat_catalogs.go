package placement

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/keyrange"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Servers of release 0.3.0 send catalogs to the members of a small overlay
// (docs/protocol/catalogs.md). This node only receives them, and stores each segment as a run that
// the server has offered whole. Package internal/service/catalogs verifies an update outside the
// event loop, and applies it in several steps: BeginUpdate, PutSegment for each segment, EndUpdate.

// A CatalogSession identifies a sequence of updates from one server.
type CatalogSession struct {
	Server idspace.ID
	Number pointers.Sequence
}

// heldCatalog is the state of a server's current session.
type heldCatalog struct {
	number   pointers.Sequence
	record   *wire.SignedRecord
	node     *wire.NodeRecord // decoded record
	segments map[catalog.ID]*pointers.Source
	listed   bool // the session has mentioned every segment
	expires  mono.Time
}

// The outcomes of an update, other than success.
var (
	ErrUnknownSession = errors.New("unknown session")
	ErrNoList         = errors.New("the list of the segment is needed")
	ErrCatalogFull    = errors.New("no capacity for the segment")
)

// AcceptsCatalog reports whether a server is a neighboring member, or was when its session began.
func (pl *Placer) AcceptsCatalog(server idspace.ID) bool {
	return pl.acceptsCatalog(server)
}

func (pl *Placer) acceptsCatalog(server idspace.ID) bool {
	return pl.Links.Linked(server) && !pl.Links.IsClient(server) || pl.runs.catalogs[server] != nil
}

// BeginUpdate starts applying an update. The caller must have verified its node record's signature.
func (pl *Placer) BeginUpdate(e env.Env, from idspace.ID, m *wire.CatalogUpdate) (CatalogSession, error) {
	return pl.beginUpdate(e, from, m)
}

func (pl *Placer) beginUpdate(e env.Env, from idspace.ID, m *wire.CatalogUpdate) (CatalogSession, error) {
	node, err := m.Server.Node()
	switch {
	case err != nil:
		return CatalogSession{}, err
	case pl.cfg.Space.Truncate(node.ID()) != from || node.Network != pl.cfg.Network:
		return CatalogSession{}, errors.New("the node record is not the sender's")
	}
	maps.DeleteFunc(pl.runs.catalogs, func(_ idspace.ID, c *heldCatalog) bool { return c.expires <= e.Now() })
	s := CatalogSession{from, pointers.Sequence{Generation: node.Generation, Counter: m.Session}}
	if c := pl.runs.catalogs[from]; m.First && (c == nil || s.Number.Above(c.number)) {
		pl.runs.catalogs[from] = &heldCatalog{number: s.Number, segments: make(map[catalog.ID]*pointers.Source), expires: e.Now().Add(lease.Life)}
	}
	c, err := pl.catalogOf(e, s)
	if err != nil {
		return s, err
	}
	c.record, c.node = m.Server, node
	pl.Store.UpdateServer(from, c.record, c.node)
	for _, id := range m.Dropped {
		dropped := c.segments[catalog.ID(id)]
		delete(c.segments, catalog.ID(id))
		for _, src := range c.segments { // unordered: any will do
			if src == dropped { // Another segment has the same list, and must be described again.
				c.expires = 0
				return s, ErrUnknownSession
			}
		}
	}
	if len(m.Dropped) > 0 && m.Listed {
		pl.dropUnlisted(e, from, c.segments) // now, to free capacity
	}
	return s, nil
}

func (pl *Placer) catalogOf(e env.Env, s CatalogSession) (*heldCatalog, error) {
	c := pl.runs.catalogs[s.Server]
	if c == nil || c.number != s.Number || c.expires <= e.Now() {
		return nil, ErrUnknownSession
	}
	return c, nil
}

// PutSegment stores or updates a segment whose header has leftS seconds to live. The caller must
// have verified the header's signature, and the list if there is one.
func (pl *Placer) PutSegment(e env.Env, s CatalogSession, seg pointers.SignedSegment, leftS uint32) error {
	return pl.putSegment(e, s, seg, leftS)
}

func (pl *Placer) putSegment(e env.Env, s CatalogSession, seg pointers.SignedSegment, leftS uint32) error {
	c, err := pl.catalogOf(e, s)
	rec, count := seg.Record, int(seg.Record.Objects())
	switch {
	case err != nil:
		return err
	case rec.Network != pl.cfg.Network || wire.ID(rec.Server) != s.Server:
		return errors.New("the header is not the sender's")
	case rec.Withdrawn || rec.Salts() != 1 || count > wire.MaxItems || !seg.Removed.Below(count):
		return fmt.Errorf("malformed segment of %d objects", count)
	case len(c.segments) > 2*pl.Store.NumRuns(): // IDs for the same list
		return ErrCatalogFull
	}
	u := pointers.SourceUpdate{
		Offer: pointers.Offer{Keys: keyrange.All, Count: count, Pending: true},
		Deposit: pointers.Deposit{
			Server: pl.Store.UpdateServer(s.Server, c.record, c.node), From: s.Server, Copy: wire.Copy_COPY_RUN_SPARE,
			Signed: seg.Signed, Record: rec, Deadline: c.expires, Latency: pl.latencyVia(s.Server, 0),
			LifeLeft: min(inSeconds(leftS), inSeconds(rec.LifeS), maxRecordTTL),
		},
	}
	if r := pl.Store.FindRun(u.Server, rec); r != nil && seg.Objects == nil {
		seg.Objects = r.Whole()
	}
	if seg.Objects != nil {
		u.Removed = u.Removed.With(removedHeads(pl.cfg.Space, seg.Objects, seg.Removed, nil, 0, 1))
	}
	src := pl.Store.PutSource(u, e.Now())
	if src == nil {
		return ErrCatalogFull
	}
	c.segments[seg.ID], src.AwaitUntil = src, e.Now().Add(awaitTimeout)
	var limit wire.Limit
	var ok bool
	if seg.Objects != nil {
		limit, ok = pl.Store.AddSlice(src.Run, pointers.Slice{List: seg.Objects, Keys: keyrange.All}, s.Server)
	} else {
		limit, ok = pl.Store.HasSpaceFor(src.Run, s.Server, count)
		err = ErrNoList
	}
	if !ok {
		pl.Store.CountRefusal(limit, count)
		return ErrCatalogFull
	}
	return err
}

// EndUpdate completes an update. Once its session has listed all segments, an update proves that
// the server is alive and the catalog is current.
func (pl *Placer) EndUpdate(e env.Env, s CatalogSession, m *wire.CatalogUpdate) error {
	return pl.endUpdate(e, s, m)
}

func (pl *Placer) endUpdate(e env.Env, s CatalogSession, m *wire.CatalogUpdate) error {
	c, err := pl.catalogOf(e, s)
	if err != nil || !m.Listed && !m.Withdrawn {
		return err
	}
	pl.Store.Received(pointers.Transfer{From: wire.ServerRefTo(s.Server), Catalog: true}, e.Now())
	if m.Withdrawn {
		pl.dropCatalog(e, s.Server)
		return nil
	}
	c.listed, c.expires = true, e.Now().Add(lease.Life)
	pl.dropUnlisted(e, s.Server, c.segments)
	if b := pl.catalogBranch(s.Server); b != nil {
		pl.markAlive(e, b.Server, e.Now())
		pl.Store.ExtendDeadline(b, c.expires)
	}
	return nil
}

func (pl *Placer) catalogBranch(server idspace.ID) *pointers.Branch {
	if sv := pl.Store.Server(wire.ServerRefTo(server)); sv != nil {
		return sv.Branch(server, wire.Copy_COPY_RUN_SPARE, false)
	}
	return nil
}

// dropUnlisted drops the segments of a server other than the given ones.
func (pl *Placer) dropUnlisted(e env.Env, server idspace.ID, segments map[catalog.ID]*pointers.Source) {
	listed := make(map[*pointers.Source]bool)
	for _, src := range segments { // unordered: the result is a set
		listed[src] = true
	}
	if b := pl.catalogBranch(server); b != nil {
		for _, src := range b.Sources() {
			if !listed[src] {
				pl.Store.DropSource(src, e.Now())
			}
		}
	}
}

// dropCatalog ends the catalog of a server, if it has one.
func (pl *Placer) dropCatalog(e env.Env, server idspace.ID) {
	if pl.runs.catalogs[server] != nil {
		delete(pl.runs.catalogs, server)
		pl.dropUnlisted(e, server, nil)
	}
}

// listedCatalogs returns the live servers that have listed a catalog here, in no particular order.
func (pl *Placer) listedCatalogs() (servers []wire.ServerRef) {
	for server, c := range pl.runs.catalogs { // unordered: documented above
		if b := pl.catalogBranch(server); c.listed && b != nil && b.Server.Alive() {
			servers = append(servers, wire.ServerRefTo(server))
		}
	}
	return servers
}

// expectedCatalogs returns packed references to the servers that will send a catalog to a joining
// node.
func (pl *Placer) expectedCatalogs(e env.Env, joining idspace.ID) (packed []byte) {
	refs := append(pl.Store.AwaitedCatalogs(e.Now()), pl.listedCatalogs()...)
	slices.SortFunc(refs, func(a, b wire.ServerRef) int { return bytes.Compare(a[:], b[:]) })
	refs = slices.Compact(refs)
	for _, ref := range refs[:min(len(refs), wire.MaxRefs)] {
		if ref != wire.ServerRefTo(joining) {
			packed = append(packed, ref[:]...)
		}
	}
	return packed
}

// awaitCatalogs records the catalogs that a neighbor announces, unless they have arrived already.
func (pl *Placer) awaitCatalogs(e env.Env, packed []byte) {
	for _, ref := range wire.ServerRefs(packed) {
		if !slices.Contains(pl.listedCatalogs(), ref) {
			pl.Store.Await(pointers.Transfer{From: ref, Catalog: true}, e.Now())
		}
	}
}
