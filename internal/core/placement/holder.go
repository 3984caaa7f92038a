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
	// branches are the outgoing branches to peer. An empty branch stays until peer has been notified.
	branches []*pointers.Branch
	queue    []*pendingSend
	// sendAfter is the earliest time to send the queue; forever holds it until releaseCoalesced.
	sendAfter   mono.Time
	headers     []pendingHeader // renewed headers, sent ahead of the queue
	flight      *flight         // the unconfirmed sends; nil if there are none
	lastRefresh mono.Time       // when digests were last sent
	nextRefresh mono.Time       // when digests are due next
	deadServers []byte          // packed references of the servers to report as dead
	// handOverGeneration is the generation of peer that last received a complete hand-over.
	handOverGeneration uint64
	// mismatchPending is set if peer reported a digest mismatch while sends were outstanding. Digests
	// are resent once the sends are confirmed.
	mismatchPending bool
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

// enqueue queues a pointer for sending to the peer of placement l. It is sent with the next flush,
// unless a batch is being coalesced.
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

// enqueueLater is like enqueue, but delays the send by up to coalesceDelay. A server often
// publishes several objects together, and off-path copies are not urgent. The delay also saves
// sending a copy that belongs elsewhere by then, which is common while the routing tables fill.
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

// add appends x to the send queue unless it is already queued.
func (h *holder) add(x *pendingSend, neverSent bool) {
	if !x.queued {
		x.queued, x.neverSent = true, neverSent
		x.Branch().Unsent++
		h.queue = append(h.queue, x)
	}
}

// flush sends as many queued pointers as the windows allow, and any pending death reports. It also
// schedules a refresh for each branch that has become empty, because such a branch is deleted only
// after its peer has been notified.
func (pl *Placer) flush(e env.Env) {
	e = pl.withDialing(e)
	for _, h := range pl.holders {
		for before := -1; before != len(h.queue)+len(h.headers) && pl.mayFlush(e, h); {
			before = len(h.queue) + len(h.headers)
			pl.sendQueued(e, h)
		}
		if len(h.deadServers) > 0 {
			e.Send(h.peer, &wire.Refresh{Dead: h.deadServers})
			h.deadServers = nil
		}
	}
	for _, b := range pl.Store.Emptied() {
		pl.refreshSoon(e, pl.holder(b.Peer))
	}
}

func (pl *Placer) mayFlush(e env.Env, h *holder) bool {
	return (len(h.queue) > 0 && h.sendAfter <= e.Now() || len(h.headers) > 0) && pl.capacity(h) >= pl.minCapacity(h)
}

// scheduleRefresh schedules sending digests to h half a lease period after the previous ones, or
// three times as long if the server uses the slow token rate. The delay lets the updates of several
// servers share a message.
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

// refreshAll schedules sending the digests of all branches of h, changed or not. The holder may
// have lost the branches: it is rejoining, or this node is a client that was cut off from that
// router for minutes.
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
		return len(h.branches)+len(h.queue)+len(h.headers) == 0 && h.flight == nil
	})
	if next < forever {
		pl.arm(e, timerHolders, next)
	}
	pl.endHandOvers(e)
	pl.endCopyWaits(e)
}

// sendDigests sends h the digest of every branch that needs a refresh, and deletes empty branches.
// It skips branches that have queued pointers, because their digests cannot match until those are
// sent.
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

// holderIdleTimeout is how long a holder may be idle before a liveness check is requested. Matching
// digests get no reply, so a dead holder would otherwise go unnoticed while its pointers are
// unreachable.
const holderIdleTimeout = lease.Period * 3 / 2

// maxDigestBytes limits the branch digests in one Refresh to half of what the wire format allows.
const maxDigestBytes = wire.MaxBranches * wire.BranchSize / 2

// needsRefresh reports whether the peer of b has yet to be sent the branch's current digest or the
// server's newest lease token. A non-empty branch whose token has expired needs no refresh.
func (pl *Placer) needsRefresh(e env.Env, b *pointers.Branch) bool {
	index, _, ok := b.Server.Lease.Newest()
	if b.Len() == 0 {
		return true
	}
	return ok && pl.tokenAge(e, b.Server) < lease.PointerLife(b.Server.Seldom()) && (b.Changed || b.SentToken != index+1)
}

// appendDigest appends the wire encoding of b's digest to packed, and marks the digest as sent.
func (pl *Placer) appendDigest(e env.Env, packed []byte, b *pointers.Branch) []byte {
	index, token, _ := b.Server.Lease.Newest()
	b.SentToken, b.Changed = index+1, false
	count, sum := b.Digest()
	return wire.AppendBranch(packed, wire.Branch{
		Server: wire.ServerRefTo(b.Server.ID), Copy: b.Copy, Count: count, Sum: sum, Index: index, Token: token,
		Age: pl.tokenAge(e, b.Server), Seldom: b.Server.Seldom(), Coord: pl.coordOf(b.Server),
	})
}
