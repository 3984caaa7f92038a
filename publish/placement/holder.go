package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/window"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// holders tracks the neighbors at which this node stores pointers or runs. It sends them digests,
// has them confirm what was sent, and limits what is unconfirmed (flight.go).
//
// Invariant: a neighbor has at most one holder, and timerHolders is set while a digest or a
// confirmation is outstanding.
type holders struct {
	perHolder int // Config.Window
	store     *pointers.Store
	links     *links.Table
	timers    *timers
	leases    *leases
	isDialed  func(peer idspace.ID) bool // whether peer is a direct replica

	all      []*holder     // sorted by peer ID
	window   window.Window // the congestion window
	inFlight int           // sum of flight.shared over all holders
}

// holder is the send state for a neighbor at which this node stores, or is about to store,
// pointers.
type holder struct {
	peer idspace.ID
	// branches are the sets of pointers that this node has stored at peer, one per server and kind of
	// copy. An empty branch stays until peer has been told that it is empty.
	branches []*pointers.Branch
	queue    []*pendingSend // filled and drained by the outbox
	// sendAfter is the earliest time at which queue may be sent. The value forever blocks the queue
	// until unblockQueues is called.
	sendAfter   mono.Time
	headers     []pendingHeader // renewed headers, sent ahead of the queue
	flight      *flight         // the unconfirmed sends; nil if there are none
	lastRefresh mono.Time       // when digests were last sent
	nextRefresh mono.Time       // when digests are due next
	deadServers []byte          // packed IDs of servers to report to peer as dead
	// handOverGeneration is the generation that peer had when a hand-over to it last completed.
	handOverGeneration uint64
	// mismatchPending is set if peer reported a digest mismatch while sends were outstanding. Digests
	// are resent once the sends are confirmed.
	mismatchPending bool

	// The remaining fields are for runs (see offers).
	offers     []*offer
	transfers  []*transfer
	awaitsTurn bool   // h is in offers.sending
	generation uint64 // of peer, when it was offered them
}

func (hs *holders) search(peer idspace.ID) (at int, found bool) {
	return slices.BinarySearchFunc(hs.all, peer, func(h *holder, id idspace.ID) int { return idspace.Compare(h.peer, id) })
}

// ensure returns the holder state for peer, creating it if necessary.
func (hs *holders) ensure(peer idspace.ID) *holder {
	at, found := hs.search(peer)
	if !found {
		hs.all = slices.Insert(hs.all, at, &holder{peer: peer, nextRefresh: forever})
	}
	return hs.all[at]
}

// find returns the holder state for peer, or nil.
func (hs *holders) find(peer idspace.ID) *holder {
	if at, found := hs.search(peer); found {
		return hs.all[at]
	}
	return nil
}

// isNeighbor reports whether either end uses a link to peer. A link that is only requested does not
// count, because a node that has left is probed again whenever gossip still names it.
func (hs *holders) isNeighbor(peer idspace.ID) bool {
	l := hs.links.Link(peer)
	return l != nil && l.Mutual() != wire.Use_USE_NONE
}

// responds reports whether a holder is worth waiting for.
func (hs *holders) responds(peer idspace.ID) bool {
	return (hs.links.Link(peer) != nil || hs.isDialed(peer)) && !hs.links.Suspect(peer)
}

// addBranch registers an outgoing branch with its holder, unless it is already registered.
func (hs *holders) addBranch(b *pointers.Branch) {
	if h := hs.ensure(b.Peer); !slices.Contains(h.branches, b) {
		h.branches = append(h.branches, b)
	}
}

// oneBranchPerPeer returns, for each neighbor, the first outgoing branch of sv that satisfies
// match.
func oneBranchPerPeer(sv *pointers.Server, match func(*pointers.Branch) bool) (list []*pointers.Branch) {
	for _, b := range sv.Branches() {
		if b.Out && match(b) && !slices.ContainsFunc(list, func(o *pointers.Branch) bool { return o.Peer == b.Peer }) {
			list = append(list, b)
		}
	}
	return list
}

// scheduleRefresh schedules the next digests to the holder h. They are due half a lease period
// after the previous ones, so that the digests of several servers share a message. The wait is
// three times as long if slowRate is set, that is, if the pointers' server renews its lease at the
// slow rate of a low-churn overlay.
func (hs *holders) scheduleRefresh(e env.Env, h *holder, slowRate bool) {
	wait := lease.Period / 2
	if slowRate {
		wait *= 3
	}
	hs.refreshBy(e, h, max(e.Now().Add(coalesceDelay), h.lastRefresh.Add(wait)))
}

// refreshSoon schedules sending digests to h within coalesceDelay. It is used when the holder's
// pointers are known to be out of date.
func (hs *holders) refreshSoon(e env.Env, h *holder) {
	hs.refreshBy(e, h, max(e.Now().Add(coalesceDelay), h.lastRefresh.Add(coalesceDelay)))
}

// refreshBy schedules sending digests to h no later than at.
func (hs *holders) refreshBy(e env.Env, h *holder, at mono.Time) {
	h.nextRefresh = min(h.nextRefresh, at)
	hs.timers.arm(e, timerHolders, h.nextRefresh)
}

// refreshAll schedules sending h the digests of all its branches, changed or not. It is used when h
// may have lost its pointers. That happens if h is rejoining, or if h is a router from which this
// client was cut off for minutes.
func (hs *holders) refreshAll(e env.Env, h *holder) {
	for _, b := range h.branches {
		b.Changed = true
	}
	hs.refreshSoon(e, h)
}

// onTimer handles timerHolders. It sends the digests that are due, retries overdue confirmation
// requests, and deletes holders that have no branches or pending sends.
func (hs *holders) onTimer(e env.Env) {
	now, next := e.Now(), forever
	for _, h := range hs.all {
		if h.nextRefresh <= now {
			hs.sendDigests(e, h)
		}
		if f := h.flight; f != nil && f.retryAt <= now {
			hs.retryConfirm(e, h)
		}
		next = min(next, h.nextRefresh)
		if h.flight != nil {
			next = min(next, h.flight.retryAt)
		}
		if len(h.queue) > 0 && h.sendAfter > now {
			next = min(next, h.sendAfter)
		}
	}
	hs.all = slices.DeleteFunc(hs.all, func(h *holder) bool {
		return len(h.branches)+len(h.queue)+len(h.headers) == 0 && h.flight == nil && !h.awaitsTurn
	})
	if next < forever {
		hs.timers.arm(e, timerHolders, next)
	}
}

// sendDigests sends h a digest for each branch whose contents or lease token have changed. A branch
// with queued pointers is skipped, because the digest cannot match until they are sent. An empty
// branch is deleted once its digest is sent.
func (hs *holders) sendDigests(e env.Env, h *holder) {
	h.lastRefresh, h.nextRefresh = e.Now(), forever
	if link := hs.links.Link(h.peer); link != nil && len(h.branches) > 0 && e.Now().Sub(link.Heard) > holderIdleTimeout {
		e.Post(&env.Unheard{Peer: h.peer})
	}
	var digests []byte
	for _, b := range slices.Clone(h.branches) {
		if !hs.needsRefresh(e, b) || (b.Unsent > 0 && b.Len() > 0) {
			continue
		}
		digests = hs.appendDigest(e, digests, b)
		if len(digests) >= maxDigestBytes {
			e.Send(h.peer, &wire.Refresh{Branches: digests})
			digests = nil
		}
		if b.Len() == 0 {
			h.branches = slices.DeleteFunc(h.branches, func(o *pointers.Branch) bool { return o == b })
			hs.store.Branches.Forget(b)
		}
	}
	if len(digests) > 0 {
		e.Send(h.peer, &wire.Refresh{Branches: digests})
	}
}

// holderIdleTimeout is how long this node may hear nothing from a holder before it asks for a
// liveness check (env.Unheard). Holders do not reply to matching digests, so a holder's death could
// otherwise go unnoticed and leave its pointers unreachable.
const holderIdleTimeout = lease.Period * 3 / 2

// maxDigestBytes limits the branch digests in one Refresh to half of what the wire format allows.
const maxDigestBytes = wire.MaxBranches * wire.BranchSize / 2

// needsRefresh reports whether a digest of b must be sent to its peer: b is empty, b has changed,
// or the server has a new lease token. Once the server's newest token has expired, only the digest
// of an empty branch is sent.
func (hs *holders) needsRefresh(e env.Env, b *pointers.Branch) bool {
	index, _, ok := b.Server.Lease.Newest()
	if b.Len() == 0 {
		return true
	}
	return ok && hs.leases.tokenAge(e, b.Server) < lease.PointerTTL(b.Server.SlowRate()) && (b.Changed || b.SentToken != index+1)
}

// appendDigest appends the wire encoding of b's digest to packed, and marks the digest as sent.
func (hs *holders) appendDigest(e env.Env, packed []byte, b *pointers.Branch) []byte {
	index, token, _ := b.Server.Lease.Newest()
	b.SentToken, b.Changed = index+1, false
	count, sum := b.Digest()
	return wire.AppendBranch(packed, wire.Branch{
		Server: wire.ServerRefTo(b.Server.ID), Copy: b.Copy, Count: count, Sum: sum, Index: index, Token: token,
		Age: hs.leases.tokenAge(e, b.Server), Seldom: b.Server.SlowRate(), Coord: hs.leases.coordOf(b.Server),
	})
}
