package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// copyWait waits until the holders of a pointer's off-path copies have confirmed its newest record.
// The wait times out after the longest link timeout among these holders, or after copyTimeout if
// that is shorter.
type copyWait struct {
	p           *pointers.Pointer
	unconfirmed pointers.Placement // a copy that was unconfirmed at the last check
	deadline    mono.Time
	postSettled bool // whether to post env.Settled when the wait ends
	acks        []ackItem
}

// Settled reports whether all holders of off-path copies have confirmed the newest record of p. If
// they have not, env.Settled is posted when they have or when the wait times out. This lets a
// withdrawal complete only once no node returns the object in lookups.
func (pl *Placer) Settled(e env.Env, p *pointers.Pointer) bool {
	w := pl.waitForCopies(e, p)
	if w != nil {
		w.postSettled = true
	}
	return w == nil
}

// waitForCopies starts or returns the wait for the off-path copies of p. It returns nil if all
// copies are confirmed.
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

// unconfirmed reports whether l is an off-path copy, or a copy on a former path, that its holder
// has not yet confirmed. Copies at suspected holders are ignored.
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

// waitsForCopy reports whether w still has an unconfirmed copy. It first checks the copy found last
// time, because every confirmation rechecks all waits and there may be ten thousand of them.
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
