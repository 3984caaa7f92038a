package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// place recomputes where a pointer belongs on one path, and sends it to any new destinations (JSAC
// §III-C, object pointer redistribution).
func (pl *Placer) place(e env.Env, on path) {
	if next, fresh := pl.applyPlan(e, on, pl.planOf(on)); fresh {
		pl.enqueue(next)
	}
}

// placeRequested is like place for a pointer that arrived in a routed request, which the caller
// forwards to next. A deposit goes to the path's next hop only if that differs from next. If the
// record is new to this node, it is also sent to the holders that the server's requests do not
// reach: those with off-path copies and those on former paths.
func (pl *Placer) placeRequested(e env.Env, on path, next idspace.ID, isNew bool) {
	if l, fresh := pl.applyPlan(e, on, pl.planOf(on)); l.Pointer != nil {
		if fresh || isNew {
			pl.scheduleRefresh(e, pl.holder(l.Branch().Peer), false)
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

// resendRecord queues the new record of p for the neighbors that hold p. For a batched pointer, it
// skips salts whose proof has yet to arrive along their own path. sendProven sends those later,
// together with the rest of the batch.
func (pl *Placer) resendRecord(p *pointers.Pointer) {
	for l := range p.Placements() {
		if slice, _ := p.SliceForSalt(l.Salt); slice != nil || p.IsSingle() || !p.OnPath(l.Salt, l.Roots) {
			pl.enqueue(l)
		}
	}
}

// sendProven queues a pointer for its placements on one path, after the proof for that path's salt
// has arrived.
func (pl *Placer) sendProven(on path) {
	for l := range on.p.Placements() {
		if pathOf(l) == on {
			pl.enqueue(l)
		}
	}
}

// applyPlan adds the placements that plan w requires on a path, and schedules the removal of all
// others. New off-path copies are queued with a delay. The placement at the next hop is returned
// for the caller to send, and fresh reports whether it is new. It is zero if the path ends at this
// node or leads to the server.
func (pl *Placer) applyPlan(e env.Env, on path, w plan) (next pointers.Placement, fresh bool) {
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

// assign adds an outgoing placement, or cancels the scheduled removal of an existing one. fresh
// reports whether the placement is new.
func (pl *Placer) assign(on path, to pointers.Destination) (l pointers.Placement, fresh bool) {
	l, fresh = pl.Store.AddOutgoing(on.p, to.Peer, to.Copy, on.salt, on.roots)
	if pl.removing(l) {
		x := pl.pendingAt(l)
		x.removeAt = 0
		pl.releaseIfIdle(x)
	}
	if fresh && l.Branch().Len() == 1 {
		pl.addBranch(l.Branch())
	}
	return l, fresh
}

// removeLater schedules the removal of placement l after removalDelay. The delay gives the new next
// hop time to extend the path, and lets requests in flight complete. An acknowledgement that was
// waiting for the old next hop now waits for the new one.
func (pl *Placer) removeLater(e env.Env, l pointers.Placement) {
	x := pl.ensurePending(l)
	if x.removeAt != 0 {
		return
	}
	x.removeAt = e.Now().Add(removalDelay)
	pl.removals = append(pl.removals, x)
	pl.arm(e, timerRemovals, x.removeAt)
	if ack := x.ack; ack != nil {
		x.ack, x.ackID = nil, 0
		pl.awaitNextHop(e, ackItem{ack, pathOf(l)})
	}
}

// onRemovals removes the placements whose removalDelay has passed. Their holders learn of the
// removal from the next digest.
func (pl *Placer) onRemovals(e env.Env) {
	n := 0
	for ; n < len(pl.removals) && pl.removals[n].removeAt <= e.Now(); n++ {
		x := pl.removals[n]
		if x.removeAt == 0 {
			continue // the removal was canceled
		}
		x.removeAt = 0
		pl.releaseIfIdle(x)
		if b := x.CurrentBranch(); b != nil {
			pl.Store.RemovePlacement(x.Placement)
			pl.refreshSoon(e, pl.holder(b.Peer))
		}
	}
	pl.removals = slices.Delete(pl.removals, 0, n)
	if len(pl.removals) > 0 {
		pl.arm(e, timerRemovals, max(pl.removals[0].removeAt, e.Now()))
	}
}

// leavePath schedules the removal of a pointer's outgoing placements on a path, unless the pointer
// still has an incoming placement on that path.
func (pl *Placer) leavePath(e env.Env, on path) {
	if !on.p.OnPath(on.salt, on.roots) {
		pl.applyPlan(e, on, plan{})
	}
}
