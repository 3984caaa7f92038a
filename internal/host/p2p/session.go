package p2p

import (
	"context"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/tapestry-dolr/tapestry/internal/host/limits"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A session is a long-lived direct stream that carries the connections to a service
// (docs/protocol/services.md). It has its own protocol ID, so that it counts neither against
// Config.Bodies nor against the resource manager's limits for links.

func sessionProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + limits.SessionSuffix)
}

// OpenSession opens a stream to the Session handler of an application on a server.
func (n *Node) OpenSession(ctx context.Context, server peer.AddrInfo, app string, guid idspace.ID) (network.Stream, error) {
	s, err := n.openBodyStream(ctx, n.sessionProtocol, app, guid, func(context.Context) (peer.ID, error) {
		n.host.Peerstore().AddAddrs(server.ID, server.Addrs, peerstore.TempAddrTTL)
		n.conns.clearDialBackoff(server.ID) // The caller has a backoff of its own.
		return server.ID, nil
	})
	if err != nil {
		return nil, err
	}
	return sessionStream{s, n.protectSession(s)}, nil
}

// sessionStream is an outbound session, which its owner must end with Reset.
type sessionStream struct {
	network.Stream
	unprotect func()
}

func (s sessionStream) Reset() error {
	s.unprotect()
	return s.Stream.Reset()
}

// protectSession keeps the connection manager from closing the connection of a session.
func (n *Node) protectSession(s network.Stream) (unprotect func()) {
	p, tag := s.Conn().RemotePeer(), "tapestry/session/"+s.ID()
	n.host.ConnManager().Protect(p, tag)
	return func() { n.host.ConnManager().Unprotect(p, tag) }
}

// CloseDeadConns closes the connections to p that no longer respond, so that the next stream does
// not use one that leads to a previous run of p.
func (n *Node) CloseDeadConns(p peer.ID) {
	n.conns.closeDeadConns(p, n.book.Generation(records.IDOf(p)))
}

func (n *Node) serveSession(ctx context.Context, h Handler, hello *wire.StreamHello, s network.Stream) error {
	if h.Session == nil {
		return &fault{reason: faultBodyApp, code: BodyNoHandler}
	}
	defer n.protectSession(s)()
	h.Session(ctx, wire.ID(hello.Guid), s)
	return nil
}
