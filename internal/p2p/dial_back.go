package p2p

import (
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"

	"github.com/tapestry-dolr/tapestry/internal/p2p/dialback"
	"github.com/tapestry-dolr/tapestry/internal/p2p/limits"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// dialBackProtocol returns the protocol ID of reachability probes. A stream begins with the hello
// of a direct stream, because the requester may not have joined yet.
func dialBackProtocol(network string) protocol.ID {
	return protocol.ID("/tapestry/" + network + "/dialback/1.0.0")
}

// serveDialBacks serves reachability probes until the node closes, if the host can.
func (srv *StreamServer) serveDialBacks() {
	probes := srv.host.DialBackServer()
	if probes == nil {
		return
	}
	srv.serveApplicants(dialBackProtocol(srv.cfg.Network), func(ctx context.Context, s network.Stream, admitted bool) {
		if admitted {
			probes.Serve(ctx, s)
		} else {
			s.Reset()
		}
	})
}

// serveApplicants serves a protocol for peers that may not have joined yet, until the node closes.
func (srv *StreamServer) serveApplicants(id protocol.ID, serve func(ctx context.Context, s network.Stream, admitted bool)) {
	srv.host.SetStreamHandler(id, func(s network.Stream) {
		if !srv.jobs.Enter() {
			s.Reset()
			return
		}
		defer srv.jobs.Leave()
		defer context.AfterFunc(srv.jobs.Context(), func() { s.Reset() })()
		serve(srv.jobs.Context(), s, srv.admitsApplicant(s))
	})
	srv.jobs.Go(func() {
		<-srv.jobs.Done()
		srv.host.RemoveStreamHandler(id)
	})
}

// admitsApplicant reads the hello of s, and reports whether its sender may join this overlay.
func (srv *StreamServer) admitsApplicant(s network.Stream) bool {
	p := s.Conn().RemotePeer()
	if !srv.cfg.allows(p) {
		return false
	}
	s.SetReadDeadline(time.Now().Add(helloTimeout))
	var hello *wire.StreamHello
	err := limits.Reserve(s)
	if err == nil {
		hello, err = readBodyHello(s)
	}
	if err != nil {
		s.Reset() // A reply would be taken for a refusal.
		return false
	}
	return srv.gate.checkAdmitted(credentialsIn(hello), p) == nil
}

// Examine has neighbors dial this host back. See nat.Traversal.Examine.
func (n *Node) Examine(ctx context.Context, neighbors []peer.ID) map[peer.ID]dialback.Report {
	return n.traversal.Examine(ctx, neighbors)
}

// ServesDialBack implements nat.Overlay.
func (n *natOverlay) ServesDialBack(p peer.ID) bool {
	return n.host.Serves(p, dialBackProtocol(n.cfg.Network))
}

// OpenDialBack implements nat.Overlay.
func (n *natOverlay) OpenDialBack(ctx context.Context, p peer.ID) (network.Stream, error) {
	s, err := n.conns.openStream(ctx, p, dialBackProtocol(n.cfg.Network))
	if err != nil {
		return nil, err
	}
	if err := n.Credentials.writeHello(s, records.IDOf(p), "", idspace.ID{}); err != nil {
		s.Reset()
		return nil, err
	}
	return s, nil
}
