package placement

import (
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// sweep looks at all pointers, because their next hops may have changed.
type sweep struct {
	at       pointers.Cursor // the next pointer
	again    bool            // something has changed since the sweep began
	state    tableState      // when it began
	nearOnly bool            // only the nodes near this one have changed
}

// tableState changes when next hops do.
type tableState struct {
	turns  uint64
	client bool
	near   idspace.ID // zero: not needed, or not the same for all pointers stored here
}

// unknownState equals no real state, so that a full sweep follows.
var unknownState = tableState{turns: math.MaxUint64}

// OnChanged follows a change of the tables. It hides the pointers of servers that were found dead,
// tells their holders, and moves pointers whose next hop is another one now. A neighbor that is
// only suspected moves nothing. One that was found dead and has answered since is alive: its next
// token, which tells that to nodes farther away, may come half a minute later.
func (pl *Placer) OnChanged(e env.Env, m *env.Changed) {
	for _, dead := range m.Dead {
		pl.bury(e, dead)
	}
	for _, added := range m.Added {
		if sv := pl.Store.Server(wire.ServerRefTo(added)); sv != nil && sv.ID == added {
			pl.revive(e, sv, e.Now())
		}
		if h := pl.findHolder(added); h != nil && pl.Tables.Client {
			pl.tellAgain(e, h)
		}
	}
	for _, h := range slices.Clone(pl.handOvers) {
		if slices.Contains(m.Removed, h.to) {
			pl.endHandOver(e, h)
		}
	}
	pl.sweepIfChanged(e)
	pl.flush(e)
}

// OnActivated is called when this node has become a member.
func (pl *Placer) OnActivated(e env.Env) {
	pl.frozen = false
	pl.sweepAll(e)
}

// state returns the present state of the tables. Only pointers to this node itself are at nodes
// near it.
func (pl *Placer) state() tableState {
	s := tableState{turns: pl.Tables.Turns(), client: pl.Tables.Client}
	if pl.Store.Server(wire.ServerRefTo(pl.cfg.Self)) != nil {
		s.near = pl.Router.Surroundings()
	}
	return s
}

// sweepAll begins a sweep whether or not next hops have changed.
func (pl *Placer) sweepAll(e env.Env) {
	pl.sweep.state = unknownState
	pl.sweepIfChanged(e)
}

// sweepIfChanged begins a sweep if next hops may have changed. They also do when round-trip times
// change, of which no event tells.
func (pl *Placer) sweepIfChanged(e env.Env) {
	if pl.state() != pl.sweep.state {
		pl.startSweep(e)
	}
}

// beforeDeposit is called before pointers are stored here. These are placed by the present state
// of the tables, and need no sweep for it.
func (pl *Placer) beforeDeposit(from idspace.ID) {
	if pl.Store.Len() == 0 {
		pl.sweep.state = pl.state()
	}
	if from != pl.cfg.Self {
		return
	}
	switch near := pl.Router.Surroundings(); {
	case pl.Store.Server(wire.ServerRefTo(pl.cfg.Self)) == nil:
		pl.sweep.state.near = near
	case pl.sweep.state.near != near:
		pl.sweep.state.near = idspace.ID{}
	}
}

// startSweep begins a sweep after sweepDelay. If one is running, another one follows it: to begin
// anew each time would never reach the end of the store.
func (pl *Placer) startSweep(e env.Env) {
	if pl.frozen {
		return
	}
	if pl.sweep.again = !pl.sweep.at.Done(); !pl.sweep.again {
		pl.beginSweep()
	}
	if !pl.sweep.at.Done() {
		pl.arm(e, timerSweep, e.Now().Add(sweepDelay))
	}
}

func (pl *Placer) beginSweep() {
	before := pl.sweep.state
	pl.sweep = sweep{at: pl.Store.End(), state: pl.state()}
	before.near = pl.sweep.state.near
	pl.sweep.nearOnly = before == pl.sweep.state // frequent: a node that publishes much meets many others
}

// onSweep looks at the next portion, for the sweep and for hand-overs.
func (pl *Placer) onSweep(e env.Env) {
	for budget := swept; budget > 0 && !pl.sweep.at.Done(); budget-- {
		switch p := pl.Store.Before(&pl.sweep.at); {
		case p == nil:
		case pl.sweep.nearOnly:
			pl.placeNear(e, p)
		default:
			pl.placeAgain(e, p)
		}
		if pl.sweep.at.Done() && pl.sweep.again {
			pl.beginSweep()
		}
	}
	for _, h := range pl.handOvers {
		pl.handOverPortion(e, h)
	}
	if !pl.sweep.at.Done() || slices.ContainsFunc(pl.handOvers, func(h *handOver) bool { return !h.at.Done() }) {
		pl.arm(e, timerSweep, e.Now().Add(pause))
	}
	pl.endHandOvers(e)
}

// placeAgain brings a pointer where all its paths lead now.
func (pl *Placer) placeAgain(e env.Env, p *pointers.Pointer) {
	if p.State == pointers.Dead {
		return // a sweep follows when the server is revived
	}
	if p.Deadline() <= e.Now() {
		pl.sweep.state = unknownState // a token may come before it is removed
		return
	}
	if pl.Tables.Client && p.Server.ID != pl.cfg.Self {
		return // this node was a member when it came: others have it
	}
	old := pl.isOldTombstone(e, p)
	var room [8]pointers.Placement
	for _, l := range slices.AppendSeq(room[:0], p.Placements()) {
		b := l.CurrentBranch()
		if b != nil && !b.Out && b.Copy == wire.Copy_COPY_PATH && !(old && pl.needsNoMove(pathOf(l))) {
			pl.place(e, pathOf(l))
		}
	}
}

// isOldTombstone reports whether all nodes that had a live copy of a withdrawn pointer know that
// it is withdrawn, or have forgotten it: those that were cut off have not heard of its server
// since. The tombstone stays where it is, against old records that somebody has kept, and is not
// given to nodes that come later. If these are sent such a record, they pass it on to their heirs,
// which know that the object is withdrawn (docs/adr/0033-newcomers-get-no-old-tombstones.md).
func (pl *Placer) isOldTombstone(e env.Env, p *pointers.Pointer) bool {
	return p.State == pointers.Withdrawn && p.Header().Age(e.Now()) > lease.PointerLife(p.Server.Seldom())+lease.Life
}

// needsNoMove reports whether a tombstone may stay as it is on one of its paths: a neighbor has it
// from here that is still linked, or none ever had it.
func (pl *Placer) needsNoMove(on path) bool {
	none := true
	for l := range on.p.Placements() {
		if b := l.Branch(); b.Out && pathOf(l) == on && !pl.removing(l) {
			if pl.Links.Linked(b.Peer) {
				return true
			}
			none = false
		}
	}
	return none
}

// placeNear brings a pointer to this node itself to the nodes that are near it now.
func (pl *Placer) placeNear(e env.Env, p *pointers.Pointer) {
	if p.Server.ID != pl.cfg.Self {
		return
	}
	for l := range p.Placements() {
		if b := l.Branch(); l.Salt == 0 && !b.Out && b.Copy == wire.Copy_COPY_PATH {
			pl.place(e, pathOf(l))
			return
		}
	}
}
