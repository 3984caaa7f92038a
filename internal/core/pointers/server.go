package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Server is a node that serves objects, and what this node knows about it.
type Server struct {
	ID           idspace.ID
	Record       *wire.SignedRecord // its newest node record: where it can be dialed
	Lease        lease.Seen
	TokenMade    mono.Time  // when its newest token was made, as far as is known
	SlowAfter    uint32     // the newest token that announced rare ones: its index plus one, or zero
	Coord        wire.Coord // its network coordinates when it made its newest token, if they are known
	Doors        []byte     // packed references to neighbors that pass messages on to it, as it says
	DemandToldAt mono.Time  // for package placement: when it last told that its objects are asked for

	node        *wire.NodeRecord // what Record says
	hiddenSince mono.Time        // when it was found dead; zero if it has lived since
	calledDead  mono.Time        // when a neighbor first called it dead; zero likewise
	accusations []accusation     // by the neighbors that called it dead; maxAccusations at most
	held        int              // pointers
	tombstones  int              // of these
	moreEntries []sliceEntry     // of its pointers, all entries but the first; some are free
	freeEntry   int32            // the first free one, numbered like sliceEntry.next
	branches    []*Branch
	headers     map[wire.Sum]*Header // of renewable batches, by their names
}

// accusation is a neighbor's claim that a server is dead.
type accusation struct {
	by      idspace.ID
	open    bool // not refuted yet
	refuted int  // how often the server lived after all
}

const (
	// maxAccusations is how many neighbors' claims about one server are kept. When there are
	// more, the store forgets those of neighbors that have no more pointers of the server here.
	maxAccusations = 16
	// maxRefuted is after how many refuted claims about a server a neighbor is no longer
	// believed.
	maxRefuted = 2
)

// UpdateServer returns the server of a record, and takes the record if it is newer than the known
// one. If no pointers of a server are held, each call returns a new one.
func (s *Store) UpdateServer(id idspace.ID, signed *wire.SignedRecord, node *wire.NodeRecord) *Server {
	sv := s.servers[prefix(id)]
	if sv == nil || sv.ID != id {
		sv = &Server{ID: id}
	}
	if sv.node == nil || node.Newer(sv.node) {
		s.updateRecord(sv, signed, node)
	}
	return sv
}

// Server returns the server of a reference, nil if nothing of it is held.
func (s *Store) Server(ref wire.ServerRef) *Server { return s.servers[ref] }

func prefix(id idspace.ID) wire.ServerRef { return wire.ServerRefTo(id) }

// Seldom reports whether the server reveals tokens at long intervals. If somebody brings the
// newest token without this announcement, it still holds until the next token was due.
func (sv *Server) Seldom() bool {
	index, _, _ := sv.Lease.Newest()
	return sv.SlowAfter > 0 && index+1 <= sv.SlowAfter+lease.Seldom
}

// withoutTombstones is how many pointers count for the limit of the server.
func (sv *Server) withoutTombstones() int { return sv.held - sv.tombstones }

// Zone is the label of the server's location.
func (sv *Server) Zone() string { return sv.node.GetZone() }

// Node is what the newest record of the server says.
func (sv *Server) Node() *wire.NodeRecord { return sv.node }

// Anchor is the anchor of the lease that the newest record names; not ok if it names none.
func (sv *Server) Anchor() (anchor lease.Token, ok bool) {
	if sv.node == nil || len(sv.node.Lease) != lease.Size {
		return anchor, false
	}
	return lease.Token(sv.node.Lease), true
}

// Header is the newest known header of a batch of the server, nil if nothing of the batch is
// held.
func (sv *Server) Header(record *wire.BatchRecord) *Header { return sv.headers[record.Name()] }

// Branches lists the branches of the server in the order in which they were made. The caller must
// not change the list.
func (sv *Server) Branches() []*Branch { return sv.branches }

// Branch returns the branch to or from a peer, nil if there is none.
func (sv *Server) Branch(peer idspace.ID, copy wire.Copy, out bool) *Branch {
	for _, b := range sv.branches {
		if b.Out == out && b.Copy == copy && b.Peer == peer {
			return b
		}
	}
	return nil
}

// CameFrom reports whether a peer has stored any pointer of the server here.
func (sv *Server) CameFrom(peer idspace.ID) bool {
	return slices.ContainsFunc(sv.branches, func(b *Branch) bool { return b.Peer == peer && !b.Out })
}

// SentTo reports whether this node has stored any pointer of the server at a peer.
func (sv *Server) SentTo(peer idspace.ID) bool {
	return slices.ContainsFunc(sv.branches, func(b *Branch) bool { return b.Peer == peer && b.Out })
}

// Alive reports whether nobody has found the server dead.
func (sv *Server) Alive() bool { return sv.hiddenSince == 0 }

// SaidDead reports whether a neighbor has called the server dead.
func (sv *Server) SaidDead() bool { return sv.calledDead != 0 }

// HidePointers hides the live pointers of a server that was found dead, and lists them.
func (s *Store) HidePointers(server idspace.ID, now mono.Time) []*Pointer {
	sv := s.servers[prefix(server)]
	if sv == nil || sv.ID != server || server == s.self {
		return nil
	}
	sv.hiddenSince = max(now, 1)
	return s.changeState(sv, Live, Dead)
}

// RankLast makes the pointers of a server be offered after all others, because a neighbor called
// the server dead. It reports whether this is new, and the neighbor believed.
func (s *Store) RankLast(sv *Server, by idspace.ID, now mono.Time) bool {
	if sv.ID == s.self || !sv.believes(by) || sv.SaidDead() {
		return false
	}
	s.changes++
	sv.calledDead = max(now, 1)
	return true
}

// believes notes a neighbor's claim that the server is dead, and reports whether it counts.
func (sv *Server) believes(by idspace.ID) bool {
	i := slices.IndexFunc(sv.accusations, func(a accusation) bool { return a.by == by })
	if i < 0 {
		if len(sv.accusations) >= maxAccusations {
			sv.accusations = slices.DeleteFunc(sv.accusations, func(a accusation) bool { return !sv.CameFrom(a.by) })
		}
		if i = len(sv.accusations); i >= maxAccusations {
			return false
		}
		sv.accusations = append(sv.accusations, accusation{by: by})
	}
	a := &sv.accusations[i]
	a.open = a.refuted < maxRefuted
	return a.open
}

// RestorePointers takes note of a sign of life that a server gave at a time. If the server was
// called or found dead before that, its pointers are offered as before. It lists those that were
// hidden.
func (s *Store) RestorePointers(sv *Server, lived mono.Time) []*Pointer {
	if sv.SaidDead() && lived > sv.calledDead {
		s.changes++
		sv.calledDead = 0
		for i := range sv.accusations {
			if a := &sv.accusations[i]; a.open {
				a.open, a.refuted = false, a.refuted+1
			}
		}
	}
	if sv.Alive() || lived <= sv.hiddenSince {
		return nil
	}
	sv.hiddenSince = 0
	return s.changeState(sv, Dead, Live)
}

// changeState changes the state of those of a server's pointers that have one state, and lists
// them.
func (s *Store) changeState(sv *Server, from, to State) (changed []*Pointer) {
	s.changes++
	for _, b := range sv.branches {
		for l := range b.All() {
			if l.State == from && l.isFirst() { // it may be on several branches
				changed = append(changed, l.Pointer)
			}
		}
	}
	for _, p := range changed {
		p.group.State = to // the whole group changes
	}
	return changed
}
