package node

import (
	"github.com/tapestry-dolr/tapestry/heartbeat/membership"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// InitialNeighbor is an initial neighbor and its RTT, for Warm.
type InitialNeighbor = membership.InitialNeighbor

// Warm makes this node a member without running the join protocol, so that a simulation can start
// with a complete overlay. seats lists the initial neighbors; those that fit are added to the
// tables. Before the call, the simulator must deliver a Hello from each of them. Afterwards, it
// must deliver a Beacon from every node that has this node in its tables.
func (n *Node) Warm(w env.World, seats []InitialNeighbor) {
	defer n.endStep(n.beginStep(w))
	n.heartbeat.Warm()
	for _, s := range seats {
		n.heartbeat.WarmLink(s.Peer, s.RTT)
	}
	n.membership.Warm(&n.env, seats)
}
