package multicast

import (
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// denseLeaves is the number of close ring neighbors that expectsFullRow requires. It is less than a
// full leaf set, which under churn often lacks a few nodes.
const denseLeaves = 12

// expectsFullRow reports whether the overlay is so dense that every subtree at the given level
// almost certainly has a node. An empty slot at such a level means that the neighbor map is
// incomplete.
//
// It counts the ring neighbors on an arc around this node that is half as long as a slot's arc. IDs
// are uniformly distributed, so the probability that this arc has denseLeaves nodes while a given
// subtree has none is less than 3^-denseLeaves, or two in a million.
func (c *Caster) expectsFullRow(level int) bool {
	lo, hi := c.Tables.Space.Arc(c.cfg.Self, level+1)
	radius := distance(lo, hi) / 4
	near := 0
	for _, id := range c.Tables.Leaves.All() {
		if distance(c.cfg.Self, id) < radius {
			near++
		}
	}
	return near >= denseLeaves
}

// distance returns the ring distance between a and b, in units of 2^-64 of the ring.
func distance(a, b idspace.ID) uint64 {
	d := idspace.RingDistance(a, b)
	return binary.BigEndian.Uint64(d[:])
}

// failCutOff counts each cut-off node that s has left out as failed. Such a node is alive, but this
// node cannot reach it (docs/design/failures.md#indirect-probes), so it gets the message only
// through a relay or another node of its slot.
func (c *Caster) failCutOff(e env.Env, s *multicastState) {
	if s.msg.Insertion != nil {
		return
	}
	for _, id := range slices.Concat(c.Tables.Away, c.Members.MaybeCutOff(e.Now())) {
		if c.isResponsibleFor(s, id) && !c.isAccountedFor(s, id) {
			// An announcement lists the node too, or its totals could look like a refusal; see declines.
			s.sum.Failed = sum(s.sum.Failed, 1)
			s.replies.addUnanswered(id, c.Tables.Space.Digits(), "no connection from the node that forwards to it")
		}
	}
}

// isResponsibleFor reports whether s must forward the message toward the cut-off node id. A
// query to that node alone is exempt: a requester that repeats a query for each part listed as
// unanswered would never finish.
func (c *Caster) isResponsibleFor(s *multicastState, id idspace.ID) bool {
	space := c.Tables.Space
	if s.opened {
		return s.covers(space.CommonPrefix(c.cfg.Self, id))
	}
	digits := int(s.msg.Digits)
	exempt := s.msg.Question != nil && digits == space.Digits()
	return !c.isTarget(s.msg) && !exempt && space.CommonPrefix(id, wire.ID(s.msg.Prefix)) >= digits
}

// isAccountedFor reports whether a branch of s that includes node id has reported or failed.
func (c *Caster) isAccountedFor(s *multicastState, id idspace.ID) bool {
	return slices.ContainsFunc(s.branches, func(b *branch) bool {
		prefix, digits := c.subtreeOf(s, b)
		return (b.counted || b.elsewhere || b.failed) && c.Tables.Space.CommonPrefix(id, prefix) >= digits
	})
}
