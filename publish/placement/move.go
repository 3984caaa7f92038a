package placement

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// mover decides when pointers and runs move (JSAC §III-C). To place a pointer is to compute its
// plan (plan.go): the next hop and the holders of off-path copies. It moves if that differs from
// where it was sent. A new next hop gets the pointer immediately, and other new holders within
// coalesceDelay. Former holders keep it for removalDelay, and then until the next digest.
//
// A pointer is placed:
//   - when it arrives on a path (place, placeRequested);
//   - in a sweep, sweepDelay after the routing tables or the near nodes have changed. Changes of
//     RTTs are noticed within a lease period, but a large store follows them slowly (postpone);
//   - in a sweep, when this node becomes a member or a dead server returns (sweepAll);
//   - when an audit changes the direct replicas of its key;
//   - in a hand-over, when another node joins or this node leaves (placeAgain).
//
// It is removed from the next hop when no previous hop stores it here any longer (leavePath).
//
// A suspected neighbor causes no sweep, and nor does a change while this node is leaving (freeze).
// Off-path copies are never forwarded. Sweeps also skip expired pointers, those of dead servers,
// most old tombstones and, at a client, those of other servers. Runs follow the same events, by key
// range (replan). The handlers of the events are in on_change.go.
//
// Invariant: a sweep is never restarted. A change during one sweep causes another.
type mover struct {
	self    idspace.ID
	store   *pointers.Store
	tables  *surrogate.Tables
	links   *links.Table
	router  Router
	timers  *timers
	planner *planner
	holders *holders
	outbox  *outbox
	acks    *acks

	sweep  sweep
	plans  rangePlans
	frozen bool // this node is leaving or has left

	plansChangedAt mono.Time
}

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

// freeze keeps later changes from causing sweeps, or new plans for runs.
func (mv *mover) freeze() { mv.frozen = true }

// resume undoes freeze, and recomputes where every pointer and run belongs.
func (mv *mover) resume(e env.Env) {
	mv.frozen = false
	mv.plans = rangePlans{}
	mv.invalidateRuns(e)
	mv.sweepAll(e)
}

// state returns a summary of the current routing tables. It includes the near nodes only if this
// node publishes objects, because near nodes get copies only of this node's own pointers.
func (mv *mover) state() tableState {
	s := tableState{version: mv.tables.Turns(), client: mv.tables.Client}
	if s.version == mv.sweep.state.version {
		s.members = mv.sweep.state.members
	} else {
		s.members = mv.tables.Leaves.Turns()
		for _, n := range mv.tables.Map.All() {
			s.members += binary.BigEndian.Uint64(n.ID[:])
		}
	}
	if mv.store.ServerAt(mv.self) != nil {
		s.near = mv.router.Surroundings()
	}
	return s
}

// sweepAll starts a sweep even if the routing tables have not changed.
func (mv *mover) sweepAll(e env.Env) {
	mv.sweep.state, mv.plans.state = unknownState, unknownState
	mv.sweepIfChanged(e)
}

// sweepIfChanged starts a sweep if next hops may have changed. It is also called periodically,
// because RTT changes alter next hops without raising an event.
func (mv *mover) sweepIfChanged(e env.Env) {
	now := mv.state()
	mv.replanIfChanged(e, now)
	if now != mv.sweep.state && !mv.postpone(e, mv.sweep.state, now, mv.sweep.began) {
		mv.startSweep(e)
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
func (mv *mover) postpone(e env.Env, swept, now tableState, sweptAt mono.Time) bool {
	n := mv.store.Len()
	return n >= largeStore && swept != unknownState && swept.members == now.members && swept.client == now.client &&
		e.Now().Sub(sweptAt) < time.Duration(n)*tuningInterval
}

// beforeDeposit avoids a needless sweep when the first pointers, or this node's first own pointers,
// are about to be stored. They will be sent according to the current routing tables, so it records
// those tables as already swept. If own pointers were sent to different near nodes earlier, it
// makes sure that a sweep follows.
func (mv *mover) beforeDeposit(e env.Env, from idspace.ID) {
	if mv.store.NumRuns() == 0 {
		mv.plans = rangePlans{}
	}
	if mv.store.Len() == 0 {
		mv.sweep.state, mv.sweep.began = mv.state(), e.Now()
	}
	if from != mv.self {
		return
	}
	switch near := mv.router.Surroundings(); {
	case mv.store.ServerAt(mv.self) == nil:
		mv.sweep.state.near = near
	case mv.sweep.state.near != near:
		mv.sweep.state.near = idspace.ID{}
	}
}

// startSweep starts a sweep after sweepDelay. If a sweep is already running, the new one starts
// after it. Restarting on every routing table change might never reach the end of the store.
func (mv *mover) startSweep(e env.Env) {
	if mv.frozen {
		return
	}
	mv.sweep.again = !mv.sweep.cursor.Done()
	if !mv.sweep.again {
		mv.beginSweep(e)
	}
	if !mv.sweep.cursor.Done() {
		mv.timers.arm(e, timerSweep, e.Now().Add(sweepDelay))
	}
}

func (mv *mover) beginSweep(e env.Env) {
	before := mv.sweep.state
	mv.sweep = sweep{cursor: mv.store.NewCursor(), state: mv.state(), began: e.Now()}
	before.near = mv.sweep.state.near
	// If only the near nodes changed, a cheaper sweep is enough. This is common, because a node that
	// publishes many objects connects to many new peers.
	mv.sweep.nearOnly = before == mv.sweep.state
}

// sweepChunk processes the next chunk of the sweep.
func (mv *mover) sweepChunk(e env.Env) (more bool) {
	for budget := sweepChunkSize; budget > 0 && !mv.sweep.cursor.Done(); budget-- {
		switch p := mv.store.Next(&mv.sweep.cursor); {
		case p == nil:
		case mv.sweep.nearOnly:
			mv.placeNear(e, p)
		default:
			mv.placeAgain(e, p)
		}
		if mv.sweep.cursor.Done() && mv.sweep.again {
			mv.beginSweep(e)
		}
	}
	return !mv.sweep.cursor.Done()
}

// placeAgain recomputes the destinations of p on each path on which this node received it.
func (mv *mover) placeAgain(e env.Env, p *pointers.Pointer) {
	if p.State == pointers.Dead {
		return // markAlive starts another sweep if the server returns
	}
	if p.Deadline() <= e.Now() {
		// The pointer has expired, but a late token may still renew it. Sweep again later.
		mv.sweep.state = unknownState
		return
	}
	if mv.tables.Client && p.Server.ID != mv.self {
		// This node stored the pointer while it was a member. It is now a client, so other nodes are
		// responsible for the pointer.
		return
	}
	old := isOldTombstone(e, p)
	var buf [8]pointers.Placement
	for _, l := range slices.AppendSeq(buf[:0], p.Placements()) {
		b := l.CurrentBranch()
		if b != nil && !b.Out && b.Copy == wire.Copy_COPY_PATH && !(old && mv.needsNoMove(pathOf(l))) {
			mv.place(e, pathOf(l))
		}
	}
}

// isOldTombstone reports whether p was withdrawn so long ago that no node can still hold a live
// copy. By then, every holder has received the withdrawal or let the pointer expire.
//
// An old tombstone is kept to block replays of the withdrawn record, but is not sent to nodes that
// join later. Such a node forwards a replayed record to its successors, which still hold the
// tombstone (docs/design/pointers.md#tombstones).
func isOldTombstone(e env.Env, p *pointers.Pointer) bool {
	return p.State == pointers.Withdrawn && p.Header().Age(e.Now()) > lease.PointerTTL(p.Server.SlowRate())+lease.TTL
}

// needsNoMove reports whether an old tombstone can stay where it is after the path's next hop has
// changed. It can stay if this node never forwarded it, or if a neighbor to which it was forwarded
// is still connected.
func (mv *mover) needsNoMove(on path) bool {
	none := true
	for l := range on.p.Placements() {
		if b := l.Branch(); b.Out && pathOf(l) == on && !mv.outbox.removing(l) {
			if mv.links.Linked(b.Peer) {
				return true
			}
			none = false
		}
	}
	return none
}

// placeNear updates which near nodes hold a copy of p. It does nothing unless p is one of this
// node's own pointers.
func (mv *mover) placeNear(e env.Env, p *pointers.Pointer) {
	if p.Server.ID != mv.self {
		return
	}
	for l := range p.Placements() {
		if b := l.Branch(); l.Salt == 0 && !b.Out && b.Copy == wire.Copy_COPY_PATH {
			mv.place(e, pathOf(l))
			return
		}
	}
}

// place recomputes where a pointer belongs on one path, and sends it to any new destinations (JSAC
// §III-C, object pointer redistribution).
func (mv *mover) place(e env.Env, on path) {
	if next, fresh := mv.applyPlan(e, on, mv.planner.planOf(on)); fresh {
		mv.outbox.enqueue(next)
	}
}

// placeRequested is like place, for a pointer that arrived in a routed publish request. The caller
// forwards that request to next, so the path's next hop needs a Deposit only if it differs from
// next. If isNew is set, the record is also sent to the holders that routed requests do not reach:
// former next hops and holders of off-path copies.
func (mv *mover) placeRequested(e env.Env, on path, next idspace.ID, isNew bool) {
	if l, fresh := mv.applyPlan(e, on, mv.planner.planOf(on)); l.Pointer != nil {
		if fresh || isNew {
			mv.holders.scheduleRefresh(e, mv.holders.ensure(l.Branch().Peer), false)
		}
		if l.Branch().Peer != next {
			mv.outbox.enqueue(l)
		}
	}
	if !isNew {
		return
	}
	for l := range on.p.Placements() {
		if l.Branch().Copy != wire.Copy_COPY_PATH || mv.outbox.removing(l) {
			mv.outbox.enqueue(l)
		}
	}
}

// applyPlan makes the pointer's destinations on a path match the plan w. It adds the missing
// destinations, queues new off-path copies with a delay, and schedules the removal of copies that w
// does not list.
//
// The caller must send the pointer to the next hop. next is the placement there, and fresh reports
// whether it is new. next is zero if the path ends at this node or the next hop is the server.
func (mv *mover) applyPlan(e env.Env, on path, w plan) (next pointers.Placement, fresh bool) {
	for _, to := range w.onward {
		switch l, isNew := mv.assign(on, to); {
		case to.Copy == wire.Copy_COPY_PATH:
			next, fresh = l, isNew
		case isNew:
			mv.outbox.enqueueLater(e, l)
		}
	}
	for l := range on.p.Placements() {
		b := l.Branch()
		switch {
		case !b.Out, pathOf(l) != on:
		case w.blocked && (b.Copy == wire.Copy_COPY_PATH || b.Copy == wire.Copy_COPY_HEIR):
		case !slices.Contains(w.onward, pointers.Destination{Peer: b.Peer, Copy: b.Copy}):
			mv.removeLater(e, l)
		}
	}
	return next, fresh
}

// assign records that the pointer belongs at the destination to, and cancels any scheduled removal
// from there. fresh reports whether the destination is new.
func (mv *mover) assign(on path, to pointers.Destination) (l pointers.Placement, fresh bool) {
	l, fresh = mv.store.AddOutgoing(on.p, to.Peer, to.Copy, on.salt, on.roots)
	mv.outbox.cancelRemoval(l)
	if fresh && l.Branch().Len() == 1 {
		mv.holders.addBranch(l.Branch())
	}
	return l, fresh
}

// removeLater schedules the removal of a pointer from the neighbor of l after removalDelay. The
// delay gives the new next hop time to forward the pointer, and lets requests in flight complete.
// An acknowledgement that was waiting for the old next hop now waits for the new one.
func (mv *mover) removeLater(e env.Env, l pointers.Placement) {
	if x := mv.outbox.scheduleRemoval(e, l); x != nil {
		mv.acks.redirect(e, x)
	}
}

// leavePath schedules the removal of the copies that this node forwarded on a path. It does nothing
// if a previous hop on that path still stores the pointer at this node.
func (mv *mover) leavePath(e env.Env, on path) {
	if !on.p.OnPath(on.salt, on.roots) {
		mv.applyPlan(e, on, plan{})
	}
}

// drop removes the incoming placement l, because its sender no longer stores the pointer at this
// node. The pointer itself is deleted if it has no other incoming placement.
func (mv *mover) drop(e env.Env, l pointers.Placement) {
	if mv.store.ExpirePlacement(l, e.Now()) {
		e.Emit(&env.Removed{GUID: l.GUID(), Server: l.Server.ID, Why: "moved"})
		return
	}
	mv.leavePath(e, pathOf(l))
}

// rangePlans caches the plans between changes of the routing tables.
type rangePlans struct {
	of    [planKinds]*rangePlan // nil until needed
	state tableState
	at    mono.Time
}

// rangePlanOf returns the plan for a run under a salt.
func (mv *mover) rangePlanOf(e env.Env, st *runState, salt int) *rangePlan {
	kind, plans := planOfOthers, &mv.plans
	if st.Own != nil {
		kind = planOfOwnFirstSalt - min(salt, 1)
	}
	if *plans == (rangePlans{}) {
		plans.state, plans.at = mv.state(), e.Now()
	}
	if plans.of[kind] == nil {
		plans.of[kind] = mv.planner.newRangePlan(kind)
	}
	return plans.of[kind]
}

// replanIfChanged schedules replan if next hops may have changed, by the same rule as a sweep.
func (mv *mover) replanIfChanged(e env.Env, now tableState) {
	switch plans := &mv.plans; {
	case mv.store.NumRuns() == 0:
		*plans = rangePlans{}
	case now != plans.state && !mv.postpone(e, plans.state, now, plans.at):
		mv.timers.arm(e, timerPlans, e.Now().Add(sweepDelay))
	}
}

// replan recomputes the plans, and has the runs follow those that have changed.
func (mv *mover) replan(e env.Env) {
	if mv.frozen {
		return
	}
	plans := &mv.plans
	plans.state, plans.at = mv.state(), e.Now()
	changed := false
	for kind, old := range plans.of {
		if old != nil {
			p := mv.planner.newRangePlan(kind)
			changed = changed || p.root != old.root || p.blocked != old.blocked || !slices.Equal(p.routes, old.routes)
			plans.of[kind] = p
		}
	}
	if changed {
		mv.invalidateRuns(e)
	}
}

func (mv *mover) invalidateRuns(e env.Env) {
	mv.plansChangedAt = e.Now()
	for _, r := range mv.store.Runs() {
		mv.store.RunTable.Invalidate(r)
	}
}

// invalidatePlans makes the next call of sweepIfChanged recompute the plans for runs.
func (mv *mover) invalidatePlans() { mv.plans.state = unknownState }
