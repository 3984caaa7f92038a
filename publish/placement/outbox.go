package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// outbox queues pointers for their holders, sends them as the windows allow, and removes them from
// former holders after a delay.
//
// Invariant: a placement has a pendingSend exactly while it is queued, awaits an acknowledgement or
// is scheduled for removal. It is queued at most once.
type outbox struct {
	self    idspace.ID
	store   *pointers.Store
	links   *links.Table
	timers  *timers
	leases  *leases
	holders *holders
	acks    ackTracker

	trusting bool // see Config

	pending    map[*pointers.Pointer]*pendingSend // head of each pointer's list of pending sends
	removals   []*pendingSend                     // scheduled removals, oldest first; canceled if removeAt is 0
	coalescing bool                               // hold back queued pointers until more of the batch is stored
}

// ackTracker is told what becomes of the queued pointers for which acknowledgements wait.
type ackTracker interface {
	// requestAck is called before m is sent with the given pointers.
	requestAck(e env.Env, to idspace.ID, m *wire.Deposit, sends []*pendingSend)
	// resolveSend is called for a pointer that is not sent after all.
	resolveSend(e env.Env, x *pendingSend, result outcome)
}

// pendingHeader is a renewed batch header that is queued for a neighbor. It is skipped if, at send
// time, the neighbor should no longer hold any pointer of the batch.
type pendingHeader struct {
	*pointers.Header
	branch *pointers.Branch
}

// enqueue queues the pointer of l for the neighbor at which l places it. The next flush sends the
// pointer, unless sends are being held back until a whole batch is stored.
func (ob *outbox) enqueue(l pointers.Placement) {
	b := l.CurrentBranch()
	if b == nil || !b.Out {
		return
	}
	h := ob.holders.ensure(b.Peer)
	switch {
	case !ob.coalescing:
		h.sendAfter = 0
	case h.sendAfter > 0 || len(h.queue) == 0:
		h.sendAfter = forever
	}
	h.add(ob.ensurePending(l), false)
}

// enqueueLater is like enqueue, but delays the send by up to coalesceDelay. It is used for off-path
// copies, which are not urgent. The delay lets objects that are published together share a message.
// It also avoids sending a copy whose destination changes meanwhile, which is common while the
// routing tables fill.
//
// Among trusted members, a close successor gets the copy of a further server without the delay,
// because lookups believe its list.
func (ob *outbox) enqueueLater(e env.Env, l pointers.Placement) {
	b := l.CurrentBranch()
	if b == nil || !b.Out {
		return
	}
	if b.Copy == wire.Copy_COPY_HEIR && ob.trusting && ob.hasOtherServers(e, l.Pointer) && ob.links.InCompactReach(b.Peer) {
		ob.enqueue(l)
		return
	}
	h := ob.holders.ensure(b.Peer)
	if len(h.queue) == 0 {
		h.sendAfter = e.Now().Add(coalesceDelay)
		ob.timers.arm(e, timerHolders, h.sendAfter)
	}
	h.add(ob.ensurePending(l), b.Copy != wire.Copy_COPY_PATH)
}

// hasOtherServers reports whether a successor would believe a list that lacks p. It does not
// believe an empty one (locate/plan.go).
func (ob *outbox) hasOtherServers(e env.Env, p *pointers.Pointer) bool {
	return len(ob.store.Live(p.Key(), e.Now(), 2)) > 1
}

// expediteTombstone ends the delay of the queued copies of p if it is a tombstone, because its
// withdrawal waits for them.
func (ob *outbox) expediteTombstone(p *pointers.Pointer) {
	if p.State != pointers.Withdrawn {
		return
	}
	for l := range p.Placements() {
		if x := ob.pendingAt(l); x != nil && x.queued {
			ob.enqueue(l)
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

// beginCoalescing holds back the pointers that are queued before endCoalescing, so that more can
// share a message. They stay queued until unblockQueues.
func (ob *outbox) beginCoalescing() { ob.coalescing = true }

func (ob *outbox) endCoalescing() { ob.coalescing = false }

// unblockQueues lets the next flush send what was queued while coalescing.
func (ob *outbox) unblockQueues() {
	for _, h := range ob.holders.all {
		if h.sendAfter == forever {
			h.sendAfter = 0
		}
	}
}

// resendRecord queues the new record of p for the neighbors that hold p. A batched pointer needs a
// separate proof for each salt, which arrives along that salt's path. Salts whose proof has not
// arrived yet are skipped; sendProven sends them later, together with the rest of the batch.
func (ob *outbox) resendRecord(p *pointers.Pointer) {
	for l := range p.Placements() {
		if slice, _ := p.SliceForSalt(l.Salt); slice != nil || p.IsSingle() || !p.OnPath(l.Salt, l.Roots) {
			ob.enqueue(l)
		}
	}
}

// sendProven is called when a batched pointer's proof for the path's salt has arrived. It queues
// the pointer for the neighbors that hold it under that salt.
func (ob *outbox) sendProven(on path) {
	for l := range on.p.Placements() {
		if pathOf(l) == on {
			ob.enqueue(l)
		}
	}
}

// sendHeader queues h once for each neighbor, other than except, that holds pointers of h's batch
// from this node.
func (ob *outbox) sendHeader(h *pointers.Header, except idspace.ID) {
	for _, b := range oneBranchPerPeer(h.Server(), func(b *pointers.Branch) bool { return b.Peer != except && b.Has(h) }) {
		ob.enqueueHeader(h, b)
	}
}

func (ob *outbox) enqueueHeader(h *pointers.Header, b *pointers.Branch) {
	to := ob.holders.ensure(b.Peer)
	if !slices.Contains(to.headers, pendingHeader{h, b}) {
		to.headers = append(to.headers, pendingHeader{h, b})
	}
}

// urgency holds the reasons for which a send must not be delayed.
type urgency struct {
	leaving     bool // copies do not wait for others to share a message
	handingOver bool // every send is confirmed, and none is left to the next digest
}

// flush sends each neighbor as many queued pointers as the windows allow, and any pending
// reports of dead servers.
func (ob *outbox) flush(e env.Env, u urgency) {
	for _, h := range ob.holders.all {
		for before := -1; before != len(h.queue)+len(h.headers) && ob.mayFlush(e, h, u); {
			before = len(h.queue) + len(h.headers)
			ob.sendQueued(e, h, u)
		}
		if len(h.deadServers) > 0 {
			e.Send(h.peer, &wire.Refresh{Dead: h.deadServers})
			h.deadServers = nil
		}
	}
}

func (ob *outbox) mayFlush(e env.Env, h *holder, u urgency) bool {
	pointersDue := len(h.queue) > 0 && h.isDue(e, u)
	return (pointersDue || len(h.headers) > 0) && ob.holders.capacity(h) >= ob.holders.minCapacity(h)
}

// isDue reports whether the queue of h may be sent. A node that is leaving does not wait for more
// copies to share the message.
func (h *holder) isDue(e env.Env, u urgency) bool {
	return h.sendAfter <= e.Now() || (u.leaving && h.sendAfter != forever)
}

// batchedPerSingle is the number of pointers in a batch that take as many bytes on the wire as one
// pointer sent on its own.
const batchedPerSingle = 8

// sendable returns how many queued pointers of h fit in the window after the given number of batch
// headers. weight is the window capacity that the headers and pointers use together. A header or an
// unbatched pointer uses 1, and a batched pointer 1/batchedPerSingle.
func (ob *outbox) sendable(h *holder, headers int) (n, weight int) {
	free, singles, batched := ob.holders.capacity(h), headers, 0
	weight = headers
	for _, x := range h.queue {
		if slice, _ := x.SliceForSalt(x.Salt); slice != nil {
			batched++
		} else {
			singles++
		}
		sum := singles + (batched+batchedPerSingle-1)/batchedPerSingle
		if sum > free {
			break
		}
		n, weight = n+1, sum
	}
	return n, weight
}

// sendQueued sends h as many queued headers and pointers as the windows allow, and normally
// requests a confirmation.
func (ob *outbox) sendQueued(e env.Env, h *holder, u urgency) {
	headers := h.headers[:min(len(h.headers), ob.holders.capacity(h))]
	h.headers = h.headers[len(headers):]
	n, weight := 0, len(headers)
	if h.isDue(e, u) {
		n, weight = ob.sendable(h, len(headers))
	}
	chunk := h.queue[:n]
	h.queue = h.queue[n:]
	mayWait := len(headers) == 0 && !u.handingOver && h.flight == nil && mayWaitForDigest(chunk)
	branches := ob.sendChunk(e, h.peer, chunk, headers)
	clear(chunk)
	if len(h.queue) == 0 {
		h.queue = nil
	}
	if len(branches) == 0 {
		return
	}
	if mayWait {
		ob.holders.leaveToDigest(e, h, branches)
		return
	}
	ob.holders.awaitConfirmation(e, h, branches, weight)
}

// maxUnconfirmedCopies is the largest number of off-path copies that may be sent at once without
// asking the receiver to confirm them.
const maxUnconfirmedCopies = 16

// mayWaitForDigest reports whether chunk can be sent without a confirmation request, leaving the
// next periodic digest to detect any loss. This holds for a few off-path copies, provided that none
// is a withdrawal or awaits an acknowledgement.
func mayWaitForDigest(chunk []*pendingSend) bool {
	return len(chunk) <= maxUnconfirmedCopies && !slices.ContainsFunc(chunk, func(x *pendingSend) bool {
		b := x.CurrentBranch()
		return b == nil || b.Copy == wire.Copy_COPY_PATH || x.State == pointers.Withdrawn || x.ack != nil
	})
}

// sendChunk sends the given pointers and batch headers to a neighbor. It skips those that have
// expired, or no longer belong at that neighbor, since they were queued. It returns the branches on
// which it sent anything.
func (ob *outbox) sendChunk(e env.Env, to idspace.ID, chunk []*pendingSend, headers []pendingHeader) (branches []*pointers.Branch) {
	bundles := make(map[*pointers.Branch]*bundle)
	bundleOf := func(b *pointers.Branch) *bundle {
		if bundles[b] == nil {
			bundles[b] = &bundle{server: b.Server, copy: b.Copy}
			branches = append(branches, b)
		}
		return bundles[b]
	}
	for _, x := range chunk {
		b := x.Branch()
		x.queued = false
		ob.releaseIfIdle(x)
		b.Unsent--
		// This copy is scheduled for removal but was never sent, so remove it now instead of sending it.
		if x.neverSent && x.removeAt != 0 && x.CurrentBranch() == b {
			ob.store.RemovePlacement(x.Placement)
		}
		if x.CurrentBranch() != b || secondsUntil(e, x.Expires()) == 0 {
			ob.acks.resolveSend(e, x, lost)
			continue
		}
		bundleOf(b).add(x, pathOf(x.Placement))
	}
	for _, h := range headers {
		if h.branch.Has(h.Header) {
			b := bundleOf(h.branch)
			b.headers = append(b.headers, h.Header)
		}
	}
	for _, b := range branches {
		ob.sendBundle(e, to, bundles[b])
	}
	return branches
}
