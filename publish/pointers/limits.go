package pointers

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/defaults"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Limits bounds the state that other nodes can make this node keep. This node's own objects count
// only against Served. Tombstones are counted separately (see tombstones.go), and services have a
// reserve (reserve.go). A zero field selects the default.
//
// There are also implicit limits that depend on the free capacity. The pointers from one neighbor
// may not exceed it in number or bytes, so one neighbor alone can fill half of the store, and two a
// third each. The pointers of one neighbor or one server may not take more than memoryShare times
// the free memory. Either way, a node that has used little always finds space. These limits apply
// only to new pointers, not to the renewal of stored ones.
type Limits struct {
	Memory    int // estimated resident memory, in bytes; see defaultMemory
	PerServer int // pointers per server; default unlimited
	PerNode   int // pointers in total; default unlimited
	Bytes     int // total size of pointer and node records; default unlimited
	PerObject int // pointers per object and application; default 128
	Served    int // objects that this node publishes; default 1,000,000
}

const (
	// memoryShare lets a single server or neighbor fill 8/9 of Limits.Memory.
	memoryShare = 8
	// Unlimited is the value of a limit that is not in effect.
	Unlimited = math.MaxInt / 2
)

// Validate returns an error for the first field that is negative.
func (l Limits) Validate() error {
	d := l.WithDefaults()
	return defaults.Check("pointers", d.settings())
}

// WithDefaults returns a copy of l with each zero field set to its default.
func (l Limits) WithDefaults() Limits {
	defaults.Fill(l.settings())
	return l
}

func (l *Limits) settings() []defaults.Setting {
	return []defaults.Setting{
		defaults.Of("Memory", &l.Memory, l.defaultMemory()),
		defaults.Of("PerServer", &l.PerServer, Unlimited),
		defaults.Of("PerObject", &l.PerObject, 128),
		defaults.Of("PerNode", &l.PerNode, Unlimited),
		defaults.Of("Bytes", &l.Bytes, Unlimited),
		defaults.Of("Served", &l.Served, 1_000_000),
	}
}

// defaultMemory returns 1.25 GiB, or more if PerNode or Bytes allow pointers that could take more.
// The budget covers 20 million objects in runs, or 500,000
// pointers with 256 MiB of records, even if each pointer is signed individually.
func (l Limits) defaultMemory() int {
	const minPointers, memoryPerPointer = 1 << 19, 1536
	const minBytes, memoryPerByte = 256 << 20, 2
	forPointers := memoryPerPointer * min(max(l.PerNode, minPointers), Unlimited/memoryPerPointer)
	forBytes := memoryPerByte * min(max(l.Bytes, minBytes), Unlimited/memoryPerByte)
	return min(forPointers+forBytes, Unlimited)
}

// placesPerPointer limits how many times a pointer may be stored here on average, counting each
// sender, kind of copy and salt. It is sized for a two-node overlay: the only neighbor sends each
// object under four salts, and some objects again as near copies.
const placesPerPointer = 8

// total returns the maximum load of other servers' pointers.
func (l Limits) total() load {
	return load{l.PerNode, l.Bytes, placesPerPointer * min(l.PerNode, Unlimited/placesPerPointer), l.Memory}
}

// FullFor reports whether the limits would refuse any new pointer from peer.
func (s *Store) FullFor(peer idspace.ID) bool {
	one := pointerLoad.plus(placeLoad, 1).plus(load{bytes: 1}, 1)
	return !one.within(s.quota.free()) || !s.quota.peers[peer].plus(one, 1).withinShare(s.quota.free())
}

// admits reports whether the limits admit the new pointer d. If the object already has the maximum
// number of servers, evict is the pointer to remove first. If ok is false, limit is the reason.
func (s *Store) admits(d Deposit) (evict *Pointer, limit wire.Limit, ok bool) {
	// Own objects are exempt, and tombstones are checked by admitsTombstone.
	if d.Server.ID == s.self || d.Record.Withdrawn {
		return nil, 0, true
	}
	if d.Server.used().pointers >= s.quota.limits.PerServer && !s.quota.reserve.fits(d) {
		return nil, wire.Limit_LIMIT_SERVER, false
	}
	list := slices.DeleteFunc(s.pointersOf(d.Key()), func(o *Pointer) bool { return o.State == Withdrawn })
	if len(list) < s.quota.limits.PerObject {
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
	limit, ok = s.hasCapacity(d, evict.recordLoad().plus(placeLoad, 1))
	if limit == wire.Limit_LIMIT_PEER && evict.firstIncomingFrom(d.From) != (Placement{}) {
		ok = true // the sender replaces its own pointer, so it uses no more capacity
	}
	return evict, limit, ok
}

// hasCapacity reports whether the store has space for the new pointer d. freed is the capacity that
// a planned eviction will release. If ok is false, limit is the reason.
func (s *Store) hasCapacity(d Deposit, freed load) (limit wire.Limit, ok bool) {
	if s.quota.reserve.fits(d) {
		return 0, true
	}
	needed, left := d.load(), s.quota.free().plus(freed, 1)
	withRecord := needed.plus(d.Server.load(), 1)
	if s.servers.at(d.Server.ID) != d.Server {
		needed = withRecord
	}
	if limit, ok = s.quota.fits(d.Server, d.From, needed, left); !ok || d.Server.ReceivedFrom(d.From) {
		return limit, ok
	}
	return wire.Limit_LIMIT_PEER, s.quota.peers[d.From].plus(withRecord, 1).withinShare(left)
}

// admitsRenewal reports whether the limits allow the newer record d to replace that of p. If p is a
// tombstone, d counts as a new pointer. evict is then the object's pointer that must be removed to
// make space, if any.
func (s *Store) admitsRenewal(p *Pointer, d Deposit) (evict *Pointer, limit wire.Limit, ok bool) {
	if d.Server.ID == s.self || d.Record.Withdrawn || p.State != Withdrawn {
		return nil, 0, true
	}
	needed := d.load().plus(placeLoad, p.numIncoming())
	switch {
	case s.quota.reserve.admits(d, needed):
		return s.admits(d)
	case p.numIncoming() >= s.quota.free().places:
		return nil, wire.Limit_LIMIT_NODE, false
	case needed.memory > s.quota.free().memory:
		return nil, wire.Limit_LIMIT_BYTES, false
	}
	return s.admits(d)
}
