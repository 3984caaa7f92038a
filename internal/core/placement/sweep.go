package placement

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// sweep is the state of a pass over all pointers, which moves those whose next hop has changed.
type sweep struct {
	cursor   pointers.Cursor // position in the store
	again    bool            // the tables changed during this sweep, so another must follow
	state    tableState      // the table state when the sweep began
	began    mono.Time       // or when the first pointer was stored
	nearOnly bool            // only the set of near nodes has changed
}

// tableState summarizes the routing tables. It changes whenever a next hop may have changed.
type tableState struct {
	version uint64
	members uint64 // a checksum of the nodes in the tables, regardless of their order
	client  bool
	// near identifies the near nodes that got copies of this node's own pointers. It is zero if there
	// are no such pointers, or if the near nodes changed between two publications.
	near idspace.ID
}

// unknownState differs from every real tableState. Assigning it to sweep.state forces the next
// check to sweep all pointers.
var unknownState = tableState{version: math.MaxUint64}

// OnChanged handles a routing table change. It hides the pointers of servers that were found dead,
// notifies the holders of those pointers, and moves the pointers whose next hop has changed.
// Pointers do not move if a neighbor is merely suspected.
//
// A dead server that becomes a neighbor again is marked alive immediately, because its next lease
// token may be half a minute away.
func (pl *Placer) OnChanged(e env.Env, m *env.Changed) {
	for _, dead := range m.Dead {
		pl.markDead(e, dead)
		pl.invalidatePlans() // A near node need not be in the tables.
	}
	for _, added := range m.Added {
		if sv := pl.Store.Server(wire.ServerRefTo(added)); sv != nil && sv.ID == added {
			pl.markAlive(e, sv, e.Now())
		}
		if h := pl.findHolder(added); h != nil && pl.Tables.Client {
			pl.refreshAll(e, h)
		}
	}
	pl.abandonHandOvers(e, m.Removed)
	pl.sweepIfChanged(e)
	pl.flush(e)
}

// OnActivated is called when this node becomes a member of the overlay. It starts a sweep that
// recomputes where every stored pointer belongs.
func (pl *Placer) OnActivated(e env.Env) {
	pl.resume(e)
}

// freeze keeps sweeps from starting and the plans for runs from changing.
func (pl *Placer) freeze() { pl.frozen = true }

// resume undoes freeze, and recomputes where every pointer and run belongs.
func (pl *Placer) resume(e env.Env) {
	pl.frozen = false
	pl.runs.plans = rangePlans{}
	pl.invalidateRuns(e)
	pl.sweepAll(e)
}

// state returns a summary of the current routing tables. It includes the near nodes only if this
// node publishes objects, because near nodes get copies only of this node's own pointers.
func (pl *Placer) state() tableState {
	s := tableState{version: pl.Tables.Turns(), client: pl.Tables.Client}
	if s.version == pl.sweep.state.version {
		s.members = pl.sweep.state.members
	} else {
		s.members = pl.Tables.Leaves.Turns()
		for _, n := range pl.Tables.Map.All() {
			s.members += binary.BigEndian.Uint64(n.ID[:])
		}
	}
	if pl.Store.Server(wire.ServerRefTo(pl.cfg.Self)) != nil {
		s.near = pl.Router.Surroundings()
	}
	return s
}

// sweepAll starts a sweep even if the routing tables have not changed.
func (pl *Placer) sweepAll(e env.Env) {
	pl.sweep.state, pl.runs.plans.state = unknownState, unknownState
	pl.sweepIfChanged(e)
}

// sweepIfChanged starts a sweep if next hops may have changed. It is also called periodically,
// because RTT changes alter next hops without raising an event.
func (pl *Placer) sweepIfChanged(e env.Env) {
	now := pl.state()
	pl.replanIfChanged(e, now)
	if now != pl.sweep.state && !pl.postpone(e, pl.sweep.state, now, pl.sweep.began) {
		pl.startSweep(e)
	}
}

const (
	// largeStore is the number of pointers from which a change of RTTs causes no immediate sweep.
	largeStore = 4096
	// tuningInterval is then the minimum time between two sweeps, per stored pointer. It is about a
	// hundred times what a sweep takes.
	tuningInterval = 2 * time.Millisecond
)

// postpone reports whether the tables differ from the swept ones only by RTTs, and a sweep
// would be too expensive for that. Pointers still reach their roots along the old paths. Moving
// many would load the neighbors, and so change their RTTs again.
func (pl *Placer) postpone(e env.Env, swept, now tableState, sweptAt mono.Time) bool {
	n := pl.Store.Len()
	return n >= largeStore && swept != unknownState && swept.members == now.members && swept.client == now.client &&
		e.Now().Sub(sweptAt) < time.Duration(n)*tuningInterval
}

// beforeDeposit avoids a needless sweep when the first pointers, or this node's first own pointers,
// are about to be stored. They will be sent according to the current routing tables, so it records
// those tables as already swept. If own pointers were sent to different near nodes earlier, it
// makes sure that a sweep follows.
func (pl *Placer) beforeDeposit(e env.Env, from idspace.ID) {
	if pl.Store.NumRuns() == 0 {
		pl.runs.plans = rangePlans{}
	}
	if pl.Store.Len() == 0 {
		pl.sweep.state, pl.sweep.began = pl.state(), e.Now()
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

// startSweep starts a sweep after sweepDelay. If a sweep is already running, the new one starts
// after it. Restarting on every routing table change might never reach the end of the store.
func (pl *Placer) startSweep(e env.Env) {
	if pl.frozen {
		return
	}
	pl.sweep.again = !pl.sweep.cursor.Done()
	if !pl.sweep.again {
		pl.beginSweep(e)
	}
	if !pl.sweep.cursor.Done() {
		pl.arm(e, timerSweep, e.Now().Add(sweepDelay))
	}
}

func (pl *Placer) beginSweep(e env.Env) {
	if pl.runs.plans.expands() {
		pl.arm(e, timerPlans, e.Now()) // Expanded pointers move now, so their runs must agree.
	}
	before := pl.sweep.state
	pl.sweep = sweep{cursor: pl.Store.NewCursor(), state: pl.state(), began: e.Now()}
	before.near = pl.sweep.state.near
	// If only the near nodes changed, a cheaper sweep is enough. This is common, because a node that
	// publishes many objects connects to many new peers.
	pl.sweep.nearOnly = before == pl.sweep.state
}

// onSweep processes the next chunk of the sweep and of each hand-over.
func (pl *Placer) onSweep(e env.Env) {
	sweeping := pl.sweepChunk(e)
	handingOver := pl.continueHandOvers(e)
	if sweeping || handingOver {
		pl.arm(e, timerSweep, e.Now().Add(chunkDelay))
	}
	pl.endHandOvers(e)
}

// sweepChunk processes the next chunk of the sweep.
func (pl *Placer) sweepChunk(e env.Env) (more bool) {
	for budget := sweepChunkSize; budget > 0 && !pl.sweep.cursor.Done(); budget-- {
		switch p := pl.Store.Next(&pl.sweep.cursor); {
		case p == nil:
		case pl.sweep.nearOnly:
			pl.placeNear(e, p)
		default:
			pl.placeAgain(e, p)
		}
		if pl.sweep.cursor.Done() && pl.sweep.again {
			pl.beginSweep(e)
		}
	}
	return !pl.sweep.cursor.Done()
}

// placeAgain recomputes the destinations of p on each path on which this node received it.
func (pl *Placer) placeAgain(e env.Env, p *pointers.Pointer) {
	if p.State == pointers.Dead {
		return // markAlive starts another sweep if the server returns
	}
	if p.Deadline() <= e.Now() {
		// The pointer has expired, but a late token may still renew it. Sweep again later.
		pl.sweep.state = unknownState
		return
	}
	if pl.Tables.Client && p.Server.ID != pl.cfg.Self {
		// This node stored the pointer while it was a member. It is now a client, so other nodes are
		// responsible for the pointer.
		return
	}
	old := isOldTombstone(e, p)
	var buf [8]pointers.Placement
	for _, l := range slices.AppendSeq(buf[:0], p.Placements()) {
		b := l.CurrentBranch()
		if b != nil && !b.Out && b.Copy == wire.Copy_COPY_PATH && !(old && pl.needsNoMove(pathOf(l))) {
			pl.place(e, pathOf(l))
		}
	}
}

// isOldTombstone reports whether p was withdrawn so long ago that no node can still hold a live
// copy. By then, every holder has received the withdrawal or let the pointer expire.
//
// An old tombstone is kept to block replays of the withdrawn record, but is not sent to nodes that
// join later. Such a node forwards a replayed record to its successors, which still hold the
// tombstone (docs/adr/0033-tombstone-handover.md).
func isOldTombstone(e env.Env, p *pointers.Pointer) bool {
	return p.State == pointers.Withdrawn && p.Header().Age(e.Now()) > lease.PointerLife(p.Server.SlowRate())+lease.Life
}

// needsNoMove reports whether an old tombstone can stay where it is after the path's next hop has
// changed. It can stay if this node never forwarded it, or if a neighbor to which it was forwarded
// is still connected.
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

// placeNear updates which near nodes hold a copy of p. It does nothing unless p is one of this
// node's own pointers.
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
