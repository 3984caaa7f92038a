package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// load measures the store capacity that a set of pointers uses.
type load struct {
	pointers int
	bytes    int // size of their records and proofs, and of their servers' node records
	places   int // incoming placements: one per pointer, branch and salt
	memory   int // estimated resident memory; see memory.go
}

// plus returns l + times*o.
func (l load) plus(o load, times int) load {
	return load{l.pointers + times*o.pointers, l.bytes + times*o.bytes, l.places + times*o.places, l.memory + times*o.memory}
}

// within reports whether no component of l exceeds the corresponding component of limit.
func (l load) within(limit load) bool {
	return l.pointers <= limit.pointers && l.bytes <= limit.bytes && l.places <= limit.places && l.memory <= limit.memory
}

// withinShare reports whether one neighbor may use l while free remains.
func (l load) withinShare(free load) bool {
	l.memory /= memoryShare
	return l.within(free)
}

// tally accounts for the capacity that a store uses. To modify a pointer or a server, subtract it
// from the tally first and add it back afterwards.
type tally struct {
	self          idspace.ID
	bytes         int  // all pointers, and the node records of other servers
	others        load // other servers' pointers, excluding tombstones
	tombstones    load // other servers' tombstones
	ownTombstones load
	// peers is the part of the field others that each neighbor has sent. A pointer with several
	// senders is charged in full to each.
	peers   peerLoads
	reserve reserve // the part of the field others that belongs to services
}

func newTally(self idspace.ID) tally {
	return tally{self: self, peers: peerLoads{}, reserve: reserve{peers: peerLoads{}}}
}

// limited returns the load that counts against the limits.
func (t *tally) limited() load { return t.others.plus(t.reserve.covered(), -1) }

// pointer adds p to the tally if times is 1, and subtracts it if times is -1.
func (t *tally) pointer(p *Pointer, times int) (used load) {
	record := p.recordLoad()
	used = record.plus(placeLoad, p.numIncoming())
	t.bytes += times * used.bytes
	switch {
	case p.Server.ID == t.self && p.State == Withdrawn:
		t.ownTombstones = t.ownTombstones.plus(used, times)
	case p.Server.ID == t.self:
	case p.State == Withdrawn:
		t.tombstones = t.tombstones.plus(used, times)
	default:
		t.others = t.others.plus(used, times)
		if usesReserve(p.slice.app) {
			t.reserve.add(used, times, p.senders()...)
		}
		for l := range p.incoming() {
			by := placeLoad
			if p.firstIncomingFrom(l.branch.Peer) == l {
				by = by.plus(record, 1)
			}
			t.peers.add(l.branch.Peer, by, times)
		}
	}
	return used
}

// run adds (times = 1) or subtracts (times = -1) the slices of r.
func (t *tally) run(r *Run, times int) {
	t.bytes += times * r.used.bytes
	t.others = t.others.plus(r.used, times)
	t.peers.add(r.payer, r.used, times)
}

// server adds (times = 1) or subtracts (times = -1) the node record of sv. Every neighbor that has
// sent a pointer of sv is charged for the record.
func (t *tally) server(sv *Server, times int) {
	if sv.ID == t.self {
		return
	}
	size := sv.load()
	t.bytes += times * size.bytes
	t.others = t.others.plus(size, times)
	if sv.reservedBy != nil {
		t.reserve.add(size, times, *sv.reservedBy)
	}
	for _, peer := range sv.senders() {
		t.peers.add(peer, size, times)
	}
}

// peerLoads maps neighbors to their loads. It has no zero entries.
type peerLoads map[idspace.ID]load

func (l peerLoads) add(peer idspace.ID, by load, times int) {
	if sum := l[peer].plus(by, times); sum != (load{}) {
		l[peer] = sum
	} else {
		delete(l, peer)
	}
}

// senders returns the neighbors that have stored pointers of sv at this node.
func (sv *Server) senders() (peers []idspace.ID) {
	for _, b := range sv.branches {
		if !b.Out && !slices.Contains(peers, b.Peer) {
			peers = append(peers, b.Peer)
		}
	}
	return peers
}
