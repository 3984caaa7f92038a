package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// copyWait delays the completion of a withdrawal until all holders of off-path copies of the
// pointer have confirmed the new record. Its timeout is the longest link timeout among these
// holders, capped at copyTimeout.
type copyWait struct {
	p           *pointers.Pointer
	unconfirmed pointers.Placement // a copy that was unconfirmed at the last check
	deadline    mono.Time
	postSettled bool // whether to post env.Settled when the wait ends
	acks        []ackItem
}

// Settled reports whether all holders of off-path copies have confirmed the newest record of p. If
// not, env.Settled is posted later, when they have confirmed or the wait times out. A withdrawal
// uses this so that it does not complete while some node still returns the object in lookups. A
// publish uses it if no other node has the pointer.
func (pl *Placer) Settled(e env.Env, p *pointers.Pointer) bool {
	return pl.settled(e, p)
}

func (pl *Placer) settled(e env.Env, p *pointers.Pointer) bool {
	if p.State == pointers.Live && pl.copyWaitOf[p] == nil {
		pl.confirmCopiesOf(e, p)
	}
	w := pl.waitForCopies(e, p)
	if w != nil {
		w.postSettled = true
	}
	return w == nil
}

// confirmCopiesOf asks the successors to confirm their copies of p, which are otherwise left to the
// next digest.
func (pl *Placer) confirmCopiesOf(e env.Env, p *pointers.Pointer) {
	for l := range p.Placements() {
		if b := l.CurrentBranch(); b != nil && b.Out && b.Copy == wire.Copy_COPY_HEIR && !pl.unconfirmed(l) {
			pl.awaitConfirmation(e, pl.holder(b.Peer), []*pointers.Branch{b}, 0)
		}
	}
}

// waitForCopies returns the copyWait for p, creating it if necessary. It returns nil if the holders
// of all off-path copies of p have already confirmed them.
func (pl *Placer) waitForCopies(e env.Env, p *pointers.Pointer) *copyWait {
	var timeout time.Duration
	var unconfirmed pointers.Placement
	for l := range p.Placements() {
		if pl.unconfirmed(l) {
			timeout, unconfirmed = max(timeout, min(pl.Links.Timeout(l.Branch().Peer), pl.Links.Stretched(copyTimeout))), l
		}
	}
	if timeout == 0 {
		return nil
	}
	w := pl.copyWaitOf[p]
	if w == nil {
		w = &copyWait{p: p, unconfirmed: unconfirmed, deadline: e.Now().Add(timeout)}
		pl.copyWaits, pl.copyWaitOf[p] = append(pl.copyWaits, w), w
		pl.arm(e, timerHolders, w.deadline)
	}
	return w
}

// unconfirmed reports whether a withdrawal must still wait for the neighbor that holds the copy l.
// Only off-path copies and copies at former next hops are waited for, and only if the neighbor is
// not suspected of having failed.
func (pl *Placer) unconfirmed(l pointers.Placement) bool {
	b := l.CurrentBranch()
	if b == nil || !b.Out || b.Copy == wire.Copy_COPY_PATH && !pl.removing(l) || pl.Links.Suspect(b.Peer) {
		return false
	}
	x, h := pl.pendingAt(l), pl.findHolder(b.Peer)
	return x != nil && x.queued || h != nil && h.flight != nil && slices.Contains(h.flight.branches, b)
}

// endCopyWaits completes the waits whose copies are all confirmed or whose deadline has passed.
func (pl *Placer) endCopyWaits(e env.Env) {
	pl.copyWaits = slices.DeleteFunc(pl.copyWaits, func(w *copyWait) bool {
		if e.Now() < w.deadline && pl.waitsForCopy(w) {
			pl.arm(e, timerHolders, w.deadline)
			return false
		}
		delete(pl.copyWaitOf, w.p)
		if w.postSettled {
			e.Post(&env.Settled{GUID: w.p.GUID(), App: w.p.Key().App, Server: w.p.Server.ID})
		}
		for _, a := range w.acks {
			pl.addToAck(e, a, arrived)
		}
		return true
	})
}

// waitsForCopy reports whether any copy of w.p is still unconfirmed. As a shortcut, it first checks
// the copy that was unconfirmed last time. Speed matters because every confirmation rechecks all
// waits, and there may be ten thousand.
func (pl *Placer) waitsForCopy(w *copyWait) bool {
	if pl.unconfirmed(w.unconfirmed) {
		return true
	}
	for w.unconfirmed = range w.p.Placements() {
		if pl.unconfirmed(w.unconfirmed) {
			return true
		}
	}
	return false
}
