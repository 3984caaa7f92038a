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

// placeRequested is like place, for a pointer that arrived in a routed publish request. The caller
// forwards that request to next, so the path's next hop needs a Deposit only if it differs from
// next. If isNew is set, the record is also sent to the holders that routed requests do not reach:
// former next hops and holders of off-path copies.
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

// resendRecord queues the new record of p for the neighbors that hold p. A batched pointer needs a
// separate proof for each salt, which arrives along that salt's path. Salts whose proof has not
// arrived yet are skipped; sendProven sends them later, together with the rest of the batch.
func (pl *Placer) resendRecord(p *pointers.Pointer) {
	for l := range p.Placements() {
		if slice, _ := p.SliceForSalt(l.Salt); slice != nil || p.IsSingle() || !p.OnPath(l.Salt, l.Roots) {
			pl.enqueue(l)
		}
	}
}

// sendProven is called when a batched pointer's proof for the path's salt has arrived. It queues
// the pointer for the neighbors that hold it under that salt.
func (pl *Placer) sendProven(on path) {
	for l := range on.p.Placements() {
		if pathOf(l) == on {
			pl.enqueue(l)
		}
	}
}

// applyPlan makes the pointer's destinations on a path match the plan w. It adds the missing
// destinations, queues new off-path copies with a delay, and schedules the removal of copies that w
// does not list.
//
// The caller must send the pointer to the next hop. next is the placement there, and fresh reports
// whether it is new. next is zero if the path ends at this node or the next hop is the server.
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

// assign records that the pointer belongs at the destination to, and cancels any scheduled removal
// from there. fresh reports whether the destination is new.
func (pl *Placer) assign(on path, to pointers.Destination) (l pointers.Placement, fresh bool) {
	l, fresh = pl.Store.AddOutgoing(on.p, to.Peer, to.Copy, on.salt, on.roots)
	pl.cancelRemoval(l)
	if fresh && l.Branch().Len() == 1 {
		pl.addBranch(l.Branch())
	}
	return l, fresh
}

// removeLater schedules the removal of a pointer from the neighbor of l after removalDelay. The
// delay gives the new next hop time to forward the pointer, and lets requests in flight complete.
// An acknowledgement that was waiting for the old next hop now waits for the new one.
func (pl *Placer) removeLater(e env.Env, l pointers.Placement) {
	if x := pl.scheduleRemoval(e, l); x != nil {
		pl.redirectAck(e, x)
	}
}

// onRemovals carries out the scheduled removals that are now due. Each
// affected neighbor learns from the next digest that it should drop the pointer.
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

// leavePath schedules the removal of the copies that this node forwarded on a path. It does nothing
// if a previous hop on that path still stores the pointer at this node.
func (pl *Placer) leavePath(e env.Env, on path) {
	if !on.p.OnPath(on.salt, on.roots) {
		pl.applyPlan(e, on, plan{})
	}
}
