package p2p

import (
	"errors"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// A node that closes resets the streams from its peers with StreamShutdown, and waits briefly for
// that to arrive (writer.close). Its neighbors treat it as failed, but know that it has not
// crashed.

// maxClosedPeers is the number of such nodes that are remembered.
const maxClosedPeers = 1024

// HasClosed reports whether a node has said that it stops on purpose, and has sent no hello since.
func (n *Node) HasClosed(id idspace.ID) bool { return n.closedPeers.Contains(id) }

// isShutdown reports whether err is the reset of a stream by a node that closes.
func isShutdown(err error) bool {
	reset, ok := errors.AsType[*network.StreamError](err)
	return ok && reset.Remote && reset.ErrorCode == network.StreamShutdown
}
