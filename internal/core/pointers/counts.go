package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// load is what pointers take up.
type load struct {
	pointers int
	bytes    int // of their records and proofs, and of the records of their servers
	places   int // on incoming branches
}

// plus adds another load so many times.
func (l load) plus(o load, times int) load {
	return load{l.pointers + times*o.pointers, l.bytes + times*o.bytes, l.places + times*o.places}
}

// within reports whether no part of l is above that of a limit.
func (l load) within(limit load) bool {
	return l.pointers <= limit.pointers && l.bytes <= limit.bytes && l.places <= limit.places
}

// tally counts what a store holds. Whoever changes a pointer or a server takes it out of the
// tally first, and adds it again afterwards.
type tally struct {
	self       idspace.ID
	bytes      int                 // of all pointers, and of all servers but this node
	others     load                // the pointers of other servers, without tombstones
	tombstones load                // those of other servers
	peers      map[idspace.ID]load // others, by the neighbors that sent them: each counts in full
}

// pointer adds p so many times: 1 or -1.
func (t *tally) pointer(p *Pointer, times int) {
	takes := load{pointers: 1, bytes: p.size(), places: p.timesReceived()}
	t.bytes += times * takes.bytes
	switch {
	case p.Server.ID == t.self:
	case p.State == Withdrawn:
		t.tombstones = t.tombstones.plus(takes, times)
	default:
		t.others = t.others.plus(takes, times)
		for l := range p.received() {
			by := load{places: 1}
			if p.firstReceived(l.branch.Peer) == l {
				by.pointers, by.bytes = 1, takes.bytes
			}
			t.charge(l.branch.Peer, by, times)
		}
	}
}

// server adds the record of a server so many times. Each neighbor that sent a pointer to it is
// charged for the record.
func (t *tally) server(sv *Server, times int) {
	if sv.ID == t.self {
		return
	}
	size := load{bytes: sv.size()}
	t.bytes += times * size.bytes
	t.others = t.others.plus(size, times)
	for _, peer := range sv.senders() {
		t.charge(peer, size, times)
	}
}

// charge adds to what a neighbor has sent.
func (t *tally) charge(peer idspace.ID, by load, times int) {
	if sum := t.peers[peer].plus(by, times); sum != (load{}) {
		t.peers[peer] = sum
	} else {
		delete(t.peers, peer)
	}
}

// count adds a pointer to all counters, or takes it out: times is 1 or -1.
func (s *Store) count(p *Pointer, times int) {
	s.tally.pointer(p, times)
	p.Server.held += times
	if p.State == Withdrawn {
		p.Server.tombstones += times
	}
}

// countNew counts new pointers of one group, and further proofs, that came in a deposit.
func (s *Store) countNew(d Deposit, came load) {
	s.bytes += came.bytes
	if d.Server.held += came.pointers; d.Server.ID != s.self {
		s.others = s.others.plus(came, 1)
		s.charge(d.From, came, 1)
	}
}

// senders lists the neighbors that sent any pointer of the server.
func (sv *Server) senders() (peers []idspace.ID) {
	for _, b := range sv.branches {
		if !b.Out && !slices.Contains(peers, b.Peer) {
			peers = append(peers, b.Peer)
		}
	}
	return peers
}

// size is how many bytes the record of the server takes.
func (sv *Server) size() int { return sv.Record.Size() }

// updateRecord takes the newer record of a server, unless there is no room for it.
func (s *Store) updateRecord(sv *Server, signed *wire.SignedRecord, node *wire.NodeRecord) {
	known := s.servers[prefix(sv.ID)] == sv
	if grows := signed.Size() - sv.size(); known && sv.ID != s.self && grows > 0 && s.others.bytes+grows > s.limits.Bytes {
		return
	}
	if known {
		s.changes++
		s.tally.server(sv, -1)
	}
	sv.Record, sv.node = signed, node
	if known {
		s.tally.server(sv, 1)
	}
}

// remember keeps a server of which nothing was held.
func (s *Store) remember(sv *Server) {
	if s.servers[prefix(sv.ID)] == nil {
		s.servers[prefix(sv.ID)] = sv
		s.tally.server(sv, 1)
	}
}

// forget drops a server of which nothing is left.
func (s *Store) forget(sv *Server) {
	if sv.held == 0 && len(sv.branches) == 0 && s.servers[prefix(sv.ID)] == sv {
		s.tally.server(sv, -1)
		delete(s.servers, prefix(sv.ID))
	}
}
