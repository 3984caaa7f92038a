package placement

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// HolderCount is how many neighbors hold pointers for this node.
func (pl *Placer) HolderCount() int { return len(pl.holders) }

// CheckHolders verifies that the holders list each branch that leaves this node once, and nothing
// else but empty ones, and that each holder will be told its digests.
func (pl *Placer) CheckHolders() error {
	for i, h := range pl.holders {
		if i > 0 && h.peer == pl.holders[i-1].peer {
			return fmt.Errorf("%s is a holder twice", h.peer.Short())
		}
		for j, b := range h.branches {
			if b.Peer != h.peer || !b.Out {
				return fmt.Errorf("holder %s has a branch to %s", h.peer.Short(), b.Peer.Short())
			}
			for _, o := range h.branches[:j] {
				if o == b || o.Server == b.Server && o.Copy == b.Copy {
					return fmt.Errorf("holder %s has a branch twice", h.peer.Short())
				}
			}
			if b.Len() == 0 && h.tellAt == forever {
				return fmt.Errorf("%s is not told that a branch is empty", h.peer.Short())
			}
		}
		if h.tellAt < forever || h.flight != nil {
			if pl.armed[timerHolders] == 0 {
				return fmt.Errorf("no timer for holder %s", h.peer.Short())
			}
		}
	}
	return nil
}

// MaxPart is how many bytes a part takes at most.
const MaxPart = maxPart

// Pack packs some pointers of one branch as they would travel.
func (pl *Placer) Pack(e env.Env, placed []pointers.Placement) (parts []*wire.BatchPart) {
	b := &bundle{server: placed[0].Server, copy: placed[0].CurrentBranch().Copy}
	for _, l := range placed {
		b.add(&pendingSend{Placement: l}, pathOf(l))
	}
	for _, p := range b.parts {
		for _, packed := range pl.pieces(e, p) {
			parts = append(parts, packed)
		}
	}
	return parts
}

// AckCounts is how many acknowledgements this node owes, and how many it expects.
func (pl *Placer) AckCounts() (owed, expected int) { return len(pl.owed), len(pl.expected) }

// Expected maps the numbers of the expected acknowledgements to the neighbors that owe them.
func (pl *Placer) Expected() map[uint64]idspace.ID {
	expected := make(map[uint64]idspace.ID, len(pl.expected))
	for _, a := range pl.expected {
		expected[a.id] = a.peer
	}
	return expected
}

// CheckAcks verifies that each owed acknowledgement counts the pointers whose outcome is open: they
// wait to be sent, or a neighbor was asked about them.
func (pl *Placer) CheckAcks() error {
	left := make(map[*owedAck]int)
	seen := make(map[*pendingSend]bool)
	count := func(x *pendingSend) {
		if x.ack != nil && !seen[x] {
			seen[x] = true
			left[x.ack]++
		}
	}
	for _, h := range pl.holders {
		for _, x := range h.queue {
			count(x)
		}
	}
	for _, a := range pl.expected {
		for _, x := range a.of {
			if a.covers(x) {
				count(x)
			}
		}
	}
	for _, b := range pl.batches {
		left[b.ack]++
	}
	for _, w := range pl.copyWaits {
		for _, a := range w.parts {
			left[a.ack]++
		}
		if pl.waitOf[w.p] != w {
			return fmt.Errorf("the wait for copies of %v is not known", w.p)
		}
	}
	if len(pl.waitOf) != len(pl.copyWaits) {
		return fmt.Errorf("%d waits for copies, %d of them known", len(pl.copyWaits), len(pl.waitOf))
	}
	for key, ack := range pl.owed { // unordered: any finding will do
		if ack.left != left[ack] || ack.left == 0 {
			return fmt.Errorf("acknowledgement %d to %s: %d left, %d found", key.id, key.to.Short(), ack.left, left[ack])
		}
	}
	for p, x := range pl.pending { // unordered: any finding will do
		for ; x != nil; x = x.next {
			if x.Pointer != p || pl.pendingAt(x.Placement) != x || !x.queued && x.removeAt == 0 && x.ack == nil {
				return fmt.Errorf("nothing is under way with %v, and it is kept", x.Placement)
			}
		}
	}
	if len(pl.expected) > 0 && pl.armed[timerAcks] == 0 {
		return fmt.Errorf("no timer for %d expected acknowledgements", len(pl.expected))
	}
	return nil
}

// LastIndex identifies the index that was used last, nil if there is none. A new one has another
// identity.
func (pl *Placer) LastIndex() any {
	if len(pl.indexes) == 0 || len(pl.indexes[0].sorted) == 0 {
		return nil
	}
	return &pl.indexes[0].sorted[0]
}

// Prints lists the prints of what is on a branch, in ascending order.
func (pl *Placer) Prints(b *pointers.Branch) (prints []uint64) {
	for _, p := range pl.printsOf(b).sorted {
		prints = append(prints, p.print)
	}
	return prints
}

// Outposts returns for how many keys the placer knows outposts, and how many nodes these are.
func (pl *Placer) Outposts() (keys, nodes int) { return pl.outposts.Len(), len(pl.dialed) }

// Plan is where pointers belong.
type Plan struct{ plan }

// PlanFor plans for a pointer to another server, by its salted key.
func (pl *Placer) PlanFor(key idspace.ID) Plan { return Plan{pl.planFor(nil, idspace.ID{1}, key, 0)} }

// To lists the neighbors that are to have copies of a kind.
func (p Plan) To(copy wire.Copy) (ids []idspace.ID) {
	for _, to := range p.onward {
		if to.Copy == copy {
			ids = append(ids, to.Peer)
		}
	}
	return ids
}
