package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// BranchTable is the part of a Store that creates and deletes branches, and schedules their
// deadlines. Each Server lists its own branches.
type BranchTable struct {
	self    idspace.ID
	quota   *quota
	servers *serverTable

	deadlines schedule[*Branch] // incoming branches, by deadline
	emptied   []*Branch         // see Emptied
	changes   uint64            // see Store.Changes
}

// ensure returns the branch of sv to or from peer, creating it if necessary.
func (t *BranchTable) ensure(sv *Server, peer idspace.ID, copy wire.Copy, out bool) *Branch {
	b := sv.Branch(peer, copy, out)
	if b == nil {
		if !out && sv.ID != t.self && !sv.ReceivedFrom(peer) {
			t.quota.peers.add(peer, sv.load(), 1)
		}
		b = &Branch{Server: sv, Peer: peer, Copy: copy, Out: out}
		sv.branches = append(sv.branches, b)
	}
	return b
}

// delete deletes the empty branch b. It also deletes b.Server from the store if that server
// has no pointers or branches left.
func (t *BranchTable) delete(b *Branch) {
	t.deadlines.remove(b)
	sv := b.Server
	sv.branches = slices.DeleteFunc(sv.branches, func(o *Branch) bool { return o == b })
	if !b.Out && sv.ID != t.self && !sv.ReceivedFrom(b.Peer) {
		t.quota.peers.add(b.Peer, sv.load(), -1)
	}
	t.servers.deleteIfUnused(sv)
}

// noteEmpty records that the outgoing branch b has become empty.
func (t *BranchTable) noteEmpty(b *Branch) { t.emptied = append(t.emptied, b) }

// Emptied returns the outgoing branches that have become empty since the last call, for example
// through expiry or eviction. The caller must notify their peers and then call Forget.
func (t *BranchTable) Emptied() (emptied []*Branch) {
	emptied, t.emptied = t.emptied, nil
	return emptied
}

// Forget deletes b if it is an empty outgoing branch. Call it after notifying the peer.
func (t *BranchTable) Forget(b *Branch) {
	if b.Out && b.len == 0 {
		t.changes++
		t.delete(b)
	}
}

// setDeadline schedules an incoming branch to expire at until, unless its deadline is already
// later.
func (t *BranchTable) setDeadline(b *Branch, until mono.Time) {
	if until > b.at || b.pos == 0 {
		t.deadlines.set(b, max(until, b.at))
	}
}

// ExtendDeadline moves the deadline of an incoming branch to until, if that is later.
func (t *BranchTable) ExtendDeadline(b *Branch, until mono.Time) {
	if until > b.at && b.pos != 0 {
		t.changes++
		t.deadlines.set(b, until)
	}
}

// AddOffer records that o has been sent to a neighbor, and returns the outgoing branch.
func (t *BranchTable) AddOffer(sv *Server, to Destination, o Offer) *Branch {
	t.changes++
	b := t.ensure(sv, to.Peer, to.Copy, true)
	b.countOffer(o, 1)
	return b
}

// RemoveOffer reverses AddOffer.
func (t *BranchTable) RemoveOffer(b *Branch, o Offer) {
	t.changes++
	b.countOffer(o, -1)
	if b.len == 0 {
		t.noteEmpty(b)
	}
}
