package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multistream"

	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// connector opens, probes and closes the host's connections and streams on behalf of a node. It
// never touches the loop's state, so any goroutine may use it.
type connector struct {
	cfg          *Config
	host         host.Host
	jobs         *job.Group
	book         *records.Book
	senders      *senders
	counts       *counts
	linkProtocol protocol.ID
	dialSlots    chan struct{} // semaphore that bounds concurrent dials
}

// connect opens a connection for a link if there is none and the link may dial. It reports
// whether it has opened one.
func (cn *connector) connect(k *link) (dialed bool, err error) {
	if k.restarted {
		cn.closeDeadConns(k.peer, cn.book.Generation(k.id))
	}
	if !k.mayDial || cn.host.Network().Connectedness(k.peer) == network.Connected {
		return false, nil
	}
	select {
	case cn.dialSlots <- struct{}{}:
		defer func() { <-cn.dialSlots }()
	case <-k.removed:
		return false, context.Canceled
	case <-cn.jobs.Done():
		return false, context.Canceled
	}
	if cn.host.Network().Connectedness(k.peer) == network.Connected {
		return false, nil // the peer has dialed meanwhile
	}
	cn.counts.dials.Add(1)
	cn.counts.dialsFor.add(k.purpose)
	err = cn.dialPeer(cn.jobs.Context(), k.id, k.peer)
	if err != nil {
		cn.counts.dialsFailed.Add(1)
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
func (cn *connector) dialPeer(ctx context.Context, id idspace.ID, p peer.ID) error {
	if !cn.cfg.allows(p) {
		return fmt.Errorf("dialing %s: %w", id.Short(), errNotAllowed)
	}
	cn.host.Peerstore().AddAddrs(p, cn.book.Addrs(id), peerstore.AddressTTL)
	ctx, cancel := context.WithTimeout(ctx, cn.cfg.DialTimeout)
	defer cancel()
	ctx = network.WithDialPeerTimeout(ctx, cn.cfg.DialTimeout)
	c, err := cn.host.Network().DialPeer(ctx, p)
	if err == nil && c.Stat().Limited {
		// libp2p returns a relayed connection if there is one, and dials nothing. Only this second
		// dial is forced: go-libp2p can panic in a forced one while its host is being closed.
		c, err = cn.host.Network().DialPeer(network.WithForceDirectDial(ctx, "a link needs a direct connection"), p)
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
func (cn *connector) clearDialBackoff(p peer.ID) {
	if s, ok := cn.host.Network().(interface{ Backoff() *swarm.DialBackoff }); ok {
		s.Backoff().Clear(p)
	}
}

// openStream opens a stream to a connected peer. If the peer has a stream to this node, it uses
// the same connection. It never dials and uses no relayed connection.
func (cn *connector) openStream(ctx context.Context, p peer.ID, proto protocol.ID) (s *outStream, err error) {
	if !cn.cfg.allows(p) {
		return nil, errNotAllowed
	}
	var raw network.Stream
	if c := cn.senders.conn(p, cn.book.Generation(records.IDOf(p))); c != nil {
		raw, err = c.NewStream(ctx)
	} else {
		raw, err = cn.host.Network().NewStream(network.WithNoDial(ctx, "tapestry"), p)
	}
	if err != nil {
		return nil, err
	}
	if err := raw.SetProtocol(proto); err != nil {
		raw.ResetWithError(network.StreamResourceLimitExceeded)
		return nil, err
	}
	if err := limits.Reserve(raw); err != nil {
		raw.ResetWithError(network.StreamResourceLimitExceeded)
		return nil, err
	}
	return &outStream{Stream: raw, negotiated: multistream.NewMSSelect(raw, proto)}, nil
}

// closeIdleConns closes this host's outgoing connections to p that have no stream, unless p is
// protected.
func (cn *connector) closeIdleConns(p peer.ID) {
	if cn.host.ConnManager().IsProtected(p, "") {
		return
	}
	cn.closeUnused(cn.host.Network().ConnsToPeer(p))
}

// closeSecondConns does so if another of the direct connections to a peer is in use: both hosts
// have dialed at the same time. QUIC would keep both alive, and each takes memory.
func (cn *connector) closeSecondConns(conns []network.Conn) {
	if slices.ContainsFunc(conns, func(c network.Conn) bool { return len(c.GetStreams()) > 0 && !c.Stat().Limited }) {
		cn.closeUnused(conns)
	}
}

// closeUnused closes outgoing connections that have had no stream for some time. A young one may be
// about to get its first.
func (cn *connector) closeUnused(conns []network.Conn) {
	for _, c := range conns {
		if len(c.GetStreams()) == 0 && c.Stat().Direction == network.DirOutbound && time.Since(c.Stat().Opened) > cn.cfg.IdleGrace {
			c.CloseWithError(network.ConnGarbageCollected)
		}
	}
}

// closeOwnConns closes this host's outgoing connections to p on which there are only links.
func (cn *connector) closeOwnConns(p peer.ID) {
	for _, c := range cn.host.Network().ConnsToPeer(p) {
		others := slices.ContainsFunc(c.GetStreams(), func(s network.Stream) bool { return s.Protocol() != cn.linkProtocol })
		if c.Stat().Direction == network.DirOutbound && !others {
			c.CloseWithError(network.ConnGarbageCollected)
		}
	}
}
