package p2p

import (
	"context"
	"slices"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/core/dial"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// AddAddrs implements bootstrap.Node.
func (n bootstrapNode) AddAddrs(seed peer.AddrInfo) {
	known := n.book.Addrs(records.IDOf(seed.ID))
	moved := slices.ContainsFunc(seed.Addrs, func(a multiaddr.Multiaddr) bool { return !multiaddr.Contains(known, a) })
	n.book.AddSeed(seed)
	if joining := n.outages.cancelJoin.Load() != nil; joining || moved {
		n.conns.clearDialBackoff(seed.ID)
	}
}

// AddrsOf implements bootstrap.Node.
func (n bootstrapNode) AddrsOf(id idspace.ID) []multiaddr.Multiaddr {
	if id == n.self {
		return n.Addrs()
	}
	return n.book.Addrs(id)
}

// Search implements bootstrap.Node.
func (n bootstrapNode) Search(id idspace.ID, r dial.Role) (reached int) {
	n.conns.dials.update(func(s *dial.Scheduler, now mono.Time) {
		s.Search(now, id, r)
		reached = s.Reached(id)
	})
	return reached
}

// EndSearch implements bootstrap.Node.
func (n bootstrapNode) EndSearch(id idspace.ID) {
	n.conns.dials.update(func(s *dial.Scheduler, _ mono.Time) { s.Forget(id) })
}

// FirstReachable implements bootstrap.Node.
func (n bootstrapNode) FirstReachable(ctx context.Context, seeds []idspace.ID) (idspace.ID, bool) {
	results := make(chan idspace.ID, len(seeds)) // zero for a failure
	for _, id := range seeds {
		p, known := n.book.Peer(id)
		if !known || !n.jobs.Go(func() {
			if n.dialSeed(ctx, p) != nil {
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
// only run into the backoff.
func (n bootstrapNode) dialSeed(ctx context.Context, p peer.ID) error {
	wasConnected := n.conns.isConnected(p)
	err := n.conns.dialPeer(ctx, p, env.Awaited)
	if err == nil && !wasConnected { // The connection is closed when no link needs it.
		n.loop.inspect(func(l *loop) { l.dialed[records.IDOf(p)] = true })
	}
	if err != nil && ctx.Err() == nil {
		n.bootstrap.LinkFailed(p, err)
	}
	return err
}

// Responds dials a node unless it is connected, and reports whether it runs.
func (n bootstrapNode) Responds(ctx context.Context, id idspace.ID) bool {
	p, known := n.book.Peer(id)
	return known && n.dialSeed(ctx, p) == nil && n.Ping(id)
}

// Ping implements bootstrap.Node.
func (n bootstrapNode) Ping(id idspace.ID) bool {
	p, _ := n.book.Peer(id)
	return n.cfg.allows(p) && slices.ContainsFunc(n.host.Network().ConnsToPeer(p), func(c network.Conn) bool {
		return !c.Stat().Limited && n.conns.probeConn(c, 2*probeTimeout) == probeInconclusive && !c.IsClosed()
	})
}

// Reconnect implements bootstrap.Node. It spares connections with other streams than links, which
// may yet recover from an outage.
func (n bootstrapNode) Reconnect(ctx context.Context, id idspace.ID) bool {
	p, _ := n.book.Peer(id)
	for _, c := range n.host.Network().ConnsToPeer(p) {
		if !c.Stat().Limited && n.conns.carriesOnlyLinks(c) {
			n.conns.closeIfDead(c, probeTimeout)
		}
	}
	n.conns.clearDialBackoff(p)
	return n.Responds(ctx, id)
}

// Probe implements bootstrap.Node.
func (n bootstrapNode) Probe(id idspace.ID) {
	if n.book.Record(id).GetClient() {
		return
	}
	n.loop.inspect(func(l *loop) { delete(l.failures, id) }) // The outage may have caused a backoff.
	n.post(&env.Reachable{Peer: id})
}
