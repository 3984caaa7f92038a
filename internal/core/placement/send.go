package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// flight tracks the pointers that were sent to a holder and are not yet confirmed.
type flight struct {
	seq         uint64 // ID of the latest confirmation request
	weight      int    // share of the windows in use; see sendable
	branches    []*pointers.Branch
	digestsSent []*pointers.Branch // the branches whose digests were in the latest request
	retryAt     mono.Time          // when the request is repeated
	retries     int
}

// Bounds of the congestion window, which limits the unconfirmed pointers to all neighbors together.
// Routing tables change most when links are congested. Sending and retrying all resulting pointer
// moves at once would make more neighbors look dead, and so cause further changes.
const (
	initialWindow = 32
	maxWindow     = 2048
)

// capacity returns how many more pointers the global and per-holder windows allow to be sent to h.
func (pl *Placer) capacity(h *holder) int {
	free := min(pl.cfg.Window, pl.window.Room(pl.inFlight))
	if h.flight != nil {
		free = min(free, pl.cfg.Window-h.flight.weight)
	}
	return free
}

// minCapacity returns the smallest window capacity that is worth a message to h. Without this
// threshold, a long queue would be sent a few pointers per confirmation. The threshold is always
// met once everything in flight is confirmed.
func (pl *Placer) minCapacity(h *holder) int {
	return max(1, min(len(h.queue)/batchedPerSingle, pl.cfg.Window/2, int(pl.window.Size())/4))
}

// batchedPerSingle is the number of batched pointers that take as many bytes as one single pointer.
const batchedPerSingle = 8

// sendable returns how many queued pointers fit in the window along with the given number of
// headers, and the total weight of both. A header or single pointer weighs 1, as do
// batchedPerSingle batched pointers.
func (pl *Placer) sendable(h *holder, headers int) (n, weight int) {
	free, singles, batched := pl.capacity(h), headers, 0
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
func (pl *Placer) sendQueued(e env.Env, h *holder) {
	headers := h.headers[:min(len(h.headers), pl.capacity(h))]
	h.headers = h.headers[len(headers):]
	n, weight := 0, len(headers)
	if h.sendAfter <= e.Now() {
		n, weight = pl.sendable(h, len(headers))
	}
	chunk := h.queue[:n]
	h.queue = h.queue[n:]
	mayWait := len(headers)+len(pl.handOvers) == 0 && h.flight == nil && mayWaitForDigest(chunk)
	branches := pl.sendChunk(e, h.peer, chunk, headers)
	clear(chunk)
	if len(h.queue) == 0 {
		h.queue = nil
	}
	if len(branches) == 0 {
		return
	}
	if mayWait {
		pl.leaveToDigest(e, h, branches)
		return
	}
	pl.awaitConfirmation(e, h, branches, weight)
}

// awaitConfirmation adds branches to the flight of h, and requests a confirmation of the whole
// flight.
func (pl *Placer) awaitConfirmation(e env.Env, h *holder, branches []*pointers.Branch, weight int) {
	if h.flight == nil {
		h.flight = &flight{}
	}
	pl.inFlight += weight
	f := h.flight
	f.weight, f.retries, f.branches = f.weight+weight, 0, append(f.branches, branches...)
	slices.SortFunc(f.branches, compareBranches)
	f.branches = slices.Compact(f.branches)
	pl.requestConfirm(e, h)
}

// maxUnconfirmedCopies is the largest number of off-path copies that are sent without a
// confirmation request.
const maxUnconfirmedCopies = 16

// mayWaitForDigest reports whether chunk needs no prompt confirmation. This is the case if it
// consists of only a few off-path copies, with no withdrawals and no pending acknowledgements.
func mayWaitForDigest(chunk []*pendingSend) bool {
	return len(chunk) <= maxUnconfirmedCopies && !slices.ContainsFunc(chunk, func(x *pendingSend) bool {
		b := x.CurrentBranch()
		return b == nil || b.Copy == wire.Copy_COPY_PATH || x.State == pointers.Withdrawn || x.ack != nil
	})
}

// leaveToDigest relies on the next digests, within half a lease period, to detect whether the sends
// on these branches were lost. Loss is rare and matching digests get no reply, so this is cheaper
// than a confirmation.
func (pl *Placer) leaveToDigest(e env.Env, h *holder, branches []*pointers.Branch) {
	for _, b := range branches {
		b.Known, b.Changed = b.Sent, true
	}
	pl.refreshBy(e, h, e.Now().Add(lease.Period/2))
}

// confirmCopies requests an immediate confirmation of all sends that were left to the next digest.
// It is called when this node leaves, because its successors are about to answer lookups in its
// place.
func (pl *Placer) confirmCopies(e env.Env) {
	for _, h := range pl.holders {
		var unconfirmed []*pointers.Branch
		for _, b := range h.branches {
			if b.Changed && b.Len() > 0 && b.Unsent == 0 {
				unconfirmed = append(unconfirmed, b)
			}
		}
		if len(unconfirmed) > 0 {
			pl.awaitConfirmation(e, h, unconfirmed, 0)
		}
	}
}

// sendChunk sends the given pointers and headers to a neighbor, skipping those that have expired or
// left their branch since they were queued. It returns the branches on which it sent anything.
func (pl *Placer) sendChunk(e env.Env, to idspace.ID, chunk []*pendingSend, headers []pendingHeader) (branches []*pointers.Branch) {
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
		pl.releaseIfIdle(x)
		b.Unsent--
		// The peer never received this copy, so the removal needs no delay.
		if x.neverSent && x.removeAt != 0 && x.CurrentBranch() == b {
			pl.Store.RemovePlacement(x.Placement)
		}
		if x.CurrentBranch() != b || pl.secondsUntil(e, x.Expires()) == 0 {
			pl.resolveSend(e, x, lost)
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
		pl.sendBundle(e, to, bundles[b])
	}
	return branches
}

func compareBranches(a, b *pointers.Branch) int {
	if c := idspace.Compare(a.Server.ID, b.Server.ID); c != 0 {
		return c
	}
	return int(a.Copy) - int(b.Copy)
}

func (pl *Placer) secondsUntil(e env.Env, until mono.Time) uint32 {
	return uint32(max(until.Sub(e.Now())/time.Second, 0))
}

// requestConfirm sends h the digests of the branches in flight and requests a reply. Two kinds of
// branches are omitted. A branch with queued pointers would mismatch; for it, the reply only shows
// that the earlier deposits were processed. A deleted branch may have been replaced by a new one
// with the same name.
func (pl *Placer) requestConfirm(e env.Env, h *holder) {
	f := h.flight
	f.seq = e.Rand().Uint64() | 1
	f.retryAt = e.Now().Add(pl.Links.Stretched(confirmTimeout) << f.retries)
	var packed []byte
	f.digestsSent = nil
	for _, b := range f.branches {
		if b.Unsent == 0 && len(packed) < maxDigestBytes && b.Server.Branch(h.peer, b.Copy, true) == b {
			packed = pl.appendDigest(e, packed, b)
			f.digestsSent = append(f.digestsSent, b)
		}
	}
	h.lastRefresh = e.Now()
	e.Send(h.peer, &wire.Refresh{Seq: f.seq, Branches: packed})
	pl.arm(e, timerHolders, f.retryAt)
}

// retryConfirm repeats a confirmation request that has timed out. After maxConfirmAttempts it
// leaves the repair to the next digest, within one lease period. The first timeout halves the
// congestion window and releases the flight's share of it, so that an unresponsive neighbor does
// not block sends to others.
func (pl *Placer) retryConfirm(e env.Env, h *holder) {
	f := h.flight
	f.retries++
	if f.weight > 0 {
		pl.inFlight -= f.weight
		f.weight = 0
		pl.window.Cut(0.5)
	}
	if f.retries < maxConfirmAttempts {
		pl.requestConfirm(e, h)
		return
	}
	for _, b := range f.branches {
		b.Changed = true
	}
	pl.refreshBy(e, h, e.Now().Add(lease.Period))
	h.flight = nil
}

// onConfirmed ends the flight of h. The congestion window grows only if the first request was
// answered, because the reply to a retry is no evidence of spare capacity.
func (pl *Placer) onConfirmed(h *holder) {
	f := h.flight
	pl.inFlight -= f.weight
	if f.retries == 0 {
		pl.window.Came(f.weight)
	}
	h.flight = nil
	// OnRefreshReply resets Known afterwards for the mismatched branches.
	for _, b := range f.digestsSent {
		b.Known = b.Sent
	}
}
