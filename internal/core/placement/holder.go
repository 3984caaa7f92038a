package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// holder is the send state for a neighbor at which this node stores, or is about to store,
// pointers.
type holder struct {
	peer idspace.ID
	// branches are the sets of pointers that this node has stored at peer, one per server and kind of
	// copy. An empty branch stays until peer has been told that it is empty.
	branches []*pointers.Branch
	queue    []*pendingSend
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

	// The remaining fields are for runs.
	offers     []*offer
	transfers  []*transfer
	awaitsTurn bool   // h is in runs.sending
	generation uint64 // of peer, when it was offered them
}

func (pl *Placer) searchHolder(peer idspace.ID) (at int, found bool) {
	return slices.BinarySearchFunc(pl.holders, peer, func(h *holder, id idspace.ID) int { return idspace.Compare(h.peer, id) })
}

// holder returns the holder state for peer, creating it if necessary.
func (pl *Placer) holder(peer idspace.ID) *holder {
	at, found := pl.searchHolder(peer)
	if !found {
		pl.holders = slices.Insert(pl.holders, at, &holder{peer: peer, nextRefresh: forever})
	}
	return pl.holders[at]
}

// findHolder returns the holder state for peer, or nil.
func (pl *Placer) findHolder(peer idspace.ID) *holder {
	if at, found := pl.searchHolder(peer); found {
		return pl.holders[at]
	}
	return nil
}

// isNeighbor reports whether either end uses a link to peer. A link that is only requested does not
// count, because a node that has left is probed again whenever gossip still names it.
func (pl *Placer) isNeighbor(peer idspace.ID) bool {
	l := pl.Links.Link(peer)
	return l != nil && l.Mutual() != wire.Use_USE_NONE
}

// addBranch registers an outgoing branch with its holder, unless it is already registered.
func (pl *Placer) addBranch(b *pointers.Branch) {
	if h := pl.holder(b.Peer); !slices.Contains(h.branches, b) {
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

// enqueue queues the pointer of l for the neighbor at which l places it. The next flush sends the
// pointer, unless sends are being held back until a whole batch is stored.
func (pl *Placer) enqueue(l pointers.Placement) {
	b := l.CurrentBranch()
	if b == nil || !b.Out {
		return
	}
	h := pl.holder(b.Peer)
	switch {
	case !pl.coalescing:
		h.sendAfter = 0
	case h.sendAfter > 0 || len(h.queue) == 0:
		h.sendAfter = forever
	}
	h.add(pl.ensurePending(l), false)
}

// enqueueLater is like enqueue, but delays the send by up to coalesceDelay. It is used for off-path
// copies, which are not urgent. The delay lets objects that are published together share a message.
// It also avoids sending a copy whose destination changes meanwhile, which is common while the
// routing tables fill.
func (pl *Placer) enqueueLater(e env.Env, l pointers.Placement) {
	b := l.CurrentBranch()
	if b == nil || !b.Out {
		return
	}
	h := pl.holder(b.Peer)
	if len(h.queue) == 0 {
		h.sendAfter = e.Now().Add(coalesceDelay)
		pl.arm(e, timerHolders, h.sendAfter)
	}
	h.add(pl.ensurePending(l), b.Copy != wire.Copy_COPY_PATH)
}

// beginCoalescing holds back the pointers that are queued before endCoalescing, so that more can
// share a message. They stay queued until unblockQueues.
func (pl *Placer) beginCoalescing() { pl.coalescing = true }

func (pl *Placer) endCoalescing() { pl.coalescing = false }

// unblockQueues lets the next flush send what was queued while coalescing.
func (pl *Placer) unblockQueues() {
	for _, h := range pl.holders {
		if h.sendAfter == forever {
			h.sendAfter = 0
		}
	}
}

// add appends x to the send queue unless it is already queued.
func (h *holder) add(x *pendingSend, neverSent bool) {
	if !x.queued {
		x.queued, x.neverSent = true, neverSent
		x.Branch().Unsent++
		h.queue = append(h.queue, x)
	}
}

// flush ends a step by sending the pointers, offers and slices that the parts have queued. It also
// schedules a digest for each outgoing branch that has become empty, so that the neighbor drops its
// copies and the branch can be deleted.
func (pl *Placer) flush(e env.Env) {
	e = pl.withDialing(e)
	pl.flushQueues(e, urgency{leaving: pl.frozen, handingOver: pl.handingOver()})
	pl.flushRuns(e)
	for _, b := range pl.Store.Emptied() {
		pl.refreshSoon(e, pl.holder(b.Peer))
	}
}

// urgency holds the reasons for which a send must not be delayed.
type urgency struct {
	leaving     bool // copies do not wait for others to share a message
	handingOver bool // every send is confirmed, and none is left to the next digest
}

// flushQueues sends each neighbor as many queued pointers as the windows allow, and any pending
// reports of dead servers.
func (pl *Placer) flushQueues(e env.Env, u urgency) {
	for _, h := range pl.holders {
		for before := -1; before != len(h.queue)+len(h.headers) && pl.mayFlush(e, h, u); {
			before = len(h.queue) + len(h.headers)
			pl.sendQueued(e, h, u)
		}
		if len(h.deadServers) > 0 {
			e.Send(h.peer, &wire.Refresh{Dead: h.deadServers})
			h.deadServers = nil
		}
	}
}

func (pl *Placer) mayFlush(e env.Env, h *holder, u urgency) bool {
	return (len(h.queue) > 0 && h.isDue(e, u) || len(h.headers) > 0) && pl.capacity(h) >= pl.minCapacity(h)
}

// isDue reports whether the queue of h may be sent. A node that is leaving does not wait for more
// copies to share the message.
func (h *holder) isDue(e env.Env, u urgency) bool {
	return h.sendAfter <= e.Now() || u.leaving && h.sendAfter != forever
}

// scheduleRefresh schedules the next digests to the holder h. They are due half a lease period
// after the previous ones, so that the digests of several servers share a message. The wait is
// three times as long if slowRate is set, that is, if the pointers' server renews its lease at the
// slow rate of a low-churn overlay.
func (pl *Placer) scheduleRefresh(e env.Env, h *holder, slowRate bool) {
	wait := lease.Period / 2
	if slowRate {
		wait *= 3
	}
	pl.refreshBy(e, h, max(e.Now().Add(coalesceDelay), h.lastRefresh.Add(wait)))
}

// refreshSoon schedules sending digests to h within coalesceDelay. It is used when the holder's
// pointers are known to be out of date.
func (pl *Placer) refreshSoon(e env.Env, h *holder) {
	pl.refreshBy(e, h, max(e.Now().Add(coalesceDelay), h.lastRefresh.Add(coalesceDelay)))
}

// refreshBy schedules sending digests to h no later than at.
func (pl *Placer) refreshBy(e env.Env, h *holder, at mono.Time) {
	h.nextRefresh = min(h.nextRefresh, at)
	pl.arm(e, timerHolders, h.nextRefresh)
}

// refreshAll schedules sending h the digests of all its branches, changed or not. It is used when h
// may have lost its pointers. That happens if h is rejoining, or if h is a router from which this
// client was cut off for minutes.
func (pl *Placer) refreshAll(e env.Env, h *holder) {
	for _, b := range h.branches {
		b.Changed = true
	}
	pl.refreshSoon(e, h)
}

// onHolders handles timerHolders. It sends the digests that are due, retries overdue confirmation
// requests, and deletes holders that have no branches or pending sends.
func (pl *Placer) onHolders(e env.Env) {
	now, next := e.Now(), forever
	for _, h := range pl.holders {
		if h.nextRefresh <= now {
			pl.sendDigests(e, h)
		}
		if f := h.flight; f != nil && f.retryAt <= now {
			pl.retryConfirm(e, h)
		}
		next = min(next, h.nextRefresh)
		if h.flight != nil {
			next = min(next, h.flight.retryAt)
		}
		if len(h.queue) > 0 && h.sendAfter > now {
			next = min(next, h.sendAfter)
		}
	}
	pl.holders = slices.DeleteFunc(pl.holders, func(h *holder) bool {
		return len(h.branches)+len(h.queue)+len(h.headers) == 0 && h.flight == nil && !h.awaitsTurn
	})
	if next < forever {
		pl.arm(e, timerHolders, next)
	}
}

// sendDigests sends h a digest for each branch whose contents or lease token have changed. A branch
// with queued pointers is skipped, because the digest cannot match until they are sent. An empty
// branch is deleted once its digest is sent.
func (pl *Placer) sendDigests(e env.Env, h *holder) {
	h.lastRefresh, h.nextRefresh = e.Now(), forever
	if link := pl.Links.Link(h.peer); link != nil && len(h.branches) > 0 && e.Now().Sub(link.Heard) > holderIdleTimeout {
		e.Post(&env.Unheard{Peer: h.peer})
	}
	var digests []byte
	for _, b := range slices.Clone(h.branches) {
		if !pl.needsRefresh(e, b) || b.Unsent > 0 && b.Len() > 0 {
			continue
		}
		digests = pl.appendDigest(e, digests, b)
		if len(digests) >= maxDigestBytes {
			e.Send(h.peer, &wire.Refresh{Branches: digests})
			digests = nil
		}
		if b.Len() == 0 {
			h.branches = slices.DeleteFunc(h.branches, func(o *pointers.Branch) bool { return o == b })
			pl.Store.ForgetBranch(b)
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
func (pl *Placer) needsRefresh(e env.Env, b *pointers.Branch) bool {
	index, _, ok := b.Server.Lease.Newest()
	if b.Len() == 0 {
		return true
	}
	return ok && pl.tokenAge(e, b.Server) < lease.PointerLife(b.Server.SlowRate()) && (b.Changed || b.SentToken != index+1)
}

// appendDigest appends the wire encoding of b's digest to packed, and marks the digest as sent.
func (pl *Placer) appendDigest(e env.Env, packed []byte, b *pointers.Branch) []byte {
	index, token, _ := b.Server.Lease.Newest()
	b.SentToken, b.Changed = index+1, false
	if b.Copy.OfRuns() && !understandsRuns(pl.Peers, b.Peer) {
		return packed // The peer has been downgraded.
	}
	count, sum := b.Digest()
	return wire.AppendBranch(packed, wire.Branch{
		Server: wire.ServerRefTo(b.Server.ID), Copy: b.Copy, Count: count, Sum: sum, Index: index, Token: token,
		Age: pl.tokenAge(e, b.Server), Seldom: b.Server.SlowRate(), Coord: pl.coordOf(b.Server),
	})
}
