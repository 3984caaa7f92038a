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
func (pl *Placer) capacity(h *holder) int {
	free := pl.cfg.Window
	if h.flight != nil {
		free -= h.flight.weight
	}
	if pl.sharesWindow(h) {
		free = min(free, pl.window.Available(pl.inFlight))
	}
	return free
}

// sharesWindow reports whether sends to h use the congestion window. Those to a former neighbor do
// not: they are usually dropped, and its silence is no sign of congestion.
func (pl *Placer) sharesWindow(h *holder) bool {
	return pl.isNeighbor(h.peer) || pl.isDialed(h.peer)
}

// minCapacity returns how much window capacity must be free before this node sends to h. Without
// this threshold, a long queue would drain in many small messages, one per confirmation. The
// threshold is always met once everything in flight is confirmed.
func (pl *Placer) minCapacity(h *holder) int {
	return max(1, min(len(h.queue)/batchedPerSingle, pl.cfg.Window/2, int(pl.window.Size())/4))
}

// batchedPerSingle is the number of pointers in a batch that take as many bytes on the wire as one
// pointer sent on its own.
const batchedPerSingle = 8

// sendable returns how many queued pointers of h fit in the window after the given number of batch
// headers. weight is the window capacity that the headers and pointers use together. A header or an
// unbatched pointer uses 1, and a batched pointer 1/batchedPerSingle.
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
func (pl *Placer) sendQueued(e env.Env, h *holder, u urgency) {
	headers := h.headers[:min(len(h.headers), pl.capacity(h))]
	h.headers = h.headers[len(headers):]
	n, weight := 0, len(headers)
	if h.isDue(e, u) {
		n, weight = pl.sendable(h, len(headers))
	}
	chunk := h.queue[:n]
	h.queue = h.queue[n:]
	mayWait := len(headers) == 0 && !u.handingOver && h.flight == nil && mayWaitForDigest(chunk)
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

// awaitConfirmation records that the pointers just sent to h on the given branches are unconfirmed.
// It then asks h to confirm everything that is in flight.
func (pl *Placer) awaitConfirmation(e env.Env, h *holder, branches []*pointers.Branch, weight int) {
	if h.flight == nil {
		h.flight = &flight{}
	}
	f := h.flight
	if pl.sharesWindow(h) {
		pl.inFlight += weight
		f.shared += weight
	}
	f.weight, f.retries, f.branches = f.weight+weight, 0, append(f.branches, branches...)
	slices.SortFunc(f.branches, compareBranches)
	f.branches = slices.Compact(f.branches)
	for _, b := range branches {
		b.Changed = true
	}
	pl.requestConfirm(e, h)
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

// leaveToDigest schedules digests of the given branches within half a lease period, in place of a
// confirmation request. The digests detect any pointers that were lost. This is cheaper than a
// confirmation, because loss is rare and matching digests get no reply.
func (pl *Placer) leaveToDigest(e env.Env, h *holder, branches []*pointers.Branch) {
	for _, b := range branches {
		b.Known, b.Changed = b.Sent, true
	}
	pl.refreshBy(e, h, e.Now().Add(lease.Period/2))
}

// confirmCopies asks the holders to confirm now all pointers that were sent without a confirmation
// request. It is called when this node leaves, because its successors are about to answer lookups
// in its place.
func (pl *Placer) confirmCopies(e env.Env) {
	for _, h := range pl.holders {
		pl.confirmChanged(e, h)
	}
}

// confirmChanged asks h to confirm the branches that have changed since their last digest.
func (pl *Placer) confirmChanged(e env.Env, h *holder) {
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

// sendChunk sends the given pointers and batch headers to a neighbor. It skips those that have
// expired, or no longer belong at that neighbor, since they were queued. It returns the branches on
// which it sent anything.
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
		// This copy is scheduled for removal but was never sent, so remove it now instead of sending it.
		if x.neverSent && x.removeAt != 0 && x.CurrentBranch() == b {
			pl.Store.RemovePlacement(x.Placement)
		}
		if x.CurrentBranch() != b || secondsUntil(e, x.Expires()) == 0 {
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

func secondsUntil(e env.Env, until mono.Time) uint32 {
	return uint32(max(until.Sub(e.Now())/time.Second, 0))
}

// requestConfirm asks h to confirm the pointers in flight, by sending the digests of their branches
// and requesting a reply. Three kinds of branches get no digest:
//   - An unchanged branch whose digest the link still holds.
//   - A branch with pointers still queued, because its digest would mismatch. The reply then shows
//     only that h has processed the earlier deposits.
//   - A deleted branch, because a new branch may now have the same name.
func (pl *Placer) requestConfirm(e env.Env, h *holder) {
	f := h.flight
	f.seq = e.Rand().Uint64() | 1
	f.retryAt = e.Now().Add(pl.Links.Stretched(confirmTimeout) << f.retries)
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
			packed = pl.appendDigest(e, packed, b)
		}
		f.digestsSent = append(f.digestsSent, b)
	}
	h.lastRefresh = e.Now()
	e.Send(h.peer, &wire.Refresh{Seq: f.seq, Branches: packed})
	f.conn = e.Conn(h.peer)
	pl.arm(e, timerHolders, f.retryAt)
}

// retryConfirm repeats a confirmation request that has timed out. After maxConfirmAttempts it gives
// up, and the next digest detects any loss within a lease period. The first timeout halves the
// congestion window. It also frees the capacity that the unconfirmed pointers use, so that an
// unresponsive neighbor does not block sends to others. While the link holds the request, only
// the last attempt repeats it, in case the reply was lost.
func (pl *Placer) retryConfirm(e env.Env, h *holder) {
	f := h.flight
	f.retries++
	if f.shared > 0 {
		pl.inFlight -= f.shared
		pl.window.Cut(0.5)
	}
	f.weight, f.shared = 0, 0
	if f.retries < maxConfirmAttempts-1 && pl.isNeighbor(h.peer) && e.Conn(h.peer).Holds(f.conn) {
		f.retryAt = e.Now().Add(pl.Links.Stretched(confirmTimeout) << f.retries)
		return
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

// onConfirmed records that h has confirmed all pointers in flight. The congestion window grows only
// if no retry was needed, because a reply to a retry is no evidence of spare capacity.
func (pl *Placer) onConfirmed(h *holder) {
	f := h.flight
	pl.inFlight -= f.shared
	if f.retries == 0 {
		pl.window.Acked(f.shared)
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
