package placement

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// HolderCount returns the number of neighbors at which this node stores pointers.
func (pl *Placer) HolderCount() int { return len(pl.holders.all) }

// CongestionWindow returns the size of the congestion window.
func (pl *Placer) CongestionWindow() float64 { return pl.holders.window.Size() }

// CheckHolders verifies the per-neighbor send state. No holder or branch may be listed twice, and
// each branch must be an outgoing branch to the holder that lists it. A timer must be set for every
// pending digest or confirmation.
func (pl *Placer) CheckHolders() error {
	for i, h := range pl.holders.all {
		if i > 0 && h.peer == pl.holders.all[i-1].peer {
			return fmt.Errorf("%s is a holder twice", h.peer.Short())
		}
		for j, b := range h.branches {
			if b.Peer != h.peer || !b.Out {
				return fmt.Errorf("holder %s has a branch to %s", h.peer.Short(), b.Peer.Short())
			}
			for _, o := range h.branches[:j] {
				if o == b || (o.Server == b.Server && o.Copy == b.Copy) {
					return fmt.Errorf("holder %s has a branch twice", h.peer.Short())
				}
			}
			if b.Len() == 0 && h.nextRefresh == forever {
				return fmt.Errorf("no refresh is scheduled for an empty branch to %s", h.peer.Short())
			}
		}
		if h.nextRefresh < forever || h.flight != nil {
			if pl.timers.armed[timerHolders] == 0 {
				return fmt.Errorf("no timer for holder %s", h.peer.Short())
			}
		}
	}
	return nil
}

// MaxPart is the maximum size of a batch part in bytes.
const MaxPart = maxPart

// Pack encodes pointers of one branch into batch parts, as sendBundle would.
func (pl *Placer) Pack(e env.Env, placed []pointers.Placement) (parts []*wire.BatchPart) {
	b := &bundle{server: placed[0].Server, copy: placed[0].CurrentBranch().Copy}
	for _, l := range placed {
		b.add(&pendingSend{Placement: l}, pathOf(l))
	}
	for _, p := range b.parts {
		for _, packed := range pl.outbox.packPieces(e, p) {
			parts = append(parts, packed)
		}
	}
	return parts
}

// AckCounts returns the number of acknowledgements that this node owes and expects.
func (pl *Placer) AckCounts() (owed, expected int) { return len(pl.acks.owed), len(pl.acks.expected) }

// Expected maps the ID of each expected acknowledgement to the neighbor that owes it.
func (pl *Placer) Expected() map[uint64]idspace.ID {
	expected := make(map[uint64]idspace.ID, len(pl.acks.expected))
	for _, a := range pl.acks.expected {
		expected[a.id] = a.peer
	}
	return expected
}

// CheckAcks verifies the acknowledgement bookkeeping. Each owed acknowledgement must count exactly
// the pointers that it still waits for, and no unused pendingSend may remain.
func (pl *Placer) CheckAcks() error {
	left := make(map[*owedAck]int)
	seen := make(map[*pendingSend]bool)
	count := func(x *pendingSend) {
		if x.ack != nil && !seen[x] {
			seen[x] = true
			left[x.ack]++
		}
	}
	for _, h := range pl.holders.all {
		for _, x := range h.queue {
			count(x)
		}
	}
	for _, a := range pl.acks.expected {
		for _, x := range a.sends {
			if a.covers(x) {
				count(x)
			}
		}
	}
	for _, b := range pl.deposits.batches {
		left[b.ack]++
	}
	for _, w := range pl.acks.copyWaits {
		for _, a := range w.acks {
			left[a.ack]++
		}
		if pl.acks.copyWaitOf[w.p] != w {
			return fmt.Errorf("the copy wait of %v is not indexed", w.p)
		}
	}
	if len(pl.acks.copyWaitOf) != len(pl.acks.copyWaits) {
		return fmt.Errorf("%d copy waits, %d of them indexed", len(pl.acks.copyWaits), len(pl.acks.copyWaitOf))
	}
	for key, ack := range pl.acks.owed { // unordered: any error may be returned
		if ack.outstanding != left[ack] || ack.outstanding == 0 {
			return fmt.Errorf("acknowledgement %d to %s: %d outstanding, %d found", key.id, key.to.Short(), ack.outstanding, left[ack])
		}
	}
	for p, x := range pl.outbox.pending { // unordered: any error may be returned
		for ; x != nil; x = x.next {
			if x.Pointer != p || pl.outbox.pendingAt(x.Placement) != x || (!x.queued && x.removeAt == 0 && x.ack == nil) {
				return fmt.Errorf("idle pendingSend of %v is retained", x.Placement)
			}
		}
	}
	if len(pl.acks.expected) > 0 && pl.timers.armed[timerAcks] == 0 {
		return fmt.Errorf("no timer for %d expected acknowledgements", len(pl.acks.expected))
	}
	return nil
}

// LastIndex returns a comparable identity of the most recently used fingerprint index, or nil if
// there is none. The identity changes when the index is rebuilt.
func (pl *Placer) LastIndex() any {
	if len(pl.indexes.recent) == 0 || len(pl.indexes.recent[0].sorted) == 0 {
		return nil
	}
	return &pl.indexes.recent[0].sorted[0]
}

// Fingerprints returns the fingerprints of the pointers and headers on b, in ascending order.
func (pl *Placer) Fingerprints(b *pointers.Branch) (prints []uint64) {
	for _, p := range pl.indexes.current(b).sorted {
		prints = append(prints, p.fingerprint)
	}
	return prints
}

// DirectReplicas returns the number of keys that have direct replicas, and the number of replica
// nodes.
func (pl *Placer) DirectReplicas() (keys, nodes int) {
	return pl.direct.sets.Len(), len(pl.direct.dialUntil)
}

// Plan exposes plan to the external tests.
type Plan struct{ plan }

// PlanFor returns the plan for another server's pointer with the given salted key.
func (pl *Placer) PlanFor(key idspace.ID) Plan {
	return Plan{pl.mover.planner.planFor(nil, idspace.ID{1}, key, 0)}
}

// To returns the neighbors to which the plan sends the given kind of copy.
func (p Plan) To(copy wire.Copy) (ids []idspace.ID) {
	for _, to := range p.onward {
		if to.Copy == copy {
			ids = append(ids, to.Peer)
		}
	}
	return ids
}
