package pointers

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Destination is a neighbor to which a pointer is forwarded, and the kind of copy that it gets.
type Destination struct {
	Peer idspace.ID
	Copy wire.Copy
}

// PutMany is the bulk fast path for new pointers. It stores the objects at the given indexes of
// d.Slice, and records that they are forwarded to the destinations in onward. This is equivalent to
// calling Put and AddOutgoing for each object.
//
// The result has one element per index. An element is nil if the caller must use Put for that
// object instead: the pointer is already stored, the store is close to a limit, or the batch is a
// withdrawal or may use the reserve.
func (s *Store) PutMany(d Deposit, indexes []int32, onward []Destination, now mono.Time) []*Pointer {
	stored := make([]*Pointer, len(indexes))
	if d.Slice.name == (wire.Sum{}) || d.TTLLeft <= 0 || d.Deadline <= now || usesReserve(d.Record.App) || !s.hasCapacityFor(d, len(indexes)) {
		return stored
	}
	var to *group
	var added load
	var sum wire.Sum
	for i, index := range indexes {
		key := Key{d.Slice.GUID(index), d.Slice.app}
		hash := s.objects.hash(key)
		p := s.objects.first(hash, key)
		if p != nil && !s.addsOnlySalt(p, d, now) {
			continue
		}
		if to == nil {
			s.Batches.findHeader(&d, now)
			to = s.groupFor(d, onward)
		}
		s.lastServers.remove(hash, d.Server.ID)
		s.Batches.hold(d.Slice, d.header)
		if p == nil {
			p = new(Pointer)
			to.add(p, &p.sliceEntry, uint16(index))
			s.objects.insert(hash, p)
			added = added.plus(pointerLoad, 1)
		} else {
			to.add(p, p.addEntry(), uint16(index))
		}
		sum = sum.Plus(d.header.termOf(key, d.Salt, d.Roots))
		added = added.plus(d.Slice.entryLoad(), 1).plus(placeLoad, 1)
		stored[i] = p
	}
	if added.pointers > 0 {
		s.Batches.extendExpiry(d.header, now.Add(d.TTLLeft))
	}
	if to == nil {
		return stored
	}
	s.quota.countNew(d, added)
	for _, l := range to.places {
		l.branch.len += added.places
		l.branch.changeDigest(l.branch.sum.Plus(sum))
	}
	s.Branches.setDeadline(to.places[0].branch, d.Deadline)
	return stored
}

// addsOnlySalt reports whether d merely adds another salt, with its proof, to the stored pointer p.
// This is the normal case for this node's own objects, which are stored once per salt.
func (s *Store) addsOnlySalt(p *Pointer, d Deposit, now mono.Time) bool {
	if p.Server != d.Server || d.Server.ID != s.self || p.slice.name != d.Slice.name || p.Expires() <= now {
		return false
	}
	for l := range p.Placements() {
		if l.Salt == d.Salt {
			return false
		}
	}
	slice, _ := p.SliceForSalt(d.Salt)
	return slice == nil && d.Slice.Salt() == d.Salt && p.Latency == 0 && d.Latency <= 0
}

// hasCapacityFor reports whether n more pointers like d are certain to fit. They count twice in the
// check, because a new pointer both raises its sender's use and lowers what is free.
func (s *Store) hasCapacityFor(d Deposit, n int) bool {
	if other := s.servers.at(d.Server.ID); other != nil && other != d.Server {
		return false
	}
	needed := d.Server.load().plus(d.load(), n)
	_, fits := s.quota.fits(d.Server, d.From, needed, s.quota.free().plus(needed, -1))
	return fits || d.Server.ID == s.self
}

// groupFor returns the group for new pointers that are received like d and forwarded to the
// destinations in onward.
func (s *Store) groupFor(d Deposit, onward []Destination) *group {
	s.servers.add(d.Server)
	c := shared{State: d.state(), Latency: max(d.Latency, 0), places: []place{s.source(d)}}
	for _, to := range onward {
		c.places = append(c.places, place{s.Branches.ensure(d.Server, to.Peer, to.Copy, true), d.Salt, d.Roots})
	}
	return d.Slice.groupWith(&d.Slice.lastGroup, d.Server, c)
}
