package placement

import (
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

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
func (pl *Placer) planFor(onward []pointers.Destination, server, key idspace.ID, salt int) plan {
	hop := pl.Tables.Course(key)
	w := plan{hop.Wait, !hop.Wait && hop.To == pl.cfg.Self, onward}
	add := func(copy wire.Copy, ids ...idspace.ID) {
		for _, id := range ids {
			if id != server { // a server needs no pointer to itself
				w.onward = append(w.onward, pointers.Destination{Peer: id, Copy: copy})
			}
		}
	}
	switch {
	case w.isRoot:
		add(wire.Copy_COPY_HEIR, pl.successors(key)...)
	case !w.blocked:
		add(wire.Copy_COPY_PATH, hop.To)
	}
	if server == pl.cfg.Self {
		add(wire.Copy_COPY_BACKUP, pl.backups(hop)...)
		direct, _ := pl.directReplicas.Find(key)
		for _, id := range direct.nodes {
			if !slices.Contains(w.onward, pointers.Destination{Peer: id, Copy: wire.Copy_COPY_BACKUP}) {
				add(wire.Copy_COPY_BACKUP, id)
			}
		}
		if salt == 0 {
			add(wire.Copy_COPY_NEAR, pl.Router.Near(key)...)
		}
	}
	return w
}

// planOf computes the plan for a pointer on one of its paths. The result is valid only until the
// next call.
func (pl *Placer) planOf(on path) plan {
	w := pl.planFor(pl.onward[:0], on.p.Server.ID, on.key(pl.cfg.Space), on.salt)
	if on.onlyExpanded(pl.cfg.Self) {
		w = pl.withoutRunPeers(w)
	}
	pl.onward = w.onward
	return w
}

// backups returns the neighbors that would replace the first hop if it failed: up to backupCopies
// other nodes from the same routing table slot.
func (pl *Placer) backups(hop surrogate.Hop) (ids []idspace.ID) {
	var slot []neighbormap.Neighbor
	switch hop.Rule {
	case wire.Rule_RULE_SLOT:
		slot = pl.Tables.Map.Slot(hop.Level, hop.Digit)
	case wire.Rule_RULE_CLIENT:
		slot = pl.Tables.Map.All() // a client's routers are interchangeable
	}
	for _, n := range slot {
		if n.ID != hop.To && len(ids) < backupCopies && !pl.cfg.NoCopies {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// acceptSlice stores and forwards the objects at the given indexes of d.Slice. The objects are
// sorted by key, and the next hop depends on a key's leading digits, so consecutive objects usually
// have the same destinations. Within each such run, new pointers are stored in bulk and the others
// one by one.
func (pl *Placer) acceptSlice(e env.Env, d pointers.Deposit, items []int32, ack *owedAck, newer *bundle) {
	if d.Copy == wire.Copy_COPY_NEWER || d.Server.ID == pl.cfg.Self && d.From != pl.cfg.Self {
		pl.acceptEach(e, d, items, ack, newer)
		return
	}
	for run, w := range pl.ranges(d, items) {
		fresh := pl.Store.PutMany(d, run, w.onward, e.Now())
		for _, to := range w.onward {
			if b := d.Server.Branch(to.Peer, to.Copy, true); b != nil {
				pl.addBranch(b)
			}
		}
		for i, p := range fresh {
			if p != nil {
				pl.forwardNew(e, d, p, ack)
			} else {
				pl.acceptEach(e, d, run[i:i+1], ack, newer)
			}
		}
	}
	pl.armExpiry(e, 0)
	pl.armCheck(e)
}

func (pl *Placer) acceptEach(e env.Env, d pointers.Deposit, items []int32, ack *owedAck, newer *bundle) {
	for _, d.Index = range items {
		pl.accept(e, d, ack, newer)
	}
}

// ranges splits items, which are indexes into d.Slice, into runs of consecutive objects with the
// same destinations. It yields each run with its plan.
func (pl *Placer) ranges(d pointers.Deposit, items []int32) iter.Seq2[[]int32, plan] {
	return func(yield func([]int32, plan) bool) {
		var w plan
		from := 0
		if d.Copy == wire.Copy_COPY_PATH {
			var unused plan // recycled to avoid an allocation per item
			for i, item := range items {
				key := pl.cfg.Space.Salted(d.Slice.GUID(item), d.Salt, d.Roots)
				next := pl.planFor(unused.onward[:0], d.Server.ID, key, d.Salt)
				if d.Expanded {
					next = pl.withoutRunPeers(next)
				}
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

// forwardNew queues the newly stored pointer p for all its destinations under the salt of d.
func (pl *Placer) forwardNew(e env.Env, d pointers.Deposit, p *pointers.Pointer, ack *owedAck) {
	if p.State == pointers.Live && p.StoredFrom(d.Slice) {
		e.Emit(&env.Stored{GUID: p.GUID(), Server: p.Server.ID})
	}
	for l := range p.Placements() {
		switch b := l.Branch(); {
		case !b.Out || l.Salt != d.Salt:
		case b.Copy == wire.Copy_COPY_PATH:
			pl.enqueue(l)
		default:
			pl.enqueueLater(e, l)
		}
	}
	if ack != nil && d.Copy == wire.Copy_COPY_PATH {
		pl.await(e, ackItem{ack, path{p, d.Salt, d.Roots}})
	}
}
