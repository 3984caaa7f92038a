package placement

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// input is what this node has to forward of a run under one salt: the union of the path sources
// with the newest sequence.
type input struct {
	header   *pointers.Header // nil if there is no such source
	keys     keyrange.Range
	removed  keyrange.Heads
	density  float64 // objects per fraction of all keys
	latency  time.Duration
	relayed  bool // this node is full, and pulls objects only to pass them on
	outdated bool // a path source has an older sequence
	disputed bool // one path source still includes objects that another has removed
}

// maxInputRange bounds the size of an input's range. A path needs a tenth of that, but the union of
// hostile ranges could grow exponentially.
const maxInputRange = wire.MaxRange / 4

func (rn *runs) inputOf(st *runState, salt int) (in input) {
	var sources []*inbound
	for _, src := range st.inbound {
		if src.Salt != salt || !src.Branch.Copy.OnPath() {
			continue
		}
		sources = append(sources, src)
		if in.header == nil || src.Header.Sequence.Above(in.header.Sequence) {
			in.header, in.latency, in.density = src.Header, src.Latency, src.density()
		}
	}
	outdated := func(src *inbound) bool { return src.Header != in.header }
	in.outdated = slices.ContainsFunc(sources, outdated)
	sources = slices.DeleteFunc(sources, outdated)
	slices.SortStableFunc(sources, func(a, b *inbound) int { return cmp.Compare(len(a.Keys), len(b.Keys)) })
	for _, src := range sources {
		if keys := in.keys.Union(src.Keys); len(keys) <= maxInputRange {
			in.keys, in.removed = keys, src.Removed.With(in.removed)
			in.density, in.latency = min(in.density, src.density()), min(in.latency, src.Latency)
			in.relayed = in.relayed || src.refused
		}
	}
	if len(sources) > 1 {
		rn.uniteRemovals(st, &in, sources)
	}
	return in
}

// uniteRemovals keeps one of several sources from removing what the others offer.
func (rn *runs) uniteRemovals(st *runState, in *input, sources []*inbound) {
	salt, claimed := sources[0].Salt, len(in.removed)
	// Removals are not signed, so a neighbor can only remove what no other offers.
	in.removed = in.removed.Filter(func(head uint64) bool {
		return !slices.ContainsFunc(sources, func(src *inbound) bool { return src.Includes(head) })
	})
	in.disputed = len(in.removed) < claimed
	if len(in.removed) <= int(st.Record.Count) {
		return
	}
	// Some are made up, and the next hop would reject so many.
	if list := rn.states.listOf(st.Run, salt); list != nil {
		var heads keyrange.Heads
		for _, i := range list.Select(keyrange.All).Indexes {
			heads = append(heads, list.Head(int(i)))
		}
		in.removed = in.removed.Filter(heads.Has)
	}
}

// An extent is the keys that go to one destination. Like pointers, keys that no longer belong there
// stay for removalDelay, and up to maxLinger while their new path is not complete.
type extent struct {
	planned     keyrange.Range
	current     keyrange.Range // planned, and those that stay
	lingerUntil mono.Time      // 0 if none stay
	movedAt     mono.Time
}

const maxLinger = 5 * time.Minute

func (x *extent) update(now mono.Time, input, planned, moving keyrange.Range) {
	staying := x.current.Intersect(input).Minus(planned)
	if staying.Intersect(x.planned) != keyrange.None {
		x.lingerUntil, x.movedAt = now.Add(removalDelay), now
	} else if x.lingerUntil <= now && now.Sub(x.movedAt) < maxLinger && staying.Intersect(moving) != keyrange.None {
		x.lingerUntil = now.Add(removalDelay)
	}
	x.planned, x.current = planned, planned.Union(staying)
	if staying == keyrange.None || x.lingerUntil <= now || len(x.current) > wire.MaxRange {
		x.current, x.lingerUntil = planned, 0
	}
}

// delayEnds reports whether an extent of the run is due to shrink, or an offer to be released.
func (st *runState) delayEnds(e env.Env) (ends bool) {
	check := func(at mono.Time) { ends = (at != 0 && st.due(e, at)) || ends }
	for _, s := range st.salts {
		for _, o := range s.offers {
			check(o.lingerUntil)
			check(o.releaseAt())
		}
	}
	return ends
}

// forward divides the input of a salt among the destinations of the plan.
func (rn *runs) forward(e env.Env, st *runState, salt int) {
	s := &st.salts[salt]
	s.input = rn.inputOf(st, salt)
	s.root, s.stuck = keyrange.None, s.keys
	// Nothing moves for a server that is dead or has withdrawn the run, or during a join.
	moves := s.header != nil && !s.header.Withdraws() && st.Server.Alive() &&
		rn.tables.Phase.Joined() && (st.Own != nil || !rn.tables.Client)
	var routes rangePlan
	if moves {
		routes = rn.routesOf(e, st, salt)
	}
	for _, r := range routes.routes {
		if s.offerTo(r.Destination) == nil {
			s.offers = append(s.offers, rn.offers.add(e, st, salt, r.Destination))
		}
	}
	s.offers = slices.DeleteFunc(s.offers, func(o *offer) bool {
		planned := keyrange.None
		if r := routes.route(o.to); r != nil {
			planned = r.keys
		} else if !moves {
			planned = o.planned.Intersect(s.keys)
		}
		rn.delayRepair(e, st, o, planned)
		o.update(e.Now(), s.keys, planned, s.moving)
		rn.vacate(e, o)
		rn.offers.revise(st, o)
		return o.Keys == keyrange.None
	})
}

// repairDelay is how long a copy that results from a change of the tables is not supplied, unless a
// root needs it. A node that restarts is back within that time, and the tables of one that joins
// have settled.
const repairDelay = 5 * time.Second

// delayRepair prepares an offer for newly planned keys.
func (rn *runs) delayRepair(e env.Env, st *runState, o *offer, planned keyrange.Range) {
	if o.answered && !o.to.Copy.OnPath() {
		o.current = o.current.Minus(o.progress.Missing) // What has not been pulled need not stay.
	}
	moved := st.createdAt <= rn.mover.plansChangedAt || (st.Own != nil && st.Own.State.Restoring)
	if o.holdUntil == 0 && moved && (st.Own != nil || !o.to.Copy.OnPath()) && !o.Keys.Covers(planned) {
		o.heldAt, o.holdUntil = e.Now(), rn.mover.plansChangedAt.Add(repairDelay)
	}
	if o.releaseAt() <= e.Now() {
		o.holdUntil = 0
	}
}

// releaseAt returns when an offer that is held stops being pending, or 0 if it is not held. The
// roots behind a new next hop get coalesceDelay to report that they have the objects already.
func (o *offer) releaseAt() mono.Time {
	if o.to.Copy.OnPath() && o.progress.Missing != keyrange.None {
		return min(o.holdUntil, o.heldAt.Add(coalesceDelay))
	}
	return o.holdUntil
}

func (s *saltState) offerTo(to pointers.Destination) *offer {
	for _, o := range s.offers {
		if o.to == to {
			return o
		}
	}
	return nil
}

// routesOf returns the routes of the plan that have objects of a salt's input. It also sets the
// salt's root and stuck.
func (rn *runs) routesOf(e env.Env, st *runState, salt int) (result rangePlan) {
	s, plan := &st.salts[salt], rn.mover.rangePlanOf(e, st, salt)
	s.root, s.stuck = s.keys.Intersect(plan.root), s.keys.Intersect(plan.blocked)
	for _, r := range plan.routes {
		r.keys = r.keys.Intersect(s.keys).Widen(wire.MaxRange)
		if r.keys == keyrange.None || r.Peer == st.Server.ID {
			continue
		}
		switch {
		case s.offerTo(r.Destination) != nil || s.density*r.keys.Fraction() >= surelyOccupied:
		case st.Held(salt).Covers(r.keys):
			if list := rn.states.listOf(st.Run, salt); list == nil || list.Select(r.keys).Inside == 0 {
				continue
			}
		case !s.relayed:
			if r.Copy.OnPath() {
				s.stuck = s.stuck.Union(r.keys)
			}
			continue
		}
		result.routes = append(result.routes, r)
	}
	return result
}

// surelyOccupied is the expected number of objects from which a range is offered without a look at
// them. Roots then learn what they lack before any node on the path has pulled it. A smaller range
// may be empty, and offering it would involve every node of a large overlay in every run.
const surelyOccupied = 8

// progress returns how far the input of a salt has been placed. It also sets the salt's settling.
func (rn *runs) progress(e env.Env, st *runState, salt int) pointers.Progress {
	s := &st.salts[salt]
	p := pointers.Progress{Missing: s.stuck.Union(s.root.Minus(st.Held(salt)))}
	withdrawn := s.header != nil && s.header.Withdraws()
	p.NeedsTombstones = rn.disputeLasts(e, st, s) || withdrawn || s.outdated || rn.needsTombstones(e, st)
	p.Settling = s.disputed && !p.NeedsTombstones
	s.settling = keyrange.None
	if p.Settling {
		s.settling = keyrange.All
	}
	if s.root != keyrange.None && rn.isolated != nil && rn.isolated() {
		p.Missing = p.Missing.Union(s.root)
		st.wakeBy(e.Now().Add(confirmTimeout))
	}
	for _, in := range st.inbound {
		if in.Salt == salt && in.Branch.Copy.OnPath() {
			addProgress(&p, rn.localProgress(in), s.root)
		}
	}
	for _, o := range s.offers {
		downstream, counted := o.progress, keyrange.None
		if o.to.Copy.OnPath() {
			counted = o.planned
		}
		if p.NeedsTombstones && !rn.responds(o.to.Peer) { // Tombstones need not reach every holder.
			downstream.Settling = false
		}
		if downstream.Settling {
			s.settling = s.settling.Union(o.Keys)
		}
		addProgress(&p, downstream, counted)
	}
	for _, o := range s.ended {
		addProgress(&p, pointers.Progress{Vacating: o.progress.Vacating}, keyrange.None)
	}
	if withdrawn {
		return pointers.Progress{Settling: p.Settling, NeedsTombstones: true}
	}
	return p
}

// addProgress adds more to p. Of its keys, only the counted ones matter.
func addProgress(p *pointers.Progress, more pointers.Progress, counted keyrange.Range) {
	p.Missing = p.Missing.Union(more.Missing.Intersect(counted))
	p.Refused = p.Refused.Union(more.Refused.Intersect(counted))
	p.Vacating = p.Vacating.Union(more.Vacating).Widen(wire.MaxRange)
	p.Settling = p.Settling || more.Settling
	p.NeedsTombstones = p.NeedsTombstones || more.NeedsTombstones
	if more.Refusal.Objects > p.Refusal.Objects {
		p.Refusal = more.Refusal
	}
}
