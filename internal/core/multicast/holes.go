package multicast

import (
	"encoding/binary"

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
