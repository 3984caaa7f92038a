package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Limits bound what others can make this node keep. Objects that the node itself publishes count
// only against Served. Tombstones have limits of their own (tombstones.go). Zero means the
// default.
//
// There is also a limit for each neighbor: what it has sent may not be more than what is left
// free. So the only neighbor of a node may fill half of the room, each of two neighbors a third,
// and there is always room for one that has sent little. This limit needs no setting for the
// number of neighbors. It does not touch pointers that are held already, nor their renewal.
type Limits struct {
	PerServer int // pointers of one server; default 100 000
	PerObject int // pointers to one object of one application; default 128
	PerNode   int // all pointers; default 500 000
	Bytes     int // bytes of all signed records, of pointers and servers; default 256 MiB
	Served    int // objects that this node publishes; default 1 000 000
}

// Validate names the first field that makes no sense.
func (l Limits) Validate() error {
	d := l.WithDefaults()
	return setting.Check("pointers", d.settings())
}

// WithDefaults returns l with every zero replaced by its default.
func (l Limits) WithDefaults() Limits {
	setting.Fill(l.settings())
	return l
}

func (l *Limits) settings() []setting.Setting {
	return []setting.Setting{
		setting.Of("PerServer", &l.PerServer, 100_000),
		setting.Of("PerObject", &l.PerObject, 128),
		setting.Of("PerNode", &l.PerNode, 500_000),
		setting.Of("Bytes", &l.Bytes, 256<<20),
		setting.Of("Served", &l.Served, 1_000_000),
	}
}

// placesEach is how often one pointer may come in, on average. In an overlay of two nodes the only
// neighbor sends each object under four salts, and some of them again as near copies.
const placesEach = 8

// total is the most that pointers of other servers may take up.
func (l Limits) total() load { return load{l.PerNode, l.Bytes, placesEach * l.PerNode} }

// free is what is left of the limits.
func (s *Store) free() load { return s.limits.total().plus(s.others, -1) }

// FullFor reports whether there is no room for anything new from a neighbor.
func (s *Store) FullFor(peer idspace.ID) bool {
	return !s.peers[peer].plus(load{1, 1, 1}, 1).within(s.free())
}

// admits reports whether the limits admit a new pointer, and which one it replaces if its object
// has as many as are allowed; otherwise it names the limit.
func (s *Store) admits(d Deposit) (evict *Pointer, limit wire.Limit, ok bool) {
	if d.Server.ID == s.self || d.Record.Withdrawn { // see admitsTombstone
		return nil, 0, true
	}
	if d.Server.withoutTombstones() >= s.limits.PerServer {
		return nil, wire.Limit_LIMIT_SERVER, false
	}
	list := slices.DeleteFunc(s.of(d.Key()), func(o *Pointer) bool { return o.State == Withdrawn })
	if len(list) < s.limits.PerObject {
		limit, ok = s.hasRoom(d, load{})
		return nil, limit, ok
	}
	if !d.Server.Alive() { // a hidden pointer replaces none
		return nil, wire.Limit_LIMIT_OBJECT, false
	}
	if evict = s.ofDeadServer(list, d.From); evict == nil {
		evict = s.leastUseful(slices.DeleteFunc(list, func(o *Pointer) bool { return o.State != Live }), d)
	}
	if evict == nil {
		return nil, wire.Limit_LIMIT_OBJECT, false
	}
	limit, ok = s.hasRoom(d, load{1, evict.size(), 1})
	if limit == wire.Limit_LIMIT_PEER && evict.firstReceived(d.From) != (Placement{}) {
		ok = true // the sender takes up no more than before
	}
	return evict, limit, ok
}

// hasRoom reports whether there is room for a new pointer when this much is freed for it;
// otherwise it names the limit.
func (s *Store) hasRoom(d Deposit, freed load) (limit wire.Limit, ok bool) {
	takes := load{1, d.size(), 1}
	if s.servers[prefix(d.Server.ID)] != d.Server {
		takes.bytes += d.Server.size()
	}
	left := s.free().plus(freed, 1)
	switch {
	case takes.pointers > left.pointers || takes.places > left.places:
		return wire.Limit_LIMIT_NODE, false
	case takes.bytes > left.bytes:
		return wire.Limit_LIMIT_BYTES, false
	}
	if !d.Server.CameFrom(d.From) {
		takes.bytes = d.size() + d.Server.size()
	}
	return wire.Limit_LIMIT_PEER, s.peers[d.From].plus(takes, 1).within(left)
}

// admitsAgain reports whether the limits allow a deposit to renew p, which is held, and to put it
// on the branch along which the deposit came; otherwise it names the limit.
func (s *Store) admitsAgain(p *Pointer, d Deposit) (limit wire.Limit, ok bool) {
	if d.Server.ID == s.self {
		return 0, true
	}
	otherSalts := 0 // on the same branch
	for l := range p.received() {
		if l.branch.Peer != d.From || l.branch.Copy != d.Copy {
			continue
		}
		if l.Salt == d.Salt && l.Roots == d.Roots {
			return wire.Limit_LIMIT_BYTES, s.hasBytesFor(p, d)
		}
		otherSalts++
	}
	places := s.limits.total().places
	switch {
	case otherSalts >= wire.MaxRoots:
		return wire.Limit_LIMIT_PEER, false
	case d.Record.Withdrawn:
		return wire.Limit_LIMIT_NODE, s.tally.tombstones.places < places
	case s.others.places >= places:
		return wire.Limit_LIMIT_NODE, false
	case s.peers[d.From].places >= s.free().places:
		return wire.Limit_LIMIT_PEER, false
	}
	return wire.Limit_LIMIT_BYTES, s.hasBytesFor(p, d)
}

// hasBytesFor reports whether there is room for the record of d in place of p's, if it is newer,
// or for the proof that it adds.
func (s *Store) hasBytesFor(p *Pointer, d Deposit) bool {
	more := 0
	switch {
	case d.header.Sequence.Above(p.Sequence()):
		more = d.size() - p.size()
	case p.lacksProof(d):
		more = d.size()
	default:
		return true
	}
	return d.Server.ID == s.self || d.Record.Withdrawn || s.others.bytes+more <= s.limits.Bytes
}

// admitsRenewal reports whether the limits admit a deposit in place of p, whose sequence is
// lower. If p is a tombstone, the deposit counts as a new pointer, which may replace another one
// of the object.
func (s *Store) admitsRenewal(p *Pointer, d Deposit) (evict *Pointer, limit wire.Limit, ok bool) {
	if d.Server.ID == s.self || d.Record.Withdrawn || p.State != Withdrawn {
		return nil, 0, true
	}
	if s.others.places+p.timesReceived() >= s.limits.total().places {
		return nil, wire.Limit_LIMIT_NODE, false
	}
	return s.admits(d)
}
