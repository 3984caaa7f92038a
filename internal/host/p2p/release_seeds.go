package p2p

import (
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

const (
	releaseAfter = 3 * time.Second // after a join
	releaseIdle  = time.Second
)

// releaseSeeds closes the connections that links have opened to seeds which have not become
// neighbors. Thousands of nodes may join by the same seed within a minute, and its host accepts
// only so many connections.
func (n *Node) releaseSeeds(ids []idspace.ID) {
	select {
	case <-time.After(releaseAfter):
	case <-n.lifetime.done():
		return
	}
	var idle []peer.ID
	n.loop.inspect(func(l *loop) {
		for _, id := range ids {
			_, used := l.uses[id]
			if k := l.links[id]; !used && k != nil && l.dialed[id] && l.clock.now().Sub(k.lastUsed) >= releaseIdle {
				l.remove(k)
				idle = append(idle, k.peer)
			}
		}
	})
	for _, p := range idle {
		if !n.host.ConnManager().IsProtected(p, "") {
			n.closeOwnConns(p)
		}
	}
}

// closeOwnConns closes this host's outgoing connections to p on which there are only links.
func (n *Node) closeOwnConns(p peer.ID) {
	for _, c := range n.host.Network().ConnsToPeer(p) {
		others := slices.ContainsFunc(c.GetStreams(), func(s network.Stream) bool { return s.Protocol() != n.linkProtocol })
		if c.Stat().Direction == network.DirOutbound && !others {
			c.CloseWithError(network.ConnGarbageCollected)
		}
	}
}
