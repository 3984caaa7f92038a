package multicast

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A child that is cut off from its parent (docs/design/failures.md#indirect-probes) gets the
// multicast through a common neighbor, the relay. The relay keeps no state and is not part of that
// edge's subtree: it forwards each message once, over an existing link.

// maxRelayed is the number of cut-off nodes that one branch tries.
const maxRelayed = 3

// A peer is the other end of an edge of the multicast tree.
type peer struct {
	id  idspace.ID
	via idspace.ID // the relay; zero for a direct link
}

// senderOf returns the sender of a message that has arrived on the link to from.
func senderOf(from idspace.ID, relayedFrom []byte) peer {
	if len(relayedFrom) == 0 {
		return peer{id: from}
	}
	return peer{id: wire.ID(relayedFrom), via: from}
}

// route returns the neighbor to which a message for p is sent, and the message's RelayTo field.
func (p peer) route() (neighbor idspace.ID, relayTo []byte) {
	if p.via.IsZero() {
		return p.id, nil
	}
	return p.via, slices.Clone(p.id[:])
}

func (p peer) send(e env.Env, m *wire.Multicast) {
	var neighbor idspace.ID
	neighbor, m.RelayTo = p.route()
	e.Send(neighbor, m)
}

func (p peer) ack(e env.Env, a *wire.MulticastAck) {
	var neighbor idspace.ID
	neighbor, a.RelayTo = p.route()
	e.Send(neighbor, a)
}

// relay forwards a neighbor's multicast to m.RelayTo. If it cannot, it refuses on that node's
// behalf.
func (c *Caster) relay(e env.Env, from idspace.ID, m *wire.Multicast) {
	to := wire.ID(m.RelayTo)
	if !c.Members.CanRelay(from, to) {
		e.Send(from, &wire.MulticastAck{Call: m.Call, Done: true, Failed: 1, RelayedFrom: m.RelayTo})
		return
	}
	if !c.wellFormed(m) { // A poll: the child may have died, and its parent cannot probe it.
		e.Post(&env.Unheard{Peer: to})
	}
	m = proto.CloneOf(m)
	m.RelayTo, m.RelayedFrom = nil, from[:]
	e.Send(to, m)
}

// relayAck forwards a neighbor's acknowledgement to a.RelayTo.
func (c *Caster) relayAck(e env.Env, from idspace.ID, a *wire.MulticastAck) {
	if to := wire.ID(a.RelayTo); c.Members.CanRelay(from, to) {
		a = proto.CloneOf(a)
		a.RelayTo, a.RelayedFrom = nil, from[:]
		e.Send(to, a)
	}
}

// nextCutOff chooses a cut-off node for branch b, for which the neighbor map has no node. If there
// is none, retry reports whether a candidate for b is still being probed.
func (c *Caster) nextCutOff(s *multicastState, b *branch) (to idspace.ID, retry bool) {
	if s.msg.Insertion != nil || len(b.relayed) >= maxRelayed {
		return to, false
	}
	prefix, _ := c.subtreeOf(s, b)
	excluded := slices.Concat(s.excluded(b), wire.IDs(s.gone), b.relayed)
	eligible := func(id idspace.ID) bool { return c.canServe(s, b, id) && !slices.Contains(excluded, id) }
	for _, id := range c.Tables.Away {
		if eligible(id) && !c.Members.Reaches(id).IsZero() && (to.IsZero() || c.Tables.Space.Closer(id, to, prefix)) {
			to = id
		}
	}
	return to, !to.IsZero() || slices.ContainsFunc(c.Members.Candidates(), eligible)
}

// canServe reports whether node id is in the slot of b, or closer to the prefix that b leads to.
func (c *Caster) canServe(s *multicastState, b *branch, id idspace.ID) bool {
	prefix, digits := c.subtreeOf(s, b)
	space := c.Tables.Space
	if b.kind == onwardBranch {
		return space.CommonPrefix(id, prefix) > space.CommonPrefix(c.cfg.Self, prefix)
	}
	return space.CommonPrefix(id, prefix) >= digits
}

// relayInsertion sends the insertion s to the slots whose members are all cut off or, if there is a
// hub, still being dialed. The join waits until they have the news, or their next multicast would
// omit the new member. It does not wait for their probes: they often cannot reach the joining node
// either, and need seconds to find out.
func (c *Caster) relayInsertion(e env.Env, s *multicastState) {
	var served []*branch
	isMember := func(n neighbormap.Neighbor) bool { return !s.inserts(n.ID) && !c.Tables.Map.Pinned(n.ID) }
	for _, id := range slices.Concat(c.Tables.Away, c.Members.Candidates()) {
		level := c.Tables.Space.CommonPrefix(c.cfg.Self, id)
		b := &branch{kind: slotBranch, level: level, digit: c.Tables.Space.Digit(id, level), to: id}
		b.via = cmp.Or(c.Members.Reaches(id), c.Members.Hub())
		hasMember := slices.ContainsFunc(c.Tables.Map.Slot(level, b.digit), isMember)
		if s.covers(level) && !hasMember && !s.inserts(id) && !b.via.IsZero() && !slices.ContainsFunc(served, b.sameSubtree) {
			served = append(served, b)
			c.sendBranch(e, s, b)
			e.SetTimer(branchTimer(s, b), max(4*c.Links.Timeout(b.via), pollInterval))
		}
	}
	s.branches = append(s.branches, served...)
}

// relaysInsertion reports whether b is such a branch. It is not retried, and cannot fail the join.
func (s *multicastState) relaysInsertion(b *branch) bool {
	return s.msg.Insertion != nil && !b.via.IsZero()
}
