package pointers

import (
	"iter"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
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
	timed // entry in BranchTable.deadlines; used only for incoming branches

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

// Sources returns the sources on an incoming branch.
func (b *Branch) Sources() []*Source { return slices.Clone(b.sources) }

// countOffer adds an offer to the digest of b if times is 1, and subtracts it if times is -1.
func (b *Branch) countOffer(o Offer, times int) {
	term := wire.SumOf(wire.AppendPrint(nil, o.Fingerprint()))
	if times < 0 {
		term = wire.Sum{}.Minus(term)
	}
	b.len += times
	b.changeDigest(b.sum.Plus(term))
}
