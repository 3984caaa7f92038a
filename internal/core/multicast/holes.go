package multicast

import (
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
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

// withCutOff adds a branch to branches for each empty slot of s in which a cut-off node belongs: a
// live node that this node cannot reach (ADR 15). That can last, so the branch does not wait for
// the slot to be filled.
func (c *Caster) withCutOff(s *multicastState, branches []*branch) []*branch {
	space := c.Tables.Space
	for _, id := range c.Tables.Away {
		level := space.CommonPrefix(c.cfg.Self, id)
		b := &branch{kind: slotBranch, level: level, digit: space.Digit(id, level), refillChecks: maxRefillChecks}
		if s.covers(level) && !slices.ContainsFunc(branches, b.sameSubtree) {
			branches = append(branches, b)
		}
	}
	return branches
}

// failCutOff counts the cut-off nodes in the subtree of b as failed, after no node has taken b.
func (c *Caster) failCutOff(s *multicastState, b *branch) {
	space := c.Tables.Space
	prefix, digits := c.subtreeOf(s, b)
	switch {
	case b.late, s.msg.Insertion != nil:
		return
	case b.kind == onwardBranch && s.msg.Question == nil:
		return // The totals would look like a refusal; see declines.
	case digits == space.Digits():
		return // A requester that queries each listed part again would never finish.
	}
	for _, id := range c.Tables.Away {
		if space.CommonPrefix(id, prefix) >= digits {
			s.fail(id, space.Digits(), "no connection from the node that forwards to it")
		}
	}
}
