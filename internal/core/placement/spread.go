package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// place brings a pointer where it belongs now because of a path (JSAC §III-C, object pointer
// redistribution).
func (pl *Placer) place(e env.Env, on path) {
	if next, fresh := pl.arrange(e, on, pl.planOf(on)); fresh {
		pl.enqueue(next)
	}
}

// placeRequested does the same for a pointer that came with a routed request, which goes on to
// next. It is only sent to the next hop of its path if that is another node. If the record was not
// known here, it is also sent to all neighbors that no request of the server reaches.
func (pl *Placer) placeRequested(e env.Env, on path, next idspace.ID, isNew bool) {
	if l, fresh := pl.arrange(e, on, pl.planOf(on)); l.Pointer != nil {
		if fresh || isNew {
			pl.tellNews(e, pl.holder(l.Branch().Peer), false)
		}
		if l.Branch().Peer != next {
			pl.enqueue(l)
		}
	}
	if !isNew {
		return
	}
	for l := range on.p.Placements() {
		if l.Branch().Copy != wire.Copy_COPY_PATH || pl.removing(l) {
			pl.enqueue(l)
		}
	}
}

// sendAgain sends the new record of a pointer to all neighbors where it was placed. If it is one
// of a batch, its proof may still come along other paths. What was placed because of these is sent
// then, together with others of the batch.
func (pl *Placer) sendAgain(p *pointers.Pointer) {
	for l := range p.Placements() {
		if slice, _ := p.SliceUnder(l.Salt); slice != nil || p.Alone() || !p.OnPath(l.Salt, l.Roots) {
			pl.enqueue(l)
		}
	}
}

// sendProven sends a pointer to all neighbors where it was placed because of a path.
func (pl *Placer) sendProven(on path) {
	for l := range on.p.Placements() {
		if pathOf(l) == on {
			pl.enqueue(l)
		}
	}
}

// arrange notes that a pointer belongs where the plan has it, and nowhere else. Copies beside the
// path are sent soon. The placement at the next hop is returned, for the caller to send: it is
// empty if the path ends here or at the server.
func (pl *Placer) arrange(e env.Env, on path, w plan) (next pointers.Placement, fresh bool) {
	for _, to := range w.onward {
		switch l, isNew := pl.assign(on, to); {
		case to.Copy == wire.Copy_COPY_PATH:
			next, fresh = l, isNew
		case isNew:
			pl.enqueueLater(e, l)
		}
	}
	for l := range on.p.Placements() {
		b := l.Branch()
		switch {
		case !b.Out, pathOf(l) != on:
		case w.blocked && (b.Copy == wire.Copy_COPY_PATH || b.Copy == wire.Copy_COPY_HEIR):
		case !slices.Contains(w.onward, pointers.Destination{Peer: b.Peer, Copy: b.Copy}):
			pl.removeLater(e, l)
		}
	}
	return next, fresh
}

// assign notes that a pointer belongs at a neighbor.
func (pl *Placer) assign(on path, to pointers.Destination) (l pointers.Placement, fresh bool) {
	l, fresh = pl.Store.AddOutgoing(on.p, to.Peer, to.Copy, on.salt, on.roots)
	if pl.removing(l) {
		x := pl.pendingAt(l)
		x.removeAt = 0
		pl.forgetIfDone(x)
	}
	if fresh && l.Branch().Len() == 1 {
		pl.addBranch(l.Branch())
	}
	return l, fresh
}

// removeLater removes a placement after a while. Its successor may have to find out first where the
// path goes on, and requests may be under way. Whoever waits for the outcome there waits for that
// of the new next hop.
func (pl *Placer) removeLater(e env.Env, l pointers.Placement) {
	x := pl.makePending(l)
	if x.removeAt != 0 {
		return
	}
	x.removeAt = e.Now().Add(linger)
	pl.removals = append(pl.removals, x)
	pl.arm(e, timerRemovals, x.removeAt)
	if ack := x.ack; ack != nil {
		x.ack, x.asked = nil, 0
		pl.awaitNextHop(e, awaited{ack, pathOf(l)})
	}
}

// onRemovals removes the placements that have lingered long enough. Their holders learn of it from
// the digest.
func (pl *Placer) onRemovals(e env.Env) {
	n := 0
	for ; n < len(pl.removals) && pl.removals[n].removeAt <= e.Now(); n++ {
		x := pl.removals[n]
		if x.removeAt == 0 {
			continue // it was wanted again
		}
		x.removeAt = 0
		pl.forgetIfDone(x)
		if b := x.CurrentBranch(); b != nil {
			pl.Store.RemovePlacement(x.Placement)
			pl.tellSoon(e, pl.holder(b.Peer))
		}
	}
	if pl.removals = slices.Delete(pl.removals, 0, n); len(pl.removals) > 0 {
		pl.arm(e, timerRemovals, max(pl.removals[0].removeAt, e.Now()))
	}
}

// leavePath stops passing a pointer on along a path by which it does not come any more.
func (pl *Placer) leavePath(e env.Env, on path) {
	if !on.p.OnPath(on.salt, on.roots) {
		pl.arrange(e, on, plan{})
	}
}
