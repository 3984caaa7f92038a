package placement

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/catalog"
	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/links"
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

// catalogs receives the catalogs of servers.
//
// Invariant: a server has at most one session, and updates of any other are rejected.
type catalogs struct {
	space   idspace.Space
	network string
	store   *pointers.Store
	links   *links.Table
	servers *servers

	held map[idspace.ID]*heldCatalog // by server
}

// A CatalogHolder is the part of a Placer that receives catalogs.
type CatalogHolder interface {
	AcceptsCatalog(server idspace.ID) bool
	BeginUpdate(e env.Env, from idspace.ID, m *wire.CatalogUpdate) (CatalogSession, error)
	PutSegment(e env.Env, s CatalogSession, seg pointers.SignedSegment, leftS uint32) error
	EndUpdate(e env.Env, s CatalogSession, m *wire.CatalogUpdate) error
}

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

func (cs *catalogs) accepts(server idspace.ID) bool {
	return (cs.links.Linked(server) && !cs.links.IsClient(server)) || cs.held[server] != nil
}

func (cs *catalogs) beginUpdate(e env.Env, from idspace.ID, m *wire.CatalogUpdate) (CatalogSession, error) {
	node, err := m.Server.Node()
	switch {
	case err != nil:
		return CatalogSession{}, err
	case cs.space.Truncate(node.ID()) != from || node.Network != cs.network:
		return CatalogSession{}, errors.New("the node record is not the sender's")
	}
	maps.DeleteFunc(cs.held, func(_ idspace.ID, c *heldCatalog) bool { return c.expires <= e.Now() })
	s := CatalogSession{from, pointers.Sequence{Generation: node.Generation, Counter: m.Session}}
	if c := cs.held[from]; m.First && (c == nil || s.Number.Above(c.number)) {
		cs.held[from] = &heldCatalog{number: s.Number, segments: make(map[catalog.ID]*pointers.Source), expires: e.Now().Add(lease.Life)}
	}
	c, err := cs.catalogOf(e, s)
	if err != nil {
		return s, err
	}
	c.record, c.node = m.Server, node
	cs.store.UpdateServer(from, c.record, c.node)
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
		cs.dropUnlisted(e, from, c.segments) // now, to free capacity
	}
	return s, nil
}

func (cs *catalogs) catalogOf(e env.Env, s CatalogSession) (*heldCatalog, error) {
	c := cs.held[s.Server]
	if c == nil || c.number != s.Number || c.expires <= e.Now() {
		return nil, ErrUnknownSession
	}
	return c, nil
}

func (cs *catalogs) putSegment(e env.Env, s CatalogSession, seg pointers.SignedSegment, leftS uint32) error {
	c, err := cs.catalogOf(e, s)
	rec, count := seg.Record, int(seg.Record.Objects())
	switch {
	case err != nil:
		return err
	case rec.Network != cs.network || wire.ID(rec.Server) != s.Server:
		return errors.New("the header is not the sender's")
	case rec.Withdrawn || rec.Salts() != 1 || count > wire.MaxItems || !seg.Removed.Below(count):
		return fmt.Errorf("malformed segment of %d objects", count)
	case len(c.segments) > 2*cs.store.NumRuns(): // IDs for the same list
		return ErrCatalogFull
	}
	u := pointers.SourceUpdate{
		Offer: pointers.Offer{Keys: keyrange.All, Count: count, Pending: true},
		Deposit: pointers.Deposit{
			Server: cs.store.UpdateServer(s.Server, c.record, c.node), From: s.Server, Copy: wire.Copy_COPY_RUN_SPARE,
			Signed: seg.Signed, Record: rec, Deadline: c.expires, Latency: cs.servers.latencyVia(s.Server, 0),
			LifeLeft: min(inSeconds(leftS), inSeconds(rec.LifeS), maxRecordTTL),
		},
	}
	if r := cs.store.FindRun(u.Server, rec); r != nil && seg.Objects == nil {
		seg.Objects = r.Whole()
	}
	if seg.Objects != nil {
		u.Removed = u.Removed.With(removedHeads(cs.space, seg.Objects, seg.Removed, nil, 0, 1))
	}
	src := cs.store.RunTable.PutSource(u, e.Now())
	if src == nil {
		return ErrCatalogFull
	}
	c.segments[seg.ID], src.AwaitUntil = src, e.Now().Add(awaitTimeout)
	var limit wire.Limit
	var ok bool
	if seg.Objects != nil {
		limit, ok = cs.store.RunTable.AddSlice(src.Run, pointers.Slice{List: seg.Objects, Keys: keyrange.All}, s.Server)
	} else {
		limit, ok = cs.store.RunTable.HasSpaceFor(src.Run, s.Server, count)
		err = ErrNoList
	}
	if !ok {
		cs.store.RunTable.CountRefusal(limit, count)
		return ErrCatalogFull
	}
	return err
}

func (cs *catalogs) endUpdate(e env.Env, s CatalogSession, m *wire.CatalogUpdate) error {
	c, err := cs.catalogOf(e, s)
	if err != nil || (!m.Listed && !m.Withdrawn) {
		return err
	}
	cs.store.Awaited.Received(pointers.Transfer{From: wire.ServerRefTo(s.Server), Catalog: true}, e.Now())
	if m.Withdrawn {
		cs.drop(e, s.Server)
		return nil
	}
	c.listed, c.expires = true, e.Now().Add(lease.Life)
	cs.dropUnlisted(e, s.Server, c.segments)
	if b := cs.branch(s.Server); b != nil {
		cs.servers.markAlive(e, b.Server, e.Now())
		cs.store.Branches.ExtendDeadline(b, c.expires)
	}
	return nil
}

func (cs *catalogs) branch(server idspace.ID) *pointers.Branch {
	if sv := cs.store.Server(wire.ServerRefTo(server)); sv != nil {
		return sv.Branch(server, wire.Copy_COPY_RUN_SPARE, false)
	}
	return nil
}

// dropUnlisted drops the segments of a server other than the given ones.
func (cs *catalogs) dropUnlisted(e env.Env, server idspace.ID, segments map[catalog.ID]*pointers.Source) {
	listed := make(map[*pointers.Source]bool)
	for _, src := range segments { // unordered: the result is a set
		listed[src] = true
	}
	if b := cs.branch(server); b != nil {
		for _, src := range b.Sources() {
			if !listed[src] {
				cs.store.RunTable.DropSource(src, e.Now())
			}
		}
	}
}

// drop ends the catalog of a server, if it has one.
func (cs *catalogs) drop(e env.Env, server idspace.ID) {
	if cs.held[server] != nil {
		delete(cs.held, server)
		cs.dropUnlisted(e, server, nil)
	}
}

// listed returns the live servers that have listed a catalog here, in no particular order.
func (cs *catalogs) listed() (servers []wire.ServerRef) {
	for server, c := range cs.held { // unordered: documented above
		if b := cs.branch(server); c.listed && b != nil && b.Server.Alive() {
			servers = append(servers, wire.ServerRefTo(server))
		}
	}
	return servers
}

// expected returns packed references to the servers that will send a catalog to a joining
// node.
func (cs *catalogs) expected(e env.Env, joining idspace.ID) (packed []byte) {
	refs := append(cs.store.Awaited.Catalogs(e.Now()), cs.listed()...)
	slices.SortFunc(refs, func(a, b wire.ServerRef) int { return bytes.Compare(a[:], b[:]) })
	refs = slices.Compact(refs)
	for _, ref := range refs[:min(len(refs), wire.MaxRefs)] {
		if ref != wire.ServerRefTo(joining) {
			packed = append(packed, ref[:]...)
		}
	}
	return packed
}

// await records the catalogs that a neighbor announces, unless they have arrived already.
func (cs *catalogs) await(e env.Env, packed []byte) {
	for _, ref := range wire.ServerRefs(packed) {
		if !slices.Contains(cs.listed(), ref) {
			cs.store.Awaited.Await(pointers.Transfer{From: ref, Catalog: true}, e.Now())
		}
	}
}

// AcceptsCatalog reports whether a server is a neighboring member, or was when its session began.
func (pl *Placer) AcceptsCatalog(server idspace.ID) bool {
	return pl.catalogs.accepts(server)
}

// BeginUpdate starts applying an update. The caller must have verified its node record's signature.
func (pl *Placer) BeginUpdate(e env.Env, from idspace.ID, m *wire.CatalogUpdate) (CatalogSession, error) {
	return pl.catalogs.beginUpdate(e, from, m)
}

// PutSegment stores or updates a segment whose header has leftS seconds to live. The caller must
// have verified the header's signature, and the list if there is one.
func (pl *Placer) PutSegment(e env.Env, s CatalogSession, seg pointers.SignedSegment, leftS uint32) error {
	return pl.catalogs.putSegment(e, s, seg, leftS)
}

// EndUpdate completes an update. Once its session has listed all segments, an update proves that
// the server is alive and the catalog is current.
func (pl *Placer) EndUpdate(e env.Env, s CatalogSession, m *wire.CatalogUpdate) error {
	return pl.catalogs.endUpdate(e, s, m)
}
