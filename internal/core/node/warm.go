package node

import (
	"github.com/tapestry-dolr/tapestry/internal/core/membership"
	"github.com/tapestry-dolr/tapestry/internal/env"
)

// Seat is a node for the tables of a node that begins settled, and its distance.
type Seat = membership.Seat

// Warm makes this node a member without a join. Its tables take those of the seats that fit. The
// simulator has given it the Hello of each seat before, and gives it a Beacon of every node that
// uses it afterwards.
func (n *Node) Warm(w env.World, seats []Seat) {
	defer n.endStep(n.beginStep(w))
	n.heartbeat.Warm()
	for _, s := range seats {
		n.heartbeat.WarmLink(s.Peer, s.RTT)
	}
	n.membership.Warm(&n.env, seats)
}
