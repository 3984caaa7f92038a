package placement

import (
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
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
func (pl *Placer) pendingAt(l pointers.Placement) *pendingSend {
	if len(pl.pending) == 0 {
		return nil
	}
	x := pl.pending[l.Pointer]
	for x != nil && x.Placement != l {
		x = x.next
	}
	return x
}

// ensurePending returns the pendingSend of placement l, creating it if necessary.
func (pl *Placer) ensurePending(l pointers.Placement) *pendingSend {
	x := pl.pendingAt(l)
	if x == nil {
		x = &pendingSend{Placement: l, next: pl.pending[l.Pointer]}
		pl.pending[l.Pointer] = x
	}
	return x
}

// releaseIfIdle deletes x unless it is queued, awaits an acknowledgement or is scheduled for
// removal.
func (pl *Placer) releaseIfIdle(x *pendingSend) {
	if x.queued || x.removeAt != 0 || x.ack != nil {
		return
	}
	first := pl.pending[x.Pointer]
	for at := &first; *at != nil; at = &(*at).next {
		if *at == x {
			*at = x.next
			break
		}
	}
	if first == nil {
		delete(pl.pending, x.Pointer)
	} else {
		pl.pending[x.Pointer] = first
	}
}

// shrinkPending releases the memory of an empty map of pending sends. Go maps never shrink.
func (pl *Placer) shrinkPending() {
	if len(pl.pending) == 0 {
		pl.pending = make(map[*pointers.Pointer]*pendingSend)
	}
}

// removing reports whether the pointer of l is scheduled for removal from the neighbor that holds
// it.
func (pl *Placer) removing(l pointers.Placement) bool {
	if len(pl.removals) == 0 {
		return false
	}
	x := pl.pendingAt(l)
	return x != nil && x.removeAt != 0
}

// scheduleRemoval has l removed after removalDelay. It returns nil if that is already scheduled.
func (pl *Placer) scheduleRemoval(e env.Env, l pointers.Placement) *pendingSend {
	x := pl.ensurePending(l)
	if x.removeAt != 0 {
		return nil
	}
	x.removeAt = e.Now().Add(removalDelay)
	pl.removals = append(pl.removals, x)
	pl.arm(e, timerRemovals, x.removeAt)
	return x
}

func (pl *Placer) cancelRemoval(l pointers.Placement) {
	if pl.removing(l) {
		x := pl.pendingAt(l)
		x.removeAt = 0
		pl.releaseIfIdle(x)
	}
}

// nextHopPlacement returns the Placement that records the pointer's copy at the current next hop of
// the path. ok is false if the pointer has not been forwarded.
func (pl *Placer) nextHopPlacement(on path) (l pointers.Placement, ok bool) {
	for l = range on.p.NextHops(on.salt, on.roots) {
		if !pl.removing(l) {
			return l, true
		}
	}
	return pointers.Placement{}, false
}
