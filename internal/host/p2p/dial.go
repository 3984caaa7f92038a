package p2p

import (
	"context"
	"errors"
	"fmt"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// connect opens a connection for a link if there is none and the link may dial. It reports
// whether it has opened one.
func (n *Node) connect(k *link) (dialed bool, err error) {
	if k.restarted {
		n.closeDeadConns(k.peer, n.book.generation(k.id))
	}
	if !k.mayDial || n.host.Network().Connectedness(k.peer) == network.Connected {
		return false, nil
	}
	select {
	case n.dialSlots <- struct{}{}:
		defer func() { <-n.dialSlots }()
	case <-k.removed:
		return false, context.Canceled
	case <-n.lifetime.done():
		return false, context.Canceled
	}
	if n.host.Network().Connectedness(k.peer) == network.Connected {
		return false, nil // the peer has dialed meanwhile
	}
	n.counts.dials.Add(1)
	n.counts.dialsFor.add(k.purpose)
	err = n.dialPeer(n.lifetime.ctx, k.id, k.peer)
	if err != nil {
		n.counts.dialsFailed.Add(1)
	}
	return err == nil, err
}

var errNotAllowed = errors.New(faultStranger)

// allows reports whether this node may speak with a host.
func (c *Config) allows(p peer.ID) bool { return c.Allow == nil || c.Allow(p) }

// checkConn returns the fault for which all streams of a connection are refused, or nil.
func (c *Config) checkConn(conn network.Conn) error {
	switch {
	case conn.Stat().Limited:
		return &fault{why: faultRelayed, code: network.StreamGated}
	case !c.allows(conn.RemotePeer()):
		return &fault{why: faultStranger, code: network.StreamGated}
	}
	return nil
}

// dialPeer opens a direct connection to a node. It uses only addresses from the node's own
// signed record and from the user.
func (n *Node) dialPeer(ctx context.Context, id idspace.ID, p peer.ID) error {
	if !n.cfg.allows(p) {
		return fmt.Errorf("dialing %s: %w", id.Short(), errNotAllowed)
	}
	n.host.Peerstore().AddAddrs(p, n.book.addrs(id), peerstore.AddressTTL)
	ctx, cancel := context.WithTimeout(ctx, n.cfg.DialTimeout)
	defer cancel()
	ctx = network.WithDialPeerTimeout(ctx, n.cfg.DialTimeout)
	c, err := n.host.Network().DialPeer(ctx, p)
	if err == nil && c.Stat().Limited {
		// libp2p returns a relayed connection if there is one, and dials nothing. Only this second
		// dial is forced: go-libp2p can panic in a forced one while its host is being closed.
		c, err = n.host.Network().DialPeer(network.WithForceDirectDial(ctx, "a link needs a direct connection"), p)
	}
	if err != nil {
		return fmt.Errorf("dialing %s: %w", id.Short(), err)
	}
	if c.Stat().Limited {
		return fmt.Errorf("dialing %s: %w", id.Short(), network.ErrLimitedConn)
	}
	return nil
}

// clearDialBackoff lets the host dial a peer again at once, although it has failed lately: the
// user asks for it now.
func (n *Node) clearDialBackoff(p peer.ID) {
	if s, ok := n.host.Network().(interface{ Backoff() *swarm.DialBackoff }); ok {
		s.Backoff().Clear(p)
	}
}
