package membership

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// The covered span is the arc of the ring around this node in which it knows every node
// (docs/protocol/membership.md §5.5). Each LeafSet message includes a claim, which states how far
// the sender's own span reaches. Only such claims extend the receiver's span. A node that enters
// the leaf set in another way, from the neighbor map or by joining, does not extend the span until
// some member's claim lists it.

// spanClaim returns the Up and Down fields for a LeafSet message. They state how many ring
// neighbors on each side lie in the covered span, the arc in which this node knows every node. Each
// count is sent plus one, because 0 means that the sender is not a member.
func (x *exchanger) spanClaim() (up, down uint32) {
	if !x.isActive() {
		return 0, 0
	}
	u, d := x.tables.Leaves.Span()
	return uint32(u) + 1, uint32(d) + 1
}

// handleSpanClaim updates the covered span, the arc of the ring in which this node knows every
// node. It uses the sender's claim, in msg, to know every node in an arc of its own. If msg carries
// only a digest, the claim refers to the last full leaf set from that sender.
func (x *exchanger) handleSpanClaim(e env.Env, from idspace.ID, msg *wire.LeafSet) {
	refs := msg.Refs
	if s := x.digestsWith(from, leafList); s != nil {
		if msg.Whole() {
			s.refs = msg.Refs
		}
		refs = s.refs
	}
	if wire.Digest(refs) != msg.Digest || msg.Up == 0 || msg.Down == 0 {
		return
	}
	c := &leafset.Claim{Of: from, Up: from, Down: from, Named: x.known.resolveRefs(e, refs)}
	c.Reach(int(msg.Up-1), int(msg.Down-1), x.tables.Self)
	c.Named = slices.DeleteFunc(c.Named, func(id idspace.ID) bool { return !x.tables.Has(id) && x.known.foundDeadRecently(e, id) })
	x.unreachable.expire(e)
	c.Named = append(c.Named, x.tables.Away...) // these are alive, even if the sender omits them
	x.tables.Leaves.Vouch(c)
	x.probeOmitted(e, c)
	for _, id := range c.Named {
		if id != x.tables.Self && !x.tables.Leaves.Has(id) {
			x.tables.Leaves.Doubt(id) // end the covered span before id, until id is in the leaf set
		}
	}
}

// probeOmitted checks ring neighbors that a peer seems to have dropped. In c, the peer claims to
// list every node in an arc of the ring. If one of this node's ring neighbors lies in that arc but
// is not listed, heartbeat is asked to probe it. The peer may have detected the neighbor's failure
// first, since beacons are infrequent, or may just not know the neighbor yet.
func (x *exchanger) probeOmitted(e env.Env, c *leafset.Claim) {
	var refs []byte
	for _, id := range x.tables.Leaves.All() {
		if !x.tables.Leaves.Suspected(id) && c.Denies(id) {
			refs = x.known.appendRefs(refs, id)
		}
	}
	if len(refs) > 0 {
		e.Post(&env.Hints{From: c.Of, Refs: refs, Silent: true})
	}
}

// leafPartner chooses the ring neighbor for the next leaf set exchange, normally at random. The
// choice differs while the covered span (the arc in which this node knows every node) ends before
// the end of the leaf set. Every second exchange then goes to the last node in the span, whose
// reply can extend the span.
func (x *exchanger) leafPartner(e env.Env) (idspace.ID, bool) {
	l, last := x.tables.Leaves, &x.exchanges[leafList]
	last.withEdge = !last.withEdge && !l.Complete() && !l.Suspected(l.Edge())
	if last.withEdge {
		return l.Edge(), true
	}
	alive := slices.DeleteFunc(l.All(), l.Suspected)
	if len(alive) == 0 {
		return idspace.ID{}, false
	}
	return alive[e.Rand().IntN(len(alive))], true
}
