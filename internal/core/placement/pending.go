package placement

import (
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// pendingSend is what is under way with a pointer at one neighbor. Nearly all pointers have none.
type pendingSend struct {
	pointers.Placement
	queued bool // it waits in the queue of its holder
	// unsent: it was never sent there. It need not be if it is to be removed before its turn.
	unsent   bool
	removeAt mono.Time    // when it is to be removed there; 0 if it stays
	ack      *owedAck     // the acknowledgement that waits for the neighbor's; nil: none does
	asked    uint64       // the expectedAck that it is part of; 0 if the neighbor was not asked yet
	next     *pendingSend // of the same pointer
}

// pendingAt returns what is under way with a placement, nil if nothing is.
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

// makePending returns what is under way with a placement, new if nothing was.
func (pl *Placer) makePending(l pointers.Placement) *pendingSend {
	x := pl.pendingAt(l)
	if x == nil {
		x = &pendingSend{Placement: l, next: pl.pending[l.Pointer]}
		pl.pending[l.Pointer] = x
	}
	return x
}

// forgetIfDone forgets x if nothing is under way any more.
func (pl *Placer) forgetIfDone(x *pendingSend) {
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

// removing reports whether a placement is to be removed soon.
func (pl *Placer) removing(l pointers.Placement) bool {
	if len(pl.removals) == 0 {
		return false
	}
	x := pl.pendingAt(l)
	return x != nil && x.removeAt != 0
}

// nextOn returns where this node has passed a pointer on to on a path; not ok if it has not.
func (pl *Placer) nextOn(on path) (l pointers.Placement, ok bool) {
	for l = range on.p.PassedOn(on.salt, on.roots) {
		if !pl.removing(l) {
			return l, true
		}
	}
	return pointers.Placement{}, false
}
