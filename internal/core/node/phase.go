package node

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/surrogate"
)

// checkPhase returns an error if a machine's own state contradicts the phase of this node's
// membership. Heartbeat and publish do not follow the phase exactly, so they keep their own state:
// others may point at a node from the moment when it begins to join until it says goodbye, and a
// node that has withdrawn its objects accepts no others until it has joined again.
func (n *Node) checkPhase() error {
	phase := n.tables.Phase
	switch {
	case phase != surrogate.Active && phase != surrogate.Client:
	case !n.heartbeat.Open():
		return fmt.Errorf("node: %s is %s, and heartbeat lets nobody point at it", n.cfg.Self.Short(), phase)
	case n.publish.Withdrawn():
		return fmt.Errorf("node: %s is %s, and publish accepts no objects", n.cfg.Self.Short(), phase)
	}
	return nil
}
