package placement

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// flight tracks the pointers that were sent to a holder and are not yet confirmed.
type flight struct {
	seq         uint64 // ID of the latest confirmation request
	weight      int    // capacity in use of the holder's window; see sendable
	shared      int    // the part of weight that also uses the congestion window
	branches    []*pointers.Branch
	digestsSent []*pointers.Branch // the branches whose digests were in the latest request
	retryAt     mono.Time          // when the request is repeated
	retries     int
	conn        env.Conn // the link at the latest request
}

// Bounds of the congestion window, which limits the total number of unconfirmed pointers to all
// neighbors. The window prevents a feedback loop. Congestion makes neighbors look dead, which
// changes the routing tables and so moves pointers. Sending all of those at once would make the
// congestion worse.
const (
	initialWindow = 32
	maxWindow     = 2048
)

// capacity returns how many more pointers the global and per-holder windows allow to be sent to h.
func (hs *holders) capacity(h *holder) int {
	free := hs.perHolder
	if h.flight != nil {
		free -= h.flight.weight
	}
	if hs.sharesWindow(h) {
		free = min(free, hs.window.Available(hs.inFlight))
	}
	return free
}

// sharesWindow reports whether sends to h use the congestion window. Those to a former neighbor do
// not: they are usually dropped, and its silence is no sign of congestion.
func (hs *holders) sharesWindow(h *holder) bool {
	return hs.isNeighbor(h.peer) || hs.isDialed(h.peer)
}

// minCapacity returns how much window capacity must be free before this node sends to h. Without
// this threshold, a long queue would drain in many small messages, one per confirmation. The
// threshold is always met once everything in flight is confirmed.
func (hs *holders) minCapacity(h *holder) int {
	return max(1, min(len(h.queue)/batchedPerSingle, hs.perHolder/2, int(hs.window.Size())/4))
}

// awaitConfirmation records that the pointers just sent to h on the given branches are unconfirmed.
// It then asks h to confirm everything that is in flight.
func (hs *holders) awaitConfirmation(e env.Env, h *holder, branches []*pointers.Branch, weight int) {
	if h.flight == nil {
		h.flight = &flight{}
	}
	f := h.flight
	if hs.sharesWindow(h) {
		hs.inFlight += weight
		f.shared += weight
	}
	f.weight, f.retries, f.branches = f.weight+weight, 0, append(f.branches, branches...)
	slices.SortFunc(f.branches, compareBranches)
	f.branches = slices.Compact(f.branches)
	for _, b := range branches {
		b.Changed = true
	}
	hs.requestConfirm(e, h)
}

// leaveToDigest schedules digests of the given branches within half a lease period, in place of a
// confirmation request. The digests detect any pointers that were lost. This is cheaper than a
// confirmation, because loss is rare and matching digests get no reply.
func (hs *holders) leaveToDigest(e env.Env, h *holder, branches []*pointers.Branch) {
	for _, b := range branches {
		b.Known, b.Changed = b.Sent, true
	}
	hs.refreshBy(e, h, e.Now().Add(lease.Period/2))
}

// confirmCopies asks the holders to confirm now all pointers that were sent without a confirmation
// request. It is called when this node leaves, because its successors are about to answer lookups
// in its place.
func (hs *holders) confirmCopies(e env.Env) {
	for _, h := range hs.all {
		hs.confirmChanged(e, h)
	}
}

// confirmChanged asks h to confirm the branches that have changed since their last digest.
func (hs *holders) confirmChanged(e env.Env, h *holder) {
	var unconfirmed []*pointers.Branch
	for _, b := range h.branches {
		if b.Changed && b.Len() > 0 && b.Unsent == 0 {
			unconfirmed = append(unconfirmed, b)
		}
	}
	if len(unconfirmed) > 0 {
		hs.awaitConfirmation(e, h, unconfirmed, 0)
	}
}

func compareBranches(a, b *pointers.Branch) int {
	return cmp.Or(idspace.Compare(a.Server.ID, b.Server.ID), cmp.Compare(a.Copy, b.Copy))
}

// requestConfirm asks h to confirm the pointers in flight, by sending the digests of their branches
// and requesting a reply. Three kinds of branches get no digest:
//   - An unchanged branch whose digest the link still holds.
//   - A branch with pointers still queued, because its digest would mismatch. The reply then shows
//     only that h has processed the earlier deposits.
//   - A deleted branch, because a new branch may now have the same name.
func (hs *holders) requestConfirm(e env.Env, h *holder) {
	f := h.flight
	f.seq = e.Rand().Uint64() | 1
	f.retryAt = e.Now().Add(hs.links.Stretched(confirmTimeout) << f.retries)
	var packed []byte
	var held []*pointers.Branch
	if f.retries == 0 && e.Conn(h.peer).Holds(f.conn) {
		held = f.digestsSent
	}
	f.digestsSent = nil
	for _, b := range f.branches {
		if b.Unsent > 0 || len(packed) >= maxDigestBytes || b.Server.Branch(h.peer, b.Copy, true) != b {
			continue
		}
		if b.Changed || !slices.Contains(held, b) {
			packed = hs.appendDigest(e, packed, b)
		}
		f.digestsSent = append(f.digestsSent, b)
	}
	h.lastRefresh = e.Now()
	e.Send(h.peer, &wire.Refresh{Seq: f.seq, Branches: packed})
	f.conn = e.Conn(h.peer)
	hs.timers.arm(e, timerHolders, f.retryAt)
}

// retryConfirm repeats a confirmation request that has timed out. After maxConfirmAttempts it gives
// up, and the next digest detects any loss within a lease period. The first timeout halves the
// congestion window. It also frees the capacity that the unconfirmed pointers use, so that an
// unresponsive neighbor does not block sends to others. While the link holds the request, only
// the last attempt repeats it, in case the reply was lost.
func (hs *holders) retryConfirm(e env.Env, h *holder) {
	f := h.flight
	f.retries++
	if f.shared > 0 {
		hs.inFlight -= f.shared
		hs.window.Cut(0.5)
	}
	f.weight, f.shared = 0, 0
	if f.retries < maxConfirmAttempts-1 && hs.isNeighbor(h.peer) && e.Conn(h.peer).Holds(f.conn) {
		f.retryAt = e.Now().Add(hs.links.Stretched(confirmTimeout) << f.retries)
		return
	}
	if f.retries < maxConfirmAttempts {
		hs.requestConfirm(e, h)
		return
	}
	for _, b := range f.branches {
		b.Changed = true
	}
	hs.refreshBy(e, h, e.Now().Add(lease.Period))
	h.flight = nil
}

// onConfirmed records that h has confirmed all pointers in flight. The congestion window grows only
// if no retry was needed, because a reply to a retry is no evidence of spare capacity.
func (hs *holders) onConfirmed(h *holder) {
	f := h.flight
	hs.inFlight -= f.shared
	if f.retries == 0 {
		hs.window.Acked(f.shared)
	}
	h.flight = nil
	// Assume that the holder now has the node records and relay neighbors that were sent.
	// OnRefreshReply undoes this for branches whose digests mismatched.
	for _, b := range f.digestsSent {
		b.Known = b.Sent
	}
}

// doubt records that h has objected to the digest of b. The confirmation of the pointers in flight
// then proves nothing about b, because its request may have omitted that digest.
func (h *holder) doubt(b *pointers.Branch) {
	b.Known = pointers.ServerInfo{}
	if f := h.flight; f != nil {
		f.digestsSent = slices.DeleteFunc(f.digestsSent, func(sent *pointers.Branch) bool { return sent == b })
	}
}

// runCapacity is like capacity, but leaves a quarter of the congestion window to pointers. It is
// zero while a confirmation is overdue, or if only a small frame would fit.
func (hs *holders) runCapacity(h *holder) int {
	free, quarter := hs.capacity(h), int(hs.window.Size())/4
	if hs.sharesWindow(h) {
		free = min(free, hs.window.Available(hs.inFlight+quarter))
	}
	if (h.flight != nil && h.flight.retries > 0) || free < min(quarter, hs.perHolder/4) {
		return 0
	}
	return max(free, 0)
}
