package overlay

import (
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// confirmsStreams reports whether a server is known to confirm streams. Releases up to 0.2.0 do
// not.
func (n *Node) confirmsStreams(r env.Replica) bool {
	if r.Record == nil {
		return false
	}
	s, err := n.servers.decode(r)
	return err == nil && s.record.Understands(wire.ConfirmedStreams)
}
