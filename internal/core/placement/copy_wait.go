package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// copyWait waits until the holders of copies beside the paths have confirmed the newest record of
// a pointer. It ends without them after the timeouts of their links, or after copyTimeout if that
// is shorter. A node that is slow itself waits longer.
type copyWait struct {
	p     *pointers.Pointer
	open  pointers.Placement // one of the copies that are not confirmed
	until mono.Time
	post  bool // env.Settled when it is over
	parts []awaited
}

// Settled reports whether all holders of copies beside the paths have confirmed the newest record
// of p. If not, env.Settled is posted later. So an application is told that its object is
// withdrawn when no node offers the object any more.
func (pl *Placer) Settled(e env.Env, p *pointers.Pointer) bool {
	w := pl.waitForCopies(e, p)
	if w != nil {
		w.post = true
	}
	return w == nil
}

// waitForCopies returns the wait for the copies of a pointer, nil if all are confirmed.
func (pl *Placer) waitForCopies(e env.Env, p *pointers.Pointer) *copyWait {
	var patience time.Duration
	var open pointers.Placement
	for l := range p.Placements() {
		if pl.unconfirmed(l) {
			patience, open = max(patience, min(pl.Links.Timeout(l.Branch().Peer), pl.Links.Stretched(copyTimeout))), l
		}
	}
	if patience == 0 {
		return nil
	}
	w := pl.waitOf[p]
	if w == nil {
		w = &copyWait{p: p, open: open, until: e.Now().Add(patience)}
		pl.copyWaits, pl.waitOf[p] = append(pl.copyWaits, w), w
		pl.arm(e, timerHolders, w.until)
	}
	return w
}

// unconfirmed reports whether l is a copy beside a path, or on one that is left, which its holder
// has not confirmed. A suspected holder is not waited for.
func (pl *Placer) unconfirmed(l pointers.Placement) bool {
	b := l.CurrentBranch()
	if b == nil || !b.Out || b.Copy == wire.Copy_COPY_PATH && !pl.removing(l) || pl.Links.Suspect(b.Peer) {
		return false
	}
	x, h := pl.pendingAt(l), pl.findHolder(b.Peer)
	return x != nil && x.queued || h != nil && h.flight != nil && slices.Contains(h.flight.branches, b)
}

// endCopyWaits ends the waits whose copies are confirmed or whose time is over.
func (pl *Placer) endCopyWaits(e env.Env) {
	pl.copyWaits = slices.DeleteFunc(pl.copyWaits, func(w *copyWait) bool {
		if e.Now() < w.until && pl.waitsForCopy(w) {
			pl.arm(e, timerHolders, w.until)
			return false
		}
		delete(pl.waitOf, w.p)
		if w.post {
			e.Post(&env.Settled{GUID: w.p.GUID(), App: w.p.Key().App, Server: w.p.Server.ID})
		}
		for _, a := range w.parts {
			pl.addToAck(e, a, arrived)
		}
		return true
	})
}

// waitsForCopy looks for a copy that is not confirmed, first where there was one. There may be ten
// thousand waits, which are looked at with each confirmation.
func (pl *Placer) waitsForCopy(w *copyWait) bool {
	if pl.unconfirmed(w.open) {
		return true
	}
	for w.open = range w.p.Placements() {
		if pl.unconfirmed(w.open) {
			return true
		}
	}
	return false
}
