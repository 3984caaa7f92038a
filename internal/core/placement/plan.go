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

// path is the path of a pointer to one of its roots.
type path struct {
	p           *pointers.Pointer
	salt, roots int // the root is the one for this salt, of so many
}

func pathOf(l pointers.Placement) path { return path{l.Pointer, l.Salt, l.Roots} }

// key is the identifier that the path leads to.
func (pl *Placer) key(on path) idspace.ID {
	return pl.cfg.Space.Salted(on.p.GUID(), on.salt, on.roots)
}

// plan is where a pointer belongs besides this node, under one salt. Nothing else decides that.
type plan struct {
	blocked bool                   // only suspected neighbors lead on: what is on the path stays there
	isRoot  bool                   // the path ends at this node
	onward  []pointers.Destination // the next hop of the path comes first
}

// planFor plans for a pointer to a server by one of its salted keys. It appends to onward.
func (pl *Placer) planFor(onward []pointers.Destination, server, key idspace.ID, salt int) plan {
	hop := pl.Tables.Course(key)
	w := plan{hop.Wait, !hop.Wait && hop.To == pl.cfg.Self, onward}
	add := func(copy wire.Copy, ids ...idspace.ID) {
		for _, id := range ids {
			if id != server { // it knows what it serves
				w.onward = append(w.onward, pointers.Destination{Peer: id, Copy: copy})
			}
		}
	}
	switch {
	case w.isRoot:
		add(wire.Copy_COPY_HEIR, pl.heirs(key)...)
	case !w.blocked:
		add(wire.Copy_COPY_PATH, hop.To)
	}
	if server == pl.cfg.Self {
		add(wire.Copy_COPY_BACKUP, pl.backups(hop)...)
		beside, _ := pl.outposts.Find(key)
		for _, id := range beside.nodes {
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

// planOf plans for a pointer on one of its paths. The plan is valid until the next call.
func (pl *Placer) planOf(on path) plan {
	w := pl.planFor(pl.onward[:0], on.p.Server.ID, pl.key(on), on.salt)
	pl.onward = w.onward
	return w
}

// backups are the next best nodes of the slot that a first hop is of.
func (pl *Placer) backups(hop surrogate.Hop) (ids []idspace.ID) {
	var slot []neighbormap.Neighbor
	switch hop.Rule {
	case wire.Rule_RULE_SLOT:
		slot = pl.Tables.Map.Slot(hop.Level, hop.Digit)
	case wire.Rule_RULE_CLIENT:
		slot = pl.Tables.Map.All() // a client can use any router instead of another
	}
	for _, n := range slot {
		if n.ID != hop.To && len(ids) < backupCopies && !pl.cfg.NoCopies {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// acceptSlice stores objects of the slice of d. The next hop of a path follows from the first
// digits of the key, and the objects of a slice are in the order of their keys. So they come in
// ranges that go on to the same neighbors. What is new here of a range is stored at once, and the
// rest one by one.
func (pl *Placer) acceptSlice(e env.Env, d pointers.Deposit, items []int32, ack *owedAck, back *bundle) {
	if d.Copy == wire.Copy_COPY_NEWER || d.Server.ID == pl.cfg.Self && d.From != pl.cfg.Self {
		pl.acceptEach(e, d, items, ack, back)
		return
	}
	for some, w := range pl.ranges(d, items) {
		fresh := pl.Store.PutMany(d, some, w.onward, e.Now())
		for _, to := range w.onward {
			if b := d.Server.Branch(to.Peer, to.Copy, true); b != nil {
				pl.addBranch(b)
			}
		}
		for i, p := range fresh {
			if p != nil {
				pl.passOn(e, d, p, ack)
			} else {
				pl.acceptEach(e, d, some[i:i+1], ack, back)
			}
		}
	}
	pl.armExpiry(e, 0)
	pl.armCheck(e)
}

func (pl *Placer) acceptEach(e env.Env, d pointers.Deposit, items []int32, ack *owedAck, back *bundle) {
	for _, d.Index = range items {
		pl.accept(e, d, ack, back)
	}
}

// ranges splits items of a slice into runs that share a plan.
func (pl *Placer) ranges(d pointers.Deposit, items []int32) iter.Seq2[[]int32, plan] {
	return func(yield func([]int32, plan) bool) {
		var w plan
		from := 0
		if d.Copy == wire.Copy_COPY_PATH {
			var unused plan // its memory is used again
			for i, item := range items {
				key := pl.cfg.Space.Salted(d.Slice.GUID(item), d.Salt, d.Roots)
				next := pl.planFor(unused.onward[:0], d.Server.ID, key, d.Salt)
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

// passOn sends a pointer that is new here to all neighbors where it was placed.
func (pl *Placer) passOn(e env.Env, d pointers.Deposit, p *pointers.Pointer, ack *owedAck) {
	if p.State == pointers.Live && p.CameIn(d.Slice) {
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
		pl.await(e, awaited{ack, path{p, d.Salt, d.Roots}})
	}
}
