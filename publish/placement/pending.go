package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// pendingSend is the transient state of one pointer at one neighbor (a Placement). It exists only
// while the pointer is queued for that neighbor, awaits its acknowledgement, or is scheduled for
// removal from it.
type pendingSend struct {
	pointers.Placement
	queued bool // whether it is in the holder's send queue
	// neverSent is set if the peer has never been sent this pointer. If the placement is scheduled for
	// removal while it is still queued, the send is skipped.
	neverSent bool
	removeAt  mono.Time    // when the placement will be removed; 0 if it stays
	ack       *owedAck     // the acknowledgement that waits for this send, or nil
	ackID     uint64       // ID of the expectedAck that covers this send; 0 until requested
	next      *pendingSend // the next pendingSend of the same pointer
}

// pendingAt returns the pendingSend of placement l, or nil.
func (ob *outbox) pendingAt(l pointers.Placement) *pendingSend {
	if len(ob.pending) == 0 {
		return nil
	}
	x := ob.pending[l.Pointer]
	for x != nil && x.Placement != l {
		x = x.next
	}
	return x
}

// ensurePending returns the pendingSend of placement l, creating it if necessary.
func (ob *outbox) ensurePending(l pointers.Placement) *pendingSend {
	x := ob.pendingAt(l)
	if x == nil {
		x = &pendingSend{Placement: l, next: ob.pending[l.Pointer]}
		ob.pending[l.Pointer] = x
	}
	return x
}

// releaseIfIdle deletes x unless it is queued, awaits an acknowledgement or is scheduled for
// removal.
func (ob *outbox) releaseIfIdle(x *pendingSend) {
	if x.queued || x.removeAt != 0 || x.ack != nil {
		return
	}
	first := ob.pending[x.Pointer]
	for at := &first; *at != nil; at = &(*at).next {
		if *at == x {
			*at = x.next
			break
		}
	}
	if first == nil {
		delete(ob.pending, x.Pointer)
	} else {
		ob.pending[x.Pointer] = first
	}
}

// shrinkPending releases the memory of an empty map of pending sends. Go maps never shrink.
func (ob *outbox) shrinkPending() {
	if len(ob.pending) == 0 {
		ob.pending = make(map[*pointers.Pointer]*pendingSend)
	}
}

// removing reports whether the pointer of l is scheduled for removal from the neighbor that holds
// it.
func (ob *outbox) removing(l pointers.Placement) bool {
	if len(ob.removals) == 0 {
		return false
	}
	x := ob.pendingAt(l)
	return x != nil && x.removeAt != 0
}

// scheduleRemoval has l removed after removalDelay. It returns nil if that is already scheduled.
func (ob *outbox) scheduleRemoval(e env.Env, l pointers.Placement) *pendingSend {
	x := ob.ensurePending(l)
	if x.removeAt != 0 {
		return nil
	}
	x.removeAt = e.Now().Add(removalDelay)
	ob.removals = append(ob.removals, x)
	ob.timers.arm(e, timerRemovals, x.removeAt)
	return x
}

func (ob *outbox) cancelRemoval(l pointers.Placement) {
	if ob.removing(l) {
		x := ob.pendingAt(l)
		x.removeAt = 0
		ob.releaseIfIdle(x)
	}
}

// nextHopPlacement returns the Placement that records the pointer's copy at the current next hop of
// the path. ok is false if the pointer has not been forwarded.
func (ob *outbox) nextHopPlacement(on path) (l pointers.Placement, ok bool) {
	for l = range on.p.NextHops(on.salt, on.roots) {
		if !ob.removing(l) {
			return l, true
		}
	}
	return pointers.Placement{}, false
}

// onRemovals carries out the scheduled removals that are now due. Each
// affected neighbor learns from the next digest that it should drop the pointer.
func (ob *outbox) onRemovals(e env.Env) {
	n := 0
	for ; n < len(ob.removals) && ob.removals[n].removeAt <= e.Now(); n++ {
		x := ob.removals[n]
		if x.removeAt == 0 {
			continue // the removal was canceled
		}
		x.removeAt = 0
		ob.releaseIfIdle(x)
		if b := x.CurrentBranch(); b != nil {
			ob.store.RemovePlacement(x.Placement)
			ob.holders.refreshSoon(e, ob.holders.ensure(b.Peer))
		}
	}
	ob.removals = slices.Delete(ob.removals, 0, n)
	if len(ob.removals) > 0 {
		ob.timers.arm(e, timerRemovals, max(ob.removals[0].removeAt, e.Now()))
	}
}
