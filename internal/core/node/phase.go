package node

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/surrogate"
)

// checkPhase returns an error if heartbeat's or publish's state contradicts the membership phase.
//
// These two keep their own state because it does not change together with the phase. Heartbeat
// accepts backpointers from the start of a join until the Leave messages are sent. Publish rejects
// new objects from the withdrawal of its objects until the next join.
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
