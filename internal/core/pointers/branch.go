package pointers

import (
	"iter"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Branch is the set of one server's pointers that passed between this node and one neighbor, as one
// kind of copy. On an incoming branch, the neighbor has stored the pointers at this node. On an
// outgoing branch, this node has stored them at the neighbor. Both nodes keep a digest of the set
// and compare the digests to detect loss. Across the overlay, a server's branches form a tree from
// the server to the roots of its objects.
//
// Each incoming branch has its own deadline. With one deadline per server, a holder would keep
// stale pointers for as long as it held any other object of that server.
type Branch struct {
	timed // entry in Store.deadlines; used only for incoming branches

	Server *Server
	Peer   idspace.ID // the other end; this node itself for its own objects
	Copy   wire.Copy
	Out    bool // true for an outgoing branch

	// The fields from SentToken to Sent are maintained by package placement.

	SentToken     uint32 // 1 + index of the last lease token sent to Peer
	Changed       bool   // the digest has changed since it was last sent
	Unsent        int    // number of pointers queued for Peer
	Listings      int    // fingerprint lists exchanged since ListingsSince, for rate limiting
	ListingsSince mono.Time
	MismatchSince mono.Time  // when the repair of this large branch was first postponed
	MismatchSum   wire.Sum   // the local digest at the last reported mismatch
	OpenListings  int        // Listing messages that Peer may still answer with Wanted
	Known, Sent   ServerInfo // what Peer is known to have, and what was last sent to it

	sources []*Source       // of an incoming branch of runs; unordered, indexed by Source.inBranch
	groups  []branchEntry   // unordered; indexed by group.onBranch
	headers map[*Header]int // number of groups under each renewable batch header
	len     int             // number of pointers, counted once per salt, or of offers
	sum     wire.Sum
}

// branchEntry is an element of Branch.groups: a group of pointers that is on the branch, and the
// index in group.places that refers back to the branch.
type branchEntry struct {
	*group
	place int
}

// ServerInfo is the information about a server that accompanies a deposit: its node record and its
// packed relay neighbors.
type ServerInfo struct {
	Record *wire.SignedRecord
	Relays string
}

// Deadline returns the time at which the pointers of an incoming branch expire.
func (b *Branch) Deadline() mono.Time { return b.at }

// Digest returns the checksum of b: the number of pointers, counted once per salt, and the sum of
// their hashes. If the neighbor is in sync, it computes the same digest.
func (b *Branch) Digest() (count uint32, sum wire.Sum) { return uint32(b.len), b.sum }

// Len returns the number of pointers on b. A pointer counts once for each of its salts.
func (b *Branch) Len() int { return b.len }

// Any returns an arbitrary placement on b, which must not be empty.
func (b *Branch) Any() Placement {
	g := b.groups[len(b.groups)-1]
	return Placement{g.pointers[len(g.pointers)-1], g.places[g.place]}
}

// All iterates over the placements on b. The branch must not be modified during the iteration.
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

// Has reports whether b has any pointers of the batch with header h. It is always false for a
// header that is not renewable.
func (b *Branch) Has(h *Header) bool { return b.headers[h] > 0 }

// Headers iterates over the renewable headers of the pointers on b, in unspecified order.
func (b *Branch) Headers() iter.Seq[*Header] { return maps.Keys(b.headers) }

// changeDigest sets the digest sum. It marks an outgoing branch as changed, so that the new digest
// is sent to the peer.
func (b *Branch) changeDigest(sum wire.Sum) {
	b.sum = sum
	b.Changed = b.Changed || b.Out
}

// countGroup adds delta (1 or -1) to the number of pointer groups on b that belong to the batch
// with header h. The header's hash is part of b's digest while that number is positive. Headers
// that are not renewable are ignored.
func (b *Branch) countGroup(h *Header, delta int) {
	if !h.renewable() {
		return
	}
	if b.headers == nil {
		b.headers = make(map[*Header]int)
	}
	before := b.headers[h]
	b.headers[h] = before + delta
	switch {
	case before == 0:
		b.sum = b.sum.Plus(h.term())
	case before+delta == 0:
		b.sum = b.sum.Minus(h.term())
		delete(b.headers, h)
	}
}

// branch returns the branch of sv to or from peer, creating it if necessary.
func (s *Store) branch(sv *Server, peer idspace.ID, copy wire.Copy, out bool) *Branch {
	b := sv.Branch(peer, copy, out)
	if b == nil {
		if !out && sv.ID != s.self && !sv.ReceivedFrom(peer) {
			s.charge(peer, sv.load(), 1)
		}
		b = &Branch{Server: sv, Peer: peer, Copy: copy, Out: out}
		sv.branches = append(sv.branches, b)
	}
	return b
}

// deleteBranch deletes the empty branch b. It also deletes b.Server from the store if that server
// has no pointers or branches left.
func (s *Store) deleteBranch(b *Branch) {
	s.deadlines.remove(b)
	sv := b.Server
	sv.branches = slices.DeleteFunc(sv.branches, func(o *Branch) bool { return o == b })
	if !b.Out && sv.ID != s.self && !sv.ReceivedFrom(b.Peer) {
		s.charge(b.Peer, sv.load(), -1)
	}
	s.deleteServerIfUnused(sv)
}

// Emptied returns the outgoing branches that have become empty since the last call, for example
// through expiry or eviction. The caller must notify their peers and then call ForgetBranch.
func (s *Store) Emptied() (emptied []*Branch) {
	emptied, s.emptied = s.emptied, nil
	return emptied
}

// ForgetBranch deletes b if it is an empty outgoing branch. Call it after notifying the peer.
func (s *Store) ForgetBranch(b *Branch) {
	if b.Out && b.len == 0 {
		s.changes++
		s.deleteBranch(b)
	}
}

// ExtendDeadline moves the deadline of an incoming branch to until, if that is later.
func (s *Store) ExtendDeadline(b *Branch, until mono.Time) {
	if until > b.at && b.pos != 0 {
		s.changes++
		s.deadlines.set(b, until)
	}
}
