package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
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

func (ak *acks) settled(e env.Env, p *pointers.Pointer) bool {
	if p.State == pointers.Live && ak.copyWaitOf[p] == nil {
		ak.confirmCopiesOf(e, p)
	}
	w := ak.waitForCopies(e, p)
	if w != nil {
		w.postSettled = true
	}
	return w == nil
}

// confirmCopiesOf asks the successors to confirm their copies of p, which are otherwise left to the
// next digest.
func (ak *acks) confirmCopiesOf(e env.Env, p *pointers.Pointer) {
	for l := range p.Placements() {
		if b := l.CurrentBranch(); b != nil && b.Out && b.Copy == wire.Copy_COPY_HEIR && !ak.unconfirmed(l) {
			ak.holders.awaitConfirmation(e, ak.holders.ensure(b.Peer), []*pointers.Branch{b}, 0)
		}
	}
}

// waitForCopies returns the copyWait for p, creating it if necessary. It returns nil if the holders
// of all off-path copies of p have already confirmed them.
func (ak *acks) waitForCopies(e env.Env, p *pointers.Pointer) *copyWait {
	var timeout time.Duration
	var unconfirmed pointers.Placement
	for l := range p.Placements() {
		if ak.unconfirmed(l) {
			timeout, unconfirmed = max(timeout, min(ak.links.Timeout(l.Branch().Peer), ak.links.Stretched(copyTimeout))), l
		}
	}
	if timeout == 0 {
		return nil
	}
	w := ak.copyWaitOf[p]
	if w == nil {
		w = &copyWait{p: p, unconfirmed: unconfirmed, deadline: e.Now().Add(timeout)}
		ak.copyWaits, ak.copyWaitOf[p] = append(ak.copyWaits, w), w
		ak.timers.arm(e, timerHolders, w.deadline)
	}
	return w
}

// unconfirmed reports whether a withdrawal must still wait for the neighbor that holds the copy l.
// Only off-path copies and copies at former next hops are waited for, and only if the neighbor is
// not suspected of having failed.
func (ak *acks) unconfirmed(l pointers.Placement) bool {
	b := l.CurrentBranch()
	if b == nil || !b.Out {
		return false
	}
	atNextHop := b.Copy == wire.Copy_COPY_PATH && !ak.outbox.removing(l)
	if atNextHop || ak.links.Suspect(b.Peer) {
		return false
	}
	x, h := ak.outbox.pendingAt(l), ak.holders.find(b.Peer)
	queued := x != nil && x.queued
	return queued || (h != nil && h.hasInFlight(b))
}

// hasInFlight reports whether the flight of h includes branch b.
func (h *holder) hasInFlight(b *pointers.Branch) bool {
	return h.flight != nil && slices.Contains(h.flight.branches, b)
}

// endCopyWaits completes the waits whose copies are all confirmed or whose deadline has passed.
func (ak *acks) endCopyWaits(e env.Env) {
	ak.copyWaits = slices.DeleteFunc(ak.copyWaits, func(w *copyWait) bool {
		if e.Now() < w.deadline && ak.waitsForCopy(w) {
			ak.timers.arm(e, timerHolders, w.deadline)
			return false
		}
		delete(ak.copyWaitOf, w.p)
		if w.postSettled {
			e.Post(&env.Settled{GUID: w.p.GUID(), App: w.p.Key().App, Server: w.p.Server.ID})
		}
		for _, a := range w.acks {
			ak.addToAck(e, a, arrived)
		}
		return true
	})
}

// waitsForCopy reports whether any copy of w.p is still unconfirmed. As a shortcut, it first checks
// the copy that was unconfirmed last time. Speed matters because every confirmation rechecks all
// waits, and there may be ten thousand.
func (ak *acks) waitsForCopy(w *copyWait) bool {
	if ak.unconfirmed(w.unconfirmed) {
		return true
	}
	for w.unconfirmed = range w.p.Placements() {
		if ak.unconfirmed(w.unconfirmed) {
			return true
		}
	}
	return false
}
