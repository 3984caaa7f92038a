package node

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/surrogate"
)

// checkPhase returns an error if the state of the heartbeat or publish state machine contradicts
// the membership phase.
//
// Both keep a flag of their own, because the flag does not change at the same moment as the phase.
// Heartbeat lets peers add this node to their tables from the start of a join until the Leave
// messages are sent. Publish rejects new objects from the time it withdraws all objects until the
// next join.
func (n *Node) checkPhase() error {
	phase := n.tables.Phase
	switch {
	case phase != surrogate.Active && phase != surrogate.Client:
	case !n.heartbeat.Open():
		return fmt.Errorf("node: %s is %s, but heartbeat refuses backpointers", n.cfg.Self.Short(), phase)
	case n.publish.Withdrawn():
		return fmt.Errorf("node: %s is %s, but publish rejects new objects", n.cfg.Self.Short(), phase)
	}
	return nil
}
