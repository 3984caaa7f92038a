package membership

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// incomingLinks is the state with which a joining node avoids duplicate connections.
//
// A multicast announces the joining node, and every recipient dials it. If the joining node dialed
// the recipients too, each pair would do two handshakes, which is costly when many nodes join at
// once. During concurrent joins, a node therefore waits to be dialed until the multicast ends. A
// node that joins alone does not wait: both sides dial, and the first connection wins.
//
// Invariant: no node is both in opened and in expected, and each holds at most maxQueued nodes.
type incomingLinks struct {
	tables *surrogate.Tables

	surrogate idspace.ID          // initiator of the multicast; zero if this node is not waiting
	opened    map[idspace.ID]bool // nodes that have opened a link to this node
	expected  []idspace.ID        // nodes that should dial this node but have not yet
}

// expectsLinkFrom reports whether node id is expected to dial this joining node, so that this node
// need not dial it. If so, id is remembered, and expectLinksOf probes it later if it has not
// dialed.
func (c *incomingLinks) expectsLinkFrom(id idspace.ID) bool {
	if c.surrogate.IsZero() || c.opened[id] || c.tables.LevelOf(id) < c.tables.LevelOf(c.surrogate) {
		return false
	}
	if !slices.Contains(c.expected, id) {
		if len(c.expected) >= maxQueued {
			return false
		}
		c.expected = append(c.expected, id)
	}
	return true
}

// noteLinkFrom records that a peer has opened a link to this node during the join.
func (c *incomingLinks) noteLinkFrom(from idspace.ID) {
	if c.tables.Phase != surrogate.Joining || len(c.opened) >= maxQueued {
		return
	}
	if c.opened == nil {
		c.opened = make(map[idspace.ID]bool)
	}
	c.opened[from] = true
	c.expected = deleteID(c.expected, from)
}

// await starts waiting to be dialed by the recipients of the given surrogate's multicast.
func (c *incomingLinks) await(surrogate idspace.ID) { c.surrogate = surrogate }

// redirect replaces the surrogate of a wait in progress, and returns the nodes expected so far.
func (c *incomingLinks) redirect(surrogate idspace.ID) (expected []idspace.ID) {
	if !c.surrogate.IsZero() {
		expected, c.expected, c.surrogate = c.expected, nil, surrogate
	}
	return expected
}

func (c *incomingLinks) reset() { *c = incomingLinks{tables: c.tables} }

// noteOtherJoiners is called for every Row message. A Row that arrives early in this node's join is
// the surrogate's notice that other nodes are joining too; no other node has a reason to send one
// then. This node then waits to be dialed instead of dialing (see incomingLinks).
func (j *joiner) noteOtherJoiners(from idspace.ID) {
	a := &j.attempt
	if j.isJoining() && !a.late && !a.inserted && (a.surrogate.IsZero() || a.surrogate == from) && !slices.Contains(a.insertedBy, from) {
		j.incoming.await(from)
	}
}

// expectLinksOf makes this joining node wait to be dialed by the recipients of the given
// surrogate's multicast, rather than those of an earlier surrogate's. A zero ID ends the wait.
// Nodes that are no longer expected to dial are probed instead. expectLinksOf does nothing unless
// this node is already waiting.
func (j *joiner) expectLinksOf(e env.Env, surrogate idspace.ID) {
	for _, id := range j.incoming.redirect(surrogate) {
		j.candidates.consider(e, id)
	}
}
