package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Limits bounds the state that other nodes can make this node keep. This node's own objects count
// only against Served. Tombstones are counted separately (see tombstones.go). A zero field selects
// the default.
//
// There is also an implicit limit per neighbor: the pointers from one neighbor may not use more
// capacity than remains free. One neighbor alone can thus fill half of the store, and two neighbors
// a third each. A neighbor that has sent little always finds space, however many neighbors there
// are. This limit applies only to new pointers, not to the renewal of stored ones.
type Limits struct {
	PerServer int // pointers per server; default 100,000
	PerObject int // pointers per object and application; default 128
	PerNode   int // pointers in total; default 500,000
	Bytes     int // total size of pointer and node records; default 256 MiB
	Served    int // objects that this node publishes; default 1,000,000
}

// Validate returns an error for the first field that is negative.
func (l Limits) Validate() error {
	d := l.WithDefaults()
	return setting.Check("pointers", d.settings())
}

// WithDefaults returns a copy of l with each zero field set to its default.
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

// placesPerPointer limits how many times a pointer may be stored here on average, counting each
// sender, kind of copy and salt. It is sized for a two-node overlay: the only neighbor sends each
// object under four salts, and some objects again as near copies.
const placesPerPointer = 8

// total returns the maximum load of other servers' pointers.
func (l Limits) total() load { return load{l.PerNode, l.Bytes, placesPerPointer * l.PerNode} }

// free returns the capacity that remains for other servers' pointers.
func (s *Store) free() load { return s.limits.total().plus(s.others, -1) }

// FullFor reports whether the limits would refuse any new pointer from peer.
func (s *Store) FullFor(peer idspace.ID) bool {
	return !s.peers[peer].plus(load{1, 1, 1}, 1).within(s.free())
}

// admits reports whether the limits admit the new pointer d. If the object already has the maximum
// number of servers, evict is the pointer to remove first. If ok is false, limit is the reason.
func (s *Store) admits(d Deposit) (evict *Pointer, limit wire.Limit, ok bool) {
	// Own objects are exempt, and tombstones are checked by admitsTombstone.
	if d.Server.ID == s.self || d.Record.Withdrawn {
		return nil, 0, true
	}
	if d.Server.withoutTombstones() >= s.limits.PerServer {
		return nil, wire.Limit_LIMIT_SERVER, false
	}
	list := slices.DeleteFunc(s.pointersOf(d.Key()), func(o *Pointer) bool { return o.State == Withdrawn })
	if len(list) < s.limits.PerObject {
		limit, ok = s.hasCapacity(d, load{})
		return nil, limit, ok
	}
	// A pointer to a dead server must not evict another.
	if !d.Server.Alive() {
		return nil, wire.Limit_LIMIT_OBJECT, false
	}
	evict = s.deadVictim(list, d.From)
	if evict == nil {
		evict = s.leastUseful(slices.DeleteFunc(list, func(o *Pointer) bool { return o.State != Live }), d)
	}
	if evict == nil {
		return nil, wire.Limit_LIMIT_OBJECT, false
	}
	limit, ok = s.hasCapacity(d, load{1, evict.size(), 1})
	if limit == wire.Limit_LIMIT_PEER && evict.firstIncomingFrom(d.From) != (Placement{}) {
		ok = true // the sender replaces its own pointer, so it uses no more capacity
	}
	return evict, limit, ok
}

// hasCapacity reports whether the store has space for the new pointer d. freed is the capacity that
// a planned eviction will release. If ok is false, limit is the reason.
func (s *Store) hasCapacity(d Deposit, freed load) (limit wire.Limit, ok bool) {
	needed := load{1, d.size(), 1}
	if s.servers[prefix(d.Server.ID)] != d.Server {
		needed.bytes += d.Server.size()
	}
	left := s.free().plus(freed, 1)
	switch {
	case needed.pointers > left.pointers || needed.places > left.places:
		return wire.Limit_LIMIT_NODE, false
	case needed.bytes > left.bytes:
		return wire.Limit_LIMIT_BYTES, false
	}
	if !d.Server.ReceivedFrom(d.From) {
		needed.bytes = d.size() + d.Server.size()
	}
	return wire.Limit_LIMIT_PEER, s.peers[d.From].plus(needed, 1).within(left)
}

// admitsExisting reports whether the limits allow d to update the stored pointer p and to add it to
// the sender's branch. If ok is false, limit is the reason.
func (s *Store) admitsExisting(p *Pointer, d Deposit) (limit wire.Limit, ok bool) {
	if d.Server.ID == s.self {
		return 0, true
	}
	otherSalts := 0 // other salts under which p is already on this branch
	for l := range p.incoming() {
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

// hasBytesFor reports whether the byte limit allows d to replace the record of p with a newer one,
// or to add a proof to p.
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

// admitsRenewal reports whether the limits allow the newer record d to replace that of p. If p is a
// tombstone, d counts as a new pointer. evict is then the object's pointer that must be removed to
// make space, if any.
func (s *Store) admitsRenewal(p *Pointer, d Deposit) (evict *Pointer, limit wire.Limit, ok bool) {
	if d.Server.ID == s.self || d.Record.Withdrawn || p.State != Withdrawn {
		return nil, 0, true
	}
	if s.others.places+p.numIncoming() >= s.limits.total().places {
		return nil, wire.Limit_LIMIT_NODE, false
	}
	return s.admits(d)
}
