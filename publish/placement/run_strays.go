package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A removal travels in offers, so it misses a stray copy: one that no current offer leads to. Only
// a tombstone overrides such a copy. Each holder therefore reports whether there may be any, from
// itself on (docs/design/pointers.md#removals).

// noteStrays records the neighbors that may keep objects of a run after their offers have ended.
// It must precede each change of the offers.
func (rn *runs) noteStrays(e env.Env, st *runState) {
	for _, s := range st.salts {
		for _, o := range s.offers {
			rn.offers.noteRestart(e, o)
		}
		for _, o := range s.ended {
			rn.offers.noteRestart(e, o)
		}
	}
}

// noteRestart checks whether the receiver of o has restarted. The nodes behind it keep what it has
// offered.
func (of *offers) noteRestart(e env.Env, o *offer) {
	if generation := of.peers.Known(o.to.Peer).Generation; generation != o.generation {
		o.generation = generation
		o.run.Server.ExpectStrays(e.Now())
	}
}

// noteLostHolder records that peer, and the nodes behind it, may keep what it has been offered.
func (rn *runs) noteLostHolder(e env.Env, peer idspace.ID) {
	toPeer := func(o *offer) bool { return o.to.Peer == peer }
	held := func(s saltState) bool {
		return slices.ContainsFunc(s.offers, toPeer) || slices.ContainsFunc(s.ended, toPeer)
	}
	for _, r := range rn.runTable.All() {
		if st := rn.states.byRun[r]; st != nil && slices.ContainsFunc(st.salts, held) {
			r.Server.ExpectStrays(e.Now())
			rn.runTable.Wake(r)
		}
	}
}

// needsTombstones reports whether this node itself has a reason not to rely on removals from a run.
// Unless it trusts all members, one of them may replay the run.
func (rn *runs) needsTombstones(e env.Env, st *runState) bool {
	disowned := func(src *pointers.Source) bool { return src.EndAt != 0 }
	return !rn.trusting || slices.ContainsFunc(st.Sources, disowned) || !st.due(e, st.StraysUntil())
}

// disputeTimeout is how long a removal may have arrived from only some of the sources. While a
// range moves, it takes two paths.
const disputeTimeout = 500 * time.Millisecond

// disputeLasts reports whether the sources of a salt have disagreed on a removal for too long.
func (rn *runs) disputeLasts(e env.Env, st *runState, s *saltState) bool {
	if !s.disputed || !rn.trusting {
		s.disputeEnd = 0
		return s.disputed
	}
	s.disputeEnd = cmp.Or(s.disputeEnd, e.Now().Add(rn.offers.links.Stretched(disputeTimeout)))
	return st.due(e, s.disputeEnd)
}
