package placement

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// Keys that leave an offer are vacating until the receiver confirms that neither it nor the nodes
// behind it hold them under that offer. Only keys without a confirmation count as stray copies, so
// a change of routes does not bring tombstones back.

// vacateTimeout is how long a sender waits for that confirmation.
const vacateTimeout = 10 * time.Second

// vacate marks the keys that o is about to lose.
func (rn *runs) vacate(e env.Env, o *offer) {
	switch {
	case o.current.Covers(o.Keys) || o.branch == nil: // An offer without a branch was never sent.
	case o.run.endedByServer():
		if o.progress.Settling || o.progress.NeedsTombstones {
			o.run.ExpectStrays(e.Now())
		}
	case !rn.trusting || (o.to.Copy.OnPath() && o.progress.NeedsTombstones):
		o.run.ExpectStrays(e.Now())
	default:
		o.progress.Vacating = o.progress.Vacating.Union(o.Keys.Minus(o.current))
		o.vacateBy = e.Now().Add(rn.offers.links.Stretched(vacateTimeout))
	}
}

// endedByServer reports whether this is an own run from which no further removal will follow.
func (st *runState) endedByServer() bool { return st.Own != nil && len(st.Sources) == 0 }

// isVacating reports whether o awaits a confirmation for keys that it has lost.
func (o *offer) isVacating() bool { return !o.Keys.Covers(o.progress.Vacating) }

// abandonVacating counts the keys that o has lost as stray copies.
func (o *offer) abandonVacating(e env.Env) {
	o.run.ExpectStrays(e.Now())
	o.progress.Vacating = o.progress.Vacating.Intersect(o.Keys)
}

// stillVacating returns the keys of o that are vacating, given its current state.
func (o *offer) stillVacating(e env.Env, s *wire.RangeState) keyrange.Range {
	if !o.to.Copy.OnPath() {
		return keyrange.None // The receiver forwards nothing.
	}
	if !s.Removable && o.isVacating() {
		o.abandonVacating(e)
	}
	return keyrange.Range(s.Vacating).Intersect(o.Keys.Union(o.progress.Vacating))
}

// awaitEnd keeps an offer that has ended while it is vacating.
func (of *offers) awaitEnd(o *offer) {
	if s := &o.run.salts[o.Salt]; o.isVacating() {
		s.ended = append(s.ended, o)
		of.ended[o.ID] = o
	}
}

// expireVacating ends the waits of a run that are confirmed or have timed out.
func (of *offers) expireVacating(e env.Env, st *runState) {
	waits := func(o *offer) bool {
		if o.isVacating() && (st.endedByServer() || st.due(e, o.vacateBy)) {
			st.Server.ExpectStrays(e.Now()) // The objects may return in another run.
			o.abandonVacating(e)
		}
		return o.isVacating()
	}
	for salt := range st.salts {
		s := &st.salts[salt]
		for _, o := range s.offers {
			waits(o)
		}
		s.ended = slices.DeleteFunc(s.ended, func(o *offer) bool {
			if waits(o) {
				return false
			}
			delete(of.ended, o.ID)
			return true
		})
	}
}

// awaitsEnds reports whether an offer of the run has ended, and is still vacating.
func (st *runState) awaitsEnds() bool {
	return slices.ContainsFunc(st.salts, func(s saltState) bool { return len(s.ended) > 0 })
}

// An endedSource is a source that its sender has ended. It is kept for trimDelay, so that a delayed
// offer does not revive it.
type endedSource struct {
	offer     pointers.Offer // the version that has ended it
	sender    idspace.ID
	vacating  keyrange.Range // the keys that nodes behind this one may hold because of it
	confirmed bool
	expires   mono.Time
}

// onEnd drops a source that its sender has ended with o.
func (rn *runs) onEnd(e env.Env, src *pointers.Source, o pointers.Offer) {
	if rn.trusting {
		st := rn.states.ensure(src.Run)
		end := endedSource{offer: o, sender: src.Branch.Peer, expires: e.Now().Add(trimDelay)}
		if src.Branch.Copy.OnPath() {
			end.vacating = src.Keys.Union(st.inboundOf(src).vacating)
		}
		st.ended = append(st.ended, end)
	}
	rn.runTable.DropSource(src, e.Now())
}

// hasEnded reports whether a sender has recently ended its offer of r, which may be nil.
func (rs *runStates) hasEnded(r *pointers.Run, sender idspace.ID, id uint64) bool {
	st := rs.byRun[r]
	return st != nil && slices.ContainsFunc(st.ended, func(end endedSource) bool { return end.sender == sender && end.offer.ID == id })
}

// confirmEnds answers the ends of sources once the nodes behind this one have applied them.
func (rn *runs) confirmEnds(e env.Env, st *runState) {
	st.ended = slices.DeleteFunc(st.ended, func(end endedSource) bool { return st.due(e, end.expires) })
	for i := range st.ended {
		end := &st.ended[i]
		var behind pointers.Progress
		if end.vacating != keyrange.None {
			behind = st.Progress[end.offer.Salt]
		}
		applying := behind.Settling || end.vacating.Intersect(behind.Vacating) != keyrange.None
		if end.confirmed || (applying && !behind.NeedsTombstones) {
			continue
		}
		end.confirmed = true
		rn.receipts.addState(end.sender, packProgress(end.offer, pointers.Progress{NeedsTombstones: behind.NeedsTombstones}))
	}
}
