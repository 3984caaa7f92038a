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

// flight is what a holder was sent and has not confirmed.
type flight struct {
	seq      uint64 // of the latest request to confirm it
	pointers int    // its weight in the windows; see fitting
	branches []*pointers.Branch
	told     []*pointers.Branch // those of them whose digests the latest request has
	until    mono.Time          // when the next request is sent
	tries    int
}

// A window bounds how many pointers are on their way to all neighbors together. Tables change most
// when links carry least. If all that a change calls for were sent at once, and again until it is
// confirmed, the load would make more neighbors look dead, and so cause more changes.
const (
	firstWindow = 32
	maxWindow   = 2048
)

// room is how many more pointers may be on their way to a holder.
func (pl *Placer) room(h *holder) int {
	room := min(pl.cfg.Window, pl.window.Room(pl.inFlight))
	if h.flight != nil {
		room = min(room, pl.cfg.Window-h.flight.pointers)
	}
	return room
}

// minRoom is the least room that is worth a message: if much is queued, each confirmation would
// else release a few pointers. There is that much room once all that is on its way was confirmed.
func (pl *Placer) minRoom(h *holder) int {
	return max(1, min(len(h.queue)/batchedPerSingle, pl.cfg.Window/2, int(pl.window.Size())/4))
}

// batchedPerSingle is how many pointers of a batch take as many bytes as one that travels alone.
const batchedPerSingle = 8

// fitting is how much of the queue there is room for besides some headers, and the weight of both.
func (pl *Placer) fitting(h *holder, headers int) (n, weight int) {
	room, alone, batched := pl.room(h), headers, 0
	weight = headers
	for _, x := range h.queue {
		if slice, _ := x.SliceUnder(x.Salt); slice != nil {
			batched++
		} else {
			alone++
		}
		sum := alone + (batched+batchedPerSingle-1)/batchedPerSingle
		if sum > room {
			break
		}
		n, weight = n+1, sum
	}
	return n, weight
}

// sendQueued sends what there is room for, and asks the holder to confirm it.
func (pl *Placer) sendQueued(e env.Env, h *holder) {
	headers := h.headers[:min(len(h.headers), pl.room(h))]
	h.headers = h.headers[len(headers):]
	n, weight := 0, len(headers)
	if h.waits <= e.Now() {
		n, weight = pl.fitting(h, len(headers))
	}
	portion := h.queue[:n]
	h.queue = h.queue[n:]
	mayWait := len(headers)+len(pl.handOvers) == 0 && h.flight == nil && mayWaitForDigest(portion)
	branches := pl.sendPortion(e, h.peer, portion, headers)
	if clear(portion); len(h.queue) == 0 {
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

// awaitConfirmation asks a holder to confirm some branches, and what else is in flight to it.
func (pl *Placer) awaitConfirmation(e env.Env, h *holder, branches []*pointers.Branch, weight int) {
	if h.flight == nil {
		h.flight = &flight{}
	}
	pl.inFlight += weight
	f := h.flight
	f.pointers, f.tries, f.branches = f.pointers+weight, 0, append(f.branches, branches...)
	slices.SortFunc(f.branches, compareBranches)
	f.branches = slices.Compact(f.branches)
	pl.confirm(e, h)
}

// fewCopies is how many copies may go to a neighbor without a question whether they have arrived.
const fewCopies = 16

// mayWaitForDigest reports whether nobody needs to know soon that what is sent has arrived: it is
// a few copies beside the paths, for searches that come later.
func mayWaitForDigest(portion []*pendingSend) bool {
	return len(portion) <= fewCopies && !slices.ContainsFunc(portion, func(x *pendingSend) bool {
		b := x.CurrentBranch()
		return b == nil || b.Copy == wire.Copy_COPY_PATH || x.State == pointers.Withdrawn || x.ack != nil
	})
}

// leaveToDigest has the next digests find out whether a holder has what it was sent. They come
// within half a period, and are only answered if they differ. Links seldom lose anything.
func (pl *Placer) leaveToDigest(e env.Env, h *holder, branches []*pointers.Branch) {
	for _, b := range branches {
		b.Known, b.Changed = b.Sent, true
	}
	pl.tellFrom(e, h, e.Now().Add(lease.Period/2))
}

// confirmCopies asks all holders now whether they have what was left to the digest: this node
// leaves, and its heirs will answer in its place.
func (pl *Placer) confirmCopies(e env.Env) {
	for _, h := range pl.holders {
		var open []*pointers.Branch
		for _, b := range h.branches {
			if b.Changed && b.Len() > 0 && b.Unsent == 0 {
				open = append(open, b)
			}
		}
		if len(open) > 0 {
			pl.awaitConfirmation(e, h, open, 0)
		}
	}
}

// sendPortion sends the pointers that still belong where they did when they were queued. It
// returns their branches.
func (pl *Placer) sendPortion(e env.Env, to idspace.ID, portion []*pendingSend, headers []pendingHeader) (branches []*pointers.Branch) {
	bundles := make(map[*pointers.Branch]*bundle)
	bundleOf := func(b *pointers.Branch) *bundle {
		if bundles[b] == nil {
			bundles[b] = &bundle{server: b.Server, copy: b.Copy}
			branches = append(branches, b)
		}
		return bundles[b]
	}
	for _, x := range portion {
		b := x.Branch()
		x.queued = false
		pl.forgetIfDone(x)
		b.Unsent--
		if x.unsent && x.removeAt != 0 && x.CurrentBranch() == b { // there is nothing to remove
			pl.Store.RemovePlacement(x.Placement)
		}
		if x.CurrentBranch() != b || pl.secondsUntil(e, x.Expires()) == 0 {
			pl.endWait(e, x, lost)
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

// confirm asks a holder whether it has what is in flight, by the digests of the branches. A branch
// with more pointers to send would differ. It is left out: the answer then only says that the
// holder has taken what came before. Branches that were forgotten meanwhile are left out, too:
// another one may have the same name.
func (pl *Placer) confirm(e env.Env, h *holder) {
	f := h.flight
	f.seq = e.Rand().Uint64() | 1
	f.until = e.Now().Add(pl.Links.Stretched(retry) << f.tries)
	var packed []byte
	f.told = nil
	for _, b := range f.branches {
		if b.Unsent == 0 && len(packed) < maxNews && b.Server.Branch(h.peer, b.Copy, true) == b {
			packed = pl.appendDigest(e, packed, b)
			f.told = append(f.told, b)
		}
	}
	h.toldAt = e.Now()
	e.Send(h.peer, &wire.Refresh{Seq: f.seq, Branches: packed})
	pl.arm(e, timerHolders, f.until)
}

// confirmAgain repeats a request that was not answered. After the last try, the digest that
// follows within a period has to do. The pointers count as on their way no more, for a neighbor
// that does not answer must not keep others waiting.
func (pl *Placer) confirmAgain(e env.Env, h *holder) {
	f := h.flight
	f.tries++
	if f.pointers > 0 {
		pl.inFlight -= f.pointers
		f.pointers = 0
		pl.window.Cut(0.5)
	}
	if f.tries < maxTries {
		pl.confirm(e, h)
		return
	}
	for _, b := range f.branches {
		b.Changed = true
	}
	pl.tellFrom(e, h, e.Now().Add(lease.Period))
	h.flight = nil
}

// confirmed ends the flight of a holder. If the request had to be repeated, that says nothing of
// how much the links carry now.
func (pl *Placer) confirmed(h *holder) {
	f := h.flight
	if pl.inFlight -= f.pointers; f.tries == 0 {
		pl.window.Came(f.pointers)
	}
	h.flight = nil
	for _, b := range f.told { // OnRefreshReply corrects those that differ
		b.Known = b.Sent
	}
}
