package membership

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// The covered span is the part of the ring around this node in which it knows all nodes
// (docs/protocol/membership.md §5.5). It grows by what members say: with its leaf set each one says
// how far its own span reaches. Nodes that entered the leaf set from the map, or because they join,
// extend no span until a member names them.

// spanClaim is how far this node's span reaches, as it tells others: one more than the number of
// members on either side, and 0 before it is a member.
func (m *Member) spanClaim() (up, down uint32) {
	if m.tables.Phase != surrogate.Active {
		return 0, 0
	}
	u, d := m.tables.Leaves.Span()
	return uint32(u) + 1, uint32(d) + 1
}

// takeSpanClaim takes what a leaf-set message says of the ring around its sender. A message with
// only a digest speaks of the list that came last.
func (m *Member) takeSpanClaim(e env.Env, from idspace.ID, msg *wire.LeafSet) {
	refs := msg.Refs
	if s := m.digestsWith(from, leafList); s != nil {
		if msg.Whole() {
			s.refs = msg.Refs
		}
		refs = s.refs
	}
	if wire.Digest(refs) != msg.Digest || msg.Up == 0 || msg.Down == 0 {
		return
	}
	c := &leafset.Claim{Of: from, Up: from, Down: from, Named: m.resolveRefs(e, refs)}
	c.Reach(int(msg.Up-1), int(msg.Down-1), m.tables.Self)
	c.Named = slices.DeleteFunc(c.Named, func(id idspace.ID) bool { return !m.inTable(id) && m.foundDeadLately(e, id) })
	m.expireUnreachable(e)
	c.Named = append(c.Named, m.tables.Away...) // they live; a node that does not name them may not reach them either
	m.tables.Leaves.Vouch(c)
	m.checkDenied(e, c)
	for _, id := range c.Named {
		if id != m.tables.Self && !m.tables.Leaves.Has(id) {
			m.tables.Leaves.Doubt(id) // the leaf set wants it, and it passes the gate if it lives
		}
	}
}

// checkDenied has heartbeat look after members of the leaf set that another member says are not
// there. That member may have noticed a death sooner than this node, which sends few beacons, or
// may not know of them yet.
func (m *Member) checkDenied(e env.Env, c *leafset.Claim) {
	var refs []byte
	for _, id := range m.tables.Leaves.All() {
		if !m.tables.Leaves.Suspected(id) && c.Denies(id) {
			refs = wire.AppendRef(refs, m.known.ref(id))
		}
	}
	if len(refs) > 0 {
		e.Post(&env.Hints{From: c.Of, Refs: refs, Silent: true})
	}
}

// resolveRefs lists the IDs that short references stand for. Of an unknown node's ID only the
// first digits are right.
func (m *Member) resolveRefs(e env.Env, refs []byte) []idspace.ID {
	ids := make([]idspace.ID, 0, wire.CountRefs(refs))
	for _, r := range wire.Refs(refs) {
		if p := m.known.resolve(r); p != nil {
			p.lastNamed = e.Now() // takeHearsay has seen no list if only its digest came
			ids = append(ids, p.id)
		} else {
			ids = append(ids, r.Guess())
		}
	}
	return ids
}

// leafPartner draws the node to exchange leaf sets with. As long as the span does not cover the
// whole leaf set, it is every other time the member at the edge of the span, which knows what
// comes next.
func (m *Member) leafPartner(e env.Env, leaves []neighbormap.Neighbor) (idspace.ID, bool) {
	l, last := m.tables.Leaves, &m.exchanges[leafList]
	if last.withEdge = !last.withEdge && !l.Complete() && !l.Suspected(l.Edge()); last.withEdge {
		return l.Edge(), true
	}
	return m.randomOf(e, leaves)
}

// foundDeadLately reports whether this node has itself found id dead, or heard it leave, lately.
func (m *Member) foundDeadLately(e env.Env, id idspace.ID) bool {
	p := m.known.find(id)
	return p != nil && p.gone && e.Now().Before(p.ignoredUntil)
}

// OnNamed probes a node that a witness names, whether or not the tables want it.
func (m *Member) OnNamed(e env.Env, n *env.Named) {
	id, err := m.note(e, n.Record)
	_, probed := m.gate.probing[id]
	switch {
	case err != nil:
		e.Emit(&env.Dropped{Why: "node record: " + err.Error()})
	case m.inTable(id):
		e.Post(&env.Judged{Peer: id, Alive: true})
	case m.foundDeadLately(e, id) || m.tables.Phase != surrogate.Active:
		e.Post(&env.Judged{Peer: id})
	case m.freshRelay(e, id) != idspace.ID{}:
		e.Post(&env.Judged{Peer: id, Alive: true, By: m.freshRelay(e, id)})
	case probed:
		m.gate.forWitness[id] = true
	default:
		m.gate.forWitness[id] = true
		m.probe(e, id, wire.Use_USE_STARVED)
	}
}

// tellWitness tells package witness the verdict on a node that a witness has named.
func (m *Member) tellWitness(e env.Env, v *env.Verdict) {
	if m.gate.forWitness[v.Peer] {
		delete(m.gate.forWitness, v.Peer)
		by := v.By
		if by.IsZero() {
			by = m.freshRelay(e, v.Peer)
		}
		e.Post(&env.Judged{Peer: v.Peer, Alive: v.Alive || !by.IsZero(), By: by})
	}
}
