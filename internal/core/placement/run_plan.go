package placement

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/keyrange"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// A rangePlan is the plan of every key. Its size depends on the routing tables, and not on the
// number of objects.
type rangePlan struct {
	root    keyrange.Range
	blocked keyrange.Range
	routes  []route
}

// A route is the keys that go to one neighbor.
type route struct {
	pointers.Destination
	keys keyrange.Range
	old  bool // the neighbor lacks wire.Runs, and gets pointers
}

// The cases in which a key has different plans.
const (
	planOfOthers = iota
	planOfOwn
	planOfOwnFirstSalt // includes the near nodes
	planKinds
)

// rangePlans caches the plans between changes of the routing tables.
type rangePlans struct {
	of    [planKinds]*rangePlan // nil until needed
	state tableState
	at    mono.Time
}

// rangePlanOf returns the plan for a run under a salt.
func (pl *Placer) rangePlanOf(e env.Env, st *runState, salt int) *rangePlan {
	kind, plans := planOfOthers, &pl.runs.plans
	if st.Own != nil {
		kind = planOfOwnFirstSalt - min(salt, 1)
	}
	if *plans == (rangePlans{}) {
		plans.state, plans.at = pl.state(), e.Now()
	}
	if plans.of[kind] == nil {
		plans.of[kind] = pl.newRangePlan(kind)
	}
	return plans.of[kind]
}

// replanIfChanged schedules replan if next hops may have changed, by the same rule as a sweep.
func (pl *Placer) replanIfChanged(e env.Env, now tableState) {
	switch plans := &pl.runs.plans; {
	case pl.Store.NumRuns() == 0:
		*plans = rangePlans{}
	case now != plans.state && !pl.postpone(e, plans.state, now, plans.at):
		pl.arm(e, timerPlans, e.Now().Add(sweepDelay))
	}
}

// replan recomputes the plans, and has the runs follow those that have changed.
func (pl *Placer) replan(e env.Env) {
	if pl.frozen {
		return
	}
	plans := &pl.runs.plans
	plans.state, plans.at = pl.state(), e.Now()
	changed := false
	for kind, old := range plans.of {
		if old != nil {
			p := pl.newRangePlan(kind)
			changed = changed || p.root != old.root || p.blocked != old.blocked || !slices.Equal(p.routes, old.routes)
			plans.of[kind] = p
			if slices.ContainsFunc(old.routes, func(r route) bool { return r.old == understandsRuns(pl.Peers, r.Peer) }) {
				pl.sweep.state = unknownState // A neighbor runs another release, so expanded pointers move.
				pl.startSweep(e)
			}
		}
	}
	if changed {
		pl.invalidateRuns(e)
	}
}

func (pl *Placer) invalidateRuns(e env.Env) {
	pl.runs.movedAt = e.Now()
	for _, r := range pl.Store.Runs() {
		pl.Store.Invalidate(r)
	}
}

// invalidatePlans makes the next call of sweepIfChanged recompute the plans for runs.
func (pl *Placer) invalidatePlans() { pl.runs.plans.state = unknownState }

// plansChangedAt returns when the plans for runs last changed.
func (pl *Placer) plansChangedAt() mono.Time { return pl.runs.movedAt }

// newRangePlan applies the rules of planFor to one key of each range in which their result is the
// same.
func (pl *Placer) newRangePlan(kind int) *rangePlan {
	p := new(rangePlan)
	for _, c := range pl.cells() {
		switch hop := pl.Tables.Course(c.Key); {
		case hop.Wait:
			p.blocked = p.blocked.Union(c.Range)
		case hop.To == pl.cfg.Self:
			p.root = p.root.Union(c.Range)
			p.add(wire.Copy_COPY_RUN_SPARE, c.Range, pl.successors(c.Key)...)
		default:
			p.add(wire.Copy_COPY_RUN_PATH, c.Range, hop.To)
			if kind != planOfOthers {
				p.add(wire.Copy_COPY_RUN_SPARE, c.Range, pl.backups(hop)...)
			}
		}
	}
	if kind != planOfOthers {
		pl.addDirectReplicas(p)
	}
	if kind == planOfOwnFirstSalt {
		pl.addNearNodes(p)
	}
	for i := range p.routes {
		r := &p.routes[i]
		r.old = !understandsRuns(pl.Peers, r.Peer)
		if r.Copy == wire.Copy_COPY_RUN_SPARE {
			r.keys = r.keys.Minus(p.keysOf(pointers.Destination{Peer: r.Peer, Copy: wire.Copy_COPY_RUN_PATH}))
		}
	}
	return p
}

// cells divides all keys into ranges with the same next hop and the same successors.
func (pl *Placer) cells() (all []keyrange.Cell) {
	var known, firsts []idspace.ID // one node stands for its slot
	for _, n := range pl.Tables.Map.All() {
		known = append(known, n.ID)
		level := pl.cfg.Space.CommonPrefix(pl.cfg.Self, n.ID)
		if pl.Tables.Map.Slot(level, pl.cfg.Space.Digit(n.ID, level))[0].ID == n.ID {
			firsts = append(firsts, n.ID)
		}
	}
	if pl.Tables.Client {
		return keyrange.Partition(pl.cfg.Space, keyrange.All, known, 1)
	}
	known = append(append(known, pl.cfg.Self), pl.Tables.Leaves.All()...)
	for _, c := range keyrange.Partition(pl.cfg.Space, keyrange.All, append(firsts, pl.cfg.Self), 1) {
		if pl.Tables.Course(c.Key).Rule == wire.Rule_RULE_SLOT {
			all = append(all, c)
		} else {
			all = append(all, keyrange.Partition(pl.cfg.Space, c.Range, known, 1+successorCopies+spareSuccessors)...)
		}
	}
	return all
}

// addDirectReplicas adds the direct replicas of key prefixes. Those of single keys belong to single
// objects.
func (pl *Placer) addDirectReplicas(p *rangePlan) {
	for _, r := range pl.directReplicas.All() {
		if r.Digits < pl.cfg.Space.Digits() {
			p.add(wire.Copy_COPY_RUN_SPARE, keyrange.Prefix(pl.cfg.Space, r.Low, r.Digits), r.Value.nodes...)
		}
	}
}

func (pl *Placer) addNearNodes(p *rangePlan) {
	for _, tier := range pl.Tiers() {
		tier = append(tier, pl.cfg.Self)
		for _, c := range keyrange.Partition(pl.cfg.Space, keyrange.All, tier, 1) {
			if near := surrogate.Root(pl.cfg.Space, tier, c.Key); near != pl.cfg.Self {
				p.add(wire.Copy_COPY_RUN_SPARE, c.Range, near)
			}
		}
	}
}

func (p *rangePlan) add(copy wire.Copy, keys keyrange.Range, peers ...idspace.ID) {
	for _, peer := range peers {
		to := pointers.Destination{Peer: peer, Copy: copy}
		if r := p.route(to); r != nil {
			r.keys = r.keys.Union(keys)
		} else {
			p.routes = append(p.routes, route{Destination: to, keys: keys})
		}
	}
}

func (p *rangePlan) route(to pointers.Destination) *route {
	for i := range p.routes {
		if p.routes[i].Destination == to {
			return &p.routes[i]
		}
	}
	return nil
}

func (p *rangePlan) keysOf(to pointers.Destination) keyrange.Range {
	if r := p.route(to); r != nil {
		return r.keys
	}
	return keyrange.None
}

// OnHello is called when a peer has opened a link. It may have restarted, possibly as another
// release, and the join that follows need not involve this node.
func (pl *Placer) OnHello(e env.Env, from idspace.ID) {
	h := pl.findHolder(from)
	if h == nil || pl.Store.NumRuns() == 0 {
		return
	}
	if generation := pl.Peers.Known(from).Generation; generation != h.generation {
		h.generation = generation
		pl.replan(e)
		pl.offerAgain(from)
		pl.flush(e)
	}
}
