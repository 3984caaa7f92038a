package placement

import (
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// planner decides where a pointer or a key range belongs. The mover decides when to ask.
//
// Invariant: planning sends and stores nothing, and a pointer's plan never includes its server.
type planner struct {
	self      idspace.ID
	space     idspace.Space
	noCopies  bool
	tables    *surrogate.Tables
	router    Router
	ipNetwork func(idspace.ID) string // may be nil
	tiers     func() [][]idspace.ID
	direct    *directReplicas

	onward []pointers.Destination // scratch buffer of planOf
}

// path identifies the route of a pointer to one of its roots.
type path struct {
	p           *pointers.Pointer
	salt, roots int // the root's salt, and the total number of salts
}

func pathOf(l pointers.Placement) path { return path{l.Pointer, l.Salt, l.Roots} }

// key returns the salted key toward which a path is routed.
func (on path) key(space idspace.Space) idspace.ID {
	return space.Salted(on.p.GUID(), on.salt, on.roots)
}

// plan lists the neighbors to which this node should send a pointer, under one salt. All decisions
// on where pointers go are made by computing a plan.
type plan struct {
	// blocked is set if every possible next hop is suspected of having failed. The copies already at a
	// next hop or at successors then stay where they are.
	blocked bool
	isRoot  bool                   // the path ends at this node
	onward  []pointers.Destination // the next hop, if any, comes first
}

// planFor computes the plan for a pointer to server under the given salted key. The destinations
// are appended to onward.
func (pn *planner) planFor(onward []pointers.Destination, server, key idspace.ID, salt int) plan {
	hop := pn.tables.Course(key)
	w := plan{hop.Wait, !hop.Wait && hop.To == pn.self, onward}
	add := func(copy wire.Copy, ids ...idspace.ID) {
		for _, id := range ids {
			if id != server { // a server needs no pointer to itself
				w.onward = append(w.onward, pointers.Destination{Peer: id, Copy: copy})
			}
		}
	}
	switch {
	case w.isRoot:
		add(wire.Copy_COPY_HEIR, pn.successors(key)...)
	case !w.blocked:
		add(wire.Copy_COPY_PATH, hop.To)
	}
	if server == pn.self {
		add(wire.Copy_COPY_BACKUP, pn.backups(hop)...)
		direct, _ := pn.direct.sets.Find(key)
		for _, id := range direct.nodes {
			if !slices.Contains(w.onward, pointers.Destination{Peer: id, Copy: wire.Copy_COPY_BACKUP}) {
				add(wire.Copy_COPY_BACKUP, id)
			}
		}
		if salt == 0 {
			add(wire.Copy_COPY_NEAR, pn.router.Near(key)...)
		}
	}
	return w
}

// planOf computes the plan for a pointer on one of its paths. The result is valid only until the
// next call.
func (pn *planner) planOf(on path) plan {
	w := pn.planFor(pn.onward[:0], on.p.Server.ID, on.key(pn.space), on.salt)
	pn.onward = w.onward
	return w
}

// backups returns the neighbors that would replace the first hop if it failed: up to backupCopies
// other nodes from the same routing table slot.
func (pn *planner) backups(hop surrogate.Hop) (ids []idspace.ID) {
	var slot []neighbormap.Neighbor
	switch hop.Rule {
	case wire.Rule_RULE_SLOT:
		slot = pn.tables.Map.Slot(hop.Level, hop.Digit)
	case wire.Rule_RULE_CLIENT:
		slot = pn.tables.Map.All() // a client's routers are interchangeable
	}
	for _, n := range slot {
		if n.ID != hop.To && len(ids) < backupCopies && !pn.noCopies {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// ranges splits items, which are indexes into d.Slice, into runs of consecutive objects with the
// same destinations. It yields each run with its plan.
func (pn *planner) ranges(d pointers.Deposit, items []int32) iter.Seq2[[]int32, plan] {
	return func(yield func([]int32, plan) bool) {
		var w plan
		from := 0
		if d.Copy == wire.Copy_COPY_PATH {
			var unused plan // recycled to avoid an allocation per item
			for i, item := range items {
				key := pn.space.Salted(d.Slice.GUID(item), d.Salt, d.Roots)
				next := pn.planFor(unused.onward[:0], d.Server.ID, key, d.Salt)
				if i > 0 && next.isRoot == w.isRoot && slices.Equal(next.onward, w.onward) {
					unused = next
					continue
				}
				if i > 0 && !yield(items[from:i], w) {
					return
				}
				from, w, unused = i, next, w
			}
		}
		yield(items[from:], w)
	}
}
