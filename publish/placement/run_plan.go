package placement

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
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
}

// The cases in which a key has different plans.
const (
	planOfOthers = iota
	planOfOwn
	planOfOwnFirstSalt // includes the near nodes
	planKinds
)

// newRangePlan applies the rules of planFor to one key of each range in which their result is the
// same.
func (pn *planner) newRangePlan(kind int) *rangePlan {
	p := new(rangePlan)
	for _, c := range pn.cells() {
		switch hop := pn.tables.Course(c.Key); {
		case hop.Wait:
			p.blocked = p.blocked.Union(c.Range)
		case hop.To == pn.self:
			p.root = p.root.Union(c.Range)
			p.add(wire.Copy_COPY_RUN_SPARE, c.Range, pn.successors(c.Key)...)
		default:
			p.add(wire.Copy_COPY_RUN_PATH, c.Range, hop.To)
			if kind != planOfOthers {
				p.add(wire.Copy_COPY_RUN_SPARE, c.Range, pn.backups(hop)...)
			}
		}
	}
	if kind != planOfOthers {
		pn.addDirectReplicas(p)
	}
	if kind == planOfOwnFirstSalt {
		pn.addNearNodes(p)
	}
	for i := range p.routes {
		r := &p.routes[i]
		if r.Copy != wire.Copy_COPY_RUN_SPARE {
			continue
		}
		if onPath := p.route(pointers.Destination{Peer: r.Peer, Copy: wire.Copy_COPY_RUN_PATH}); onPath != nil {
			r.keys = r.keys.Minus(onPath.keys)
		}
	}
	return p
}

// cells divides all keys into ranges with the same next hop and the same successors.
func (pn *planner) cells() (all []keyrange.Cell) {
	var known, firsts []idspace.ID // one node stands for its slot
	for _, n := range pn.tables.Map.All() {
		known = append(known, n.ID)
		level := pn.space.CommonPrefix(pn.self, n.ID)
		if pn.tables.Map.Slot(level, pn.space.Digit(n.ID, level))[0].ID == n.ID {
			firsts = append(firsts, n.ID)
		}
	}
	if pn.tables.Client {
		return keyrange.Partition(pn.space, keyrange.All, known, 1)
	}
	known = append(append(known, pn.self), pn.tables.Leaves.All()...)
	for _, c := range keyrange.Partition(pn.space, keyrange.All, append(firsts, pn.self), 1) {
		if pn.tables.Course(c.Key).Rule == wire.Rule_RULE_SLOT {
			all = append(all, c)
		} else {
			all = append(all, keyrange.Partition(pn.space, c.Range, known, 1+SuccessorCopies+spareSuccessors)...)
		}
	}
	return all
}

// addDirectReplicas adds the direct replicas of key prefixes. Those of single keys belong to single
// objects.
func (pn *planner) addDirectReplicas(p *rangePlan) {
	for _, r := range pn.direct.sets.All() {
		if r.Digits < pn.space.Digits() {
			p.add(wire.Copy_COPY_RUN_SPARE, keyrange.Prefix(pn.space, r.Low, r.Digits), r.Value.nodes...)
		}
	}
}

func (pn *planner) addNearNodes(p *rangePlan) {
	for _, tier := range pn.tiers() {
		tier = append(tier, pn.self)
		for _, c := range keyrange.Partition(pn.space, keyrange.All, tier, 1) {
			if near := surrogate.Root(pn.space, tier, c.Key); near != pn.self {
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
