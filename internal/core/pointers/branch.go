package pointers

import (
	"iter"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Branch is the pointers of one server that one neighbor has stored here, or that this node has
// stored there, as copies of one kind. The branches of a server form a tree, from the server to
// the roots of its objects. Both ends compare digests of what is on the branch.
//
// The deadline belongs to an incoming branch and not to the server: a holder that still has other
// objects of the server would keep stale pointers for ever.
type Branch struct {
	timed // in Store.deadlines, if the branch is incoming: when its pointers are forgotten

	Server *Server
	Peer   idspace.ID // this node itself for the objects that it serves
	Copy   wire.Copy
	Out    bool // stored there, not here

	// The fields from ToldToken to Sent belong to package placement.

	ToldToken     uint32 // the last token that the peer was told: its index plus one
	Changed       bool   // the digest has changed since then
	Unsent        int    // pointers that are still to be sent to the peer
	Listings      int    // how often the peer has asked for a listing since ListingsSince
	ListingsSince mono.Time
	DifferedAt    mono.Time    // since when the peer says that a large branch differs, and was not sent a listing
	DifferedSum   wire.Sum     // the digest of which it said so last
	Unanswered    int          // parts of the last listing that the peer may still answer
	Known, Sent   Introduction // what the peer knows about the server, and what it was sent last

	groups  []branchEntry   // in no order; group.onBranch is the index
	headers map[*Header]int // how many of the groups belong to a renewable batch
	len     int             // pointers, once for each salt
	sum     wire.Sum
}

// branchEntry is a group on a branch, by one of the group's places.
type branchEntry struct {
	*group
	place int
}

// Introduction is what a deposit says about its server.
type Introduction struct {
	Record *wire.SignedRecord
	Doors  string
}

// Deadline is when the pointers of an incoming branch are forgotten.
func (b *Branch) Deadline() mono.Time { return b.at }

// Digest is what both ends of a branch should agree on.
func (b *Branch) Digest() (count uint32, sum wire.Sum) { return uint32(b.len), b.sum }

// Len is the number of pointers on b; each counts once for each of its salts there.
func (b *Branch) Len() int { return b.len }

// Any is one of the placements on b.
func (b *Branch) Any() Placement {
	g := b.groups[len(b.groups)-1]
	return Placement{g.pointers[len(g.pointers)-1], g.places[g.place]}
}

// All lists the placements on b. None may be added or removed meanwhile.
func (b *Branch) All() iter.Seq[Placement] {
	return func(yield func(Placement) bool) {
		for _, g := range b.groups {
			for _, p := range g.pointers {
				if !yield(Placement{p, g.places[g.place]}) {
					return
				}
			}
		}
	}
}

// Has reports whether pointers of a header's batch are on the branch.
func (b *Branch) Has(h *Header) bool { return b.headers[h] > 0 }

// Headers lists the renewable headers of the pointers on the branch, in no order.
func (b *Branch) Headers() iter.Seq[*Header] { return maps.Keys(b.headers) }

// changeDigest sets the digest. The peer of an outgoing branch is to be told.
func (b *Branch) changeDigest(sum wire.Sum) {
	b.sum = sum
	b.Changed = b.Changed || b.Out
}

// countGroup notes that the branch has one more group of a header, or one less.
func (b *Branch) countGroup(h *Header, by int) {
	if !h.renewable() {
		return
	}
	if b.headers == nil {
		b.headers = make(map[*Header]int)
	}
	before := b.headers[h]
	switch b.headers[h] = before + by; {
	case before == 0:
		b.sum = b.sum.Plus(h.term())
	case before+by == 0:
		b.sum = b.sum.Minus(h.term())
		delete(b.headers, h)
	}
}

// branch returns the branch of a server to or from a peer, which it makes if there is none.
func (s *Store) branch(sv *Server, peer idspace.ID, copy wire.Copy, out bool) *Branch {
	b := sv.Branch(peer, copy, out)
	if b == nil {
		if !out && sv.ID != s.self && !sv.CameFrom(peer) {
			s.charge(peer, load{bytes: sv.size()}, 1)
		}
		b = &Branch{Server: sv, Peer: peer, Copy: copy, Out: out}
		sv.branches = append(sv.branches, b)
	}
	return b
}

// cut forgets an empty branch.
func (s *Store) cut(b *Branch) {
	s.deadlines.remove(b)
	sv := b.Server
	sv.branches = slices.DeleteFunc(sv.branches, func(o *Branch) bool { return o == b })
	if !b.Out && sv.ID != s.self && !sv.CameFrom(b.Peer) {
		s.charge(b.Peer, load{bytes: sv.size()}, -1)
	}
	s.forget(sv)
}

// Emptied lists, once, the outgoing branches that have become empty because pointers ran out or
// gave way to others. The caller tells their peers, and then calls ForgetBranch.
func (s *Store) Emptied() (emptied []*Branch) {
	emptied, s.emptied = s.emptied, nil
	return emptied
}

// ForgetBranch forgets an outgoing branch if it is empty. Its peer knows that.
func (s *Store) ForgetBranch(b *Branch) {
	if b.Out && b.len == 0 {
		s.changes++
		s.cut(b)
	}
}

// ExtendDeadline puts off the deadline of an incoming branch.
func (s *Store) ExtendDeadline(b *Branch, until mono.Time) {
	if until > b.at && b.pos != 0 {
		s.changes++
		s.deadlines.set(b, until)
	}
}
