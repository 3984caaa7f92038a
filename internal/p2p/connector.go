package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multistream"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/stall"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// connector opens, probes and closes the host's connections and streams on behalf of a node. It
// never touches the loop's state, so any goroutine may use it.
type connector struct {
	cfg          *Config
	host         nodehost.Host
	jobs         *job.Group
	book         *records.Book
	senders      *senders
	counts       *counts
	linkProtocol protocol.ID
	dials        *dialQueue
	mayDial      func(peer.ID) bool
}

// connect dials the peer of k if k has a turn and there is no connection. It reports whether it
// opened a connection.
func (cn *connector) connect(k *link) (dialed bool, err error) {
	if k.turn == nil {
		return false, nil
	}
	if k.restarted {
		cn.closeDeadConns(k.peer, cn.book.Generation(k.id))
	}
	if err := cn.awaitTurn(k); err != nil || k.turn.isWaiting() || cn.isConnected(k.peer) {
		cn.dials.skip(k.turn)
		return false, err
	}
	cn.counts.dials.Add(1)
	cn.counts.dialsFor.add(k.purpose)
	err = cn.dials.perform(cn.jobs.Context(), k.turn, func(ctx context.Context) (network.Conn, error) {
		c, err := cn.dialDirect(ctx, k.id, k.peer)
		dialed = err == nil
		return c, err
	})
	if err != nil {
		cn.counts.dialsFailed.Add(1)
	}
	return dialed, err
}

// awaitTurn waits until k may dial, or need not.
func (cn *connector) awaitTurn(k *link) error {
	if cn.isConnected(k.peer) {
		return nil
	}
	select {
	case <-k.turn.ready:
		return nil
	case <-k.removed:
	case <-cn.jobs.Done():
	}
	return context.Canceled
}

// isConnected reports whether there is a direct connection to p.
func (cn *connector) isConnected(p peer.ID) bool {
	return cn.host.Connectedness(p) == network.Connected
}

func (cn *connector) hasInboundConn(p peer.ID) bool {
	return slices.ContainsFunc(cn.host.ConnsToPeer(p), func(c network.Conn) bool { return c.Stat().Direction == network.DirInbound })
}

var errNotAllowed = errors.New(faultNotAllowed)

// allows reports whether this node may communicate with p.
func (c *Config) allows(p peer.ID) bool { return c.Allow == nil || c.Allow(p) }

// checkConn returns a fault if link streams on conn must be rejected.
func (c *Config) checkConn(conn network.Conn) error {
	if conn.Stat().Limited {
		return &fault{reason: faultRelayed, code: network.StreamGated}
	}
	return c.checkPeer(conn.RemotePeer())
}

// checkPeer returns a fault if all streams from p must be rejected.
func (c *Config) checkPeer(p peer.ID) error {
	if !c.allows(p) {
		return &fault{reason: faultNotAllowed, code: network.StreamGated}
	}
	return nil
}

// dialPeer opens a direct connection to a node, unless there is one.
func (cn *connector) dialPeer(ctx context.Context, p peer.ID, priority env.Priority) error {
	if cn.isConnected(p) && cn.mayDial(p) {
		return nil
	}
	id := records.IDOf(p)
	return cn.dials.do(ctx, id, priority, func(ctx context.Context) (network.Conn, error) { return cn.dialDirect(ctx, id, p) })
}

// dialDirect is dialPeer for a caller whose turn it is. The only addresses that it adds to the
// peerstore come from the node's own signed record or from the user.
func (cn *connector) dialDirect(ctx context.Context, id idspace.ID, p peer.ID) (network.Conn, error) {
	if !cn.mayDial(p) {
		return nil, fmt.Errorf("dialing %s: %w", id.Short(), errNotAllowed)
	}
	cn.host.AddAddrs(p, slices.DeleteFunc(cn.book.Addrs(id), addrs.IsRelayed), peerstore.AddressTTL)
	ctx = network.WithDialPeerTimeout(ctx, cn.cfg.DialTimeout)
	c, err := cn.host.Dial(ctx, p)
	if err == nil && c.Stat().Limited {
		// libp2p returned an existing relayed connection instead of dialing, so force a direct dial. The
		// first dial is not forced, because go-libp2p can panic in a forced dial while the host is
		// closing.
		c, err = cn.host.Dial(network.WithForceDirectDial(ctx, stall.AvoidsRelay), p)
	}
	if err != nil {
		return nil, fmt.Errorf("dialing %s: %w", id.Short(), err)
	}
	if c.Stat().Limited {
		return nil, fmt.Errorf("dialing %s: %w", id.Short(), network.ErrLimitedConn)
	}
	return c, nil
}

// clearDialBackoff lets p be dialed immediately, even if recent dials have failed.
func (cn *connector) clearDialBackoff(p peer.ID) { cn.dials.clearBackoff(records.IDOf(p)) }

// openStream opens a stream to a connected peer, preferring the connection on which the peer sends.
// It never dials, and uses a relayed connection only if ctx allows that.
func (cn *connector) openStream(ctx context.Context, p peer.ID, proto protocol.ID) (*outStream, error) {
	if err := cn.cfg.Roster.EnsureListed(ctx, records.IDOf(p)); err != nil {
		return nil, err
	}
	if !cn.cfg.allows(p) {
		return nil, errNotAllowed
	}
	return cn.newStream(ctx, p, proto)
}

type connKey struct{}

// WithConn returns a context in which streams to the peer of c use c, while that is open.
func WithConn(ctx context.Context, c network.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// preferredConn returns the connection for a stream to p, or nil if libp2p is to choose.
func (cn *connector) preferredConn(ctx context.Context, p peer.ID) network.Conn {
	if c, ok := ctx.Value(connKey{}).(network.Conn); ok && c.RemotePeer() == p && !c.IsClosed() {
		return c
	}
	return cn.senders.conn(p, cn.book.Generation(records.IDOf(p)))
}

// newStream is openStream for any peer.
func (cn *connector) newStream(ctx context.Context, p peer.ID, proto protocol.ID) (s *outStream, err error) {
	var raw network.Stream
	if c := cn.preferredConn(ctx, p); c != nil {
		raw, err = c.NewStream(ctx)
	} else {
		raw, err = cn.host.NewStream(ctx, p)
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

// closeDuplicateConns closes the unused connections among conns, provided that a direct one is in
// use. Duplicates arise when two hosts dial each other simultaneously. QUIC would keep both alive,
// and each takes memory.
func (cn *connector) closeDuplicateConns(conns []network.Conn) {
	if slices.ContainsFunc(conns, func(c network.Conn) bool { return len(c.GetStreams()) > 0 && !c.Stat().Limited }) {
		cn.closeUnused(conns, nodehost.Duplicate)
	}
}

// closeUnused closes the outbound connections that have no streams. It spares connections younger
// than Config.IdleGrace, which may be about to get their first stream.
func (cn *connector) closeUnused(conns []network.Conn, why nodehost.Reason) {
	for _, c := range conns {
		if len(c.GetStreams()) == 0 && c.Stat().Direction == network.DirOutbound && time.Since(c.Stat().Opened) > cn.cfg.IdleGrace {
			cn.host.CloseConn(c, why)
		}
	}
}

// closeLinkOnlyConns closes the outbound connections to p that carry no streams other than links.
func (cn *connector) closeLinkOnlyConns(p peer.ID) {
	for _, c := range cn.host.ConnsToPeer(p) {
		if c.Stat().Direction == network.DirOutbound && cn.carriesOnlyLinks(c) {
			cn.host.CloseConn(c, nodehost.Unused)
		}
	}
}

func (cn *connector) carriesOnlyLinks(c network.Conn) bool {
	return !slices.ContainsFunc(c.GetStreams(), func(s network.Stream) bool { return s.Protocol() != cn.linkProtocol })
}
