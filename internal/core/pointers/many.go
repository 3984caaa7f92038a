package pointers

import (
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Destination is a neighbor to which a pointer is passed on, and as what kind of copy.
type Destination struct {
	Peer idspace.ID
	Copy wire.Copy
}

// PutMany stores many objects of d's slice at once, and passes them on to the same neighbors. It
// does what Put and Lay would do, but once for all what is the same for all: they mostly are new.
// It returns the pointers in the order of their indexes, and nil for each that the caller has to
// Put: those that are held already, all if a limit is near, and all that are withdrawn.
func (s *Store) PutMany(d Deposit, indexes []int32, onward []Destination, now mono.Time) []*Pointer {
	stored := make([]*Pointer, len(indexes))
	if d.Slice.name == (wire.Sum{}) || d.LifeLeft <= 0 || d.Deadline <= now || !s.hasRoomFor(d, len(indexes)) {
		return stored
	}
	var to *group
	var came load
	var sum wire.Sum
	for i, index := range indexes {
		key := Key{d.Slice.GUID(index), d.Slice.app}
		hash := s.objects.hash(key)
		p := s.objects.first(hash, key)
		if p != nil && !s.addsOnlySalt(p, d, now) {
			continue
		}
		if to == nil {
			s.findHeader(&d, now)
			to = s.groupFor(d, onward)
		}
		s.lastServers.remove(hash, d.Server.ID)
		s.hold(d.Slice, d.header)
		if p == nil {
			p = new(Pointer)
			to.add(p, &p.sliceEntry, uint16(index))
			s.objects.insert(hash, p)
			came.pointers++
		} else {
			to.add(p, p.addEntry(), uint16(index))
		}
		sum = sum.Plus(d.header.termOf(key, d.Salt, d.Roots))
		came.bytes, came.places = came.bytes+d.Slice.bytesEach, came.places+1
		stored[i] = p
	}
	if came.pointers > 0 {
		s.expiries.set(d.header, max(d.header.at, now.Add(d.LifeLeft)))
	}
	if to == nil {
		return stored
	}
	s.countNew(d, came)
	for _, l := range to.places {
		l.branch.len += came.places
		l.branch.changeDigest(l.branch.sum.Plus(sum))
	}
	s.setDeadline(to.places[0].branch, d.Deadline)
	return stored
}

// addsOnlySalt reports whether a deposit only puts p on branches under one more salt, with a
// proof of its own. This happens to the objects that this node serves.
func (s *Store) addsOnlySalt(p *Pointer, d Deposit, now mono.Time) bool {
	if p.Server != d.Server || d.Server.ID != s.self || p.slice.name != d.Slice.name || p.Expires() <= now {
		return false
	}
	for l := range p.Placements() {
		if l.Salt == d.Salt {
			return false
		}
	}
	slice, _ := p.SliceUnder(d.Salt)
	return slice == nil && d.Slice.Salt() == d.Salt && p.Latency == 0 && d.Latency <= 0
}

// hasRoomFor reports whether there surely is room for n pointers like d. Each takes up room, and
// also lowers what its sender may take up: so it counts twice.
func (s *Store) hasRoomFor(d Deposit, n int) bool {
	if other := s.servers[prefix(d.Server.ID)]; other != nil && other != d.Server {
		return false
	}
	takes := load{n, n*d.Slice.bytesEach + d.Server.size(), n}
	return d.Server.ID == s.self ||
		d.Server.withoutTombstones()+n <= s.limits.PerServer && s.peers[d.From].plus(takes, 2).within(s.free())
}

// groupFor is the group of pointers that come along d's branch and go on to these neighbors.
func (s *Store) groupFor(d Deposit, onward []Destination) *group {
	s.remember(d.Server)
	c := shared{State: d.state(), Latency: max(d.Latency, 0), places: []place{s.source(d)}}
	for _, to := range onward {
		c.places = append(c.places, place{s.branch(d.Server, to.Peer, to.Copy, true), d.Salt, d.Roots})
	}
	return d.Slice.groupWith(&d.Slice.lastGroup, d.Server, c)
}
