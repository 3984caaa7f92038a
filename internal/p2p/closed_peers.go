package p2p

import (
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A node that closes resets the streams from its peers with StreamShutdown, and waits briefly for
// that to arrive (writer.close). Its neighbors treat it as failed, but know that it has not
// crashed.

// maxClosedPeers is the number of such nodes that are remembered.
const maxClosedPeers = 1024

// closedPeerTTL is how long one is remembered at least. Its failure is detected within minutes.
const closedPeerTTL = time.Hour

func (n *linkStreams) addClosedPeer(id idspace.ID) {
	lru.DeleteFunc(n.closedPeers, func(_ idspace.ID, at time.Time) bool { return time.Since(at) > closedPeerTTL })
	n.closedPeers.Add(id, time.Now())
}

// HasClosed reports whether a node has said that it stops on purpose, and has sent no hello since.
func (n *Node) HasClosed(id idspace.ID) bool { return n.closedPeers.Contains(id) }

// isShutdown reports whether err is the reset of a stream by a node that closes.
func isShutdown(err error) bool { return records.ResetCode(err) == network.StreamShutdown }
