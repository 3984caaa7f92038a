package p2p

import (
	"context"
	"slices"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// AddAddrs implements bootstrap.Node.
func (n bootstrapNode) AddAddrs(seed peer.AddrInfo) {
	n.book.AddSeed(seed)
	n.conns.clearDialBackoff(seed.ID)
}

// AddrsOf implements bootstrap.Node.
func (n bootstrapNode) AddrsOf(id idspace.ID) []multiaddr.Multiaddr { return n.book.Addrs(id) }

// ConnectedAt implements bootstrap.Node.
func (n bootstrapNode) ConnectedAt(id idspace.ID, at []multiaddr.Multiaddr) bool {
	p, _ := n.book.Peer(id)
	return slices.ContainsFunc(n.host.Network().ConnsToPeer(p), func(c network.Conn) bool { return multiaddr.Contains(at, c.RemoteMultiaddr()) })
}

// FirstReachable implements bootstrap.Node.
func (n bootstrapNode) FirstReachable(ctx context.Context, seeds []idspace.ID) (idspace.ID, bool) {
	results := make(chan idspace.ID, len(seeds)) // zero for a failure
	for _, id := range seeds {
		p, known := n.book.Peer(id)
		if !known || !n.jobs.Go(func() {
			if n.dialSeed(ctx, id, p) != nil {
				id = idspace.ID{}
			}
			results <- id
		}) {
			results <- idspace.ID{}
		}
	}
	for range seeds {
		if id := <-results; !id.IsZero() {
			return id, true
		}
	}
	return idspace.ID{}, false
}

// dialSeed dials a node. The bootstrapper learns of a failure, because the dial for a link would
// only run into libp2p's backoff.
func (n bootstrapNode) dialSeed(ctx context.Context, id idspace.ID, p peer.ID) error {
	err := n.conns.dialPeer(ctx, id, p)
	if err != nil && ctx.Err() == nil {
		n.bootstrap.LinkFailed(p, err)
	}
	return err
}

// Responds implements bootstrap.Node.
func (n bootstrapNode) Responds(ctx context.Context, id idspace.ID) bool {
	p, known := n.book.Peer(id)
	if !known {
		return false
	}
	if !limits.FromHostOptions(n.host) && n.host.Network().Connectedness(p) != network.Connected {
		// Such a host would take many failed dials for a black hole, and stop dialing. A bare handshake
		// does not count as a dial.
		at := n.book.Addrs(id)
		if _, err := n.Identify(ctx, at[:min(len(at), 4)]); err != nil {
			return false
		}
	}
	n.conns.clearDialBackoff(p)
	return n.dialSeed(ctx, id, p) == nil && slices.ContainsFunc(n.host.Network().ConnsToPeer(p), func(c network.Conn) bool {
		return !c.Stat().Limited && n.conns.probeConn(c, probeTimeout) == probeInconclusive && !c.IsClosed()
	})
}

// Probe implements bootstrap.Node.
func (n bootstrapNode) Probe(id idspace.ID) {
	n.loop.inspect(func(l *loop) { delete(l.failures, id) }) // The outage may have caused a backoff.
	n.post(&env.Reachable{Peer: id})
}
