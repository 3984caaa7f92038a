package hostnames

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
)

// The paths of a probe that uses no connection to its target.
const (
	PathOverlay = "overlay"
	PathLocal   = "local"
)

// dialApp is the application of the stream that Ping opens to get a connection.
const dialApp = "/tapestry/ping"

// AcceptPings makes n accept the streams of Ping, which it would otherwise count as faults.
func AcceptPings(n *tapestry.Node) { n.Handle(dialApp, closer{}) }

type closer struct{}

// Deliver implements tapestry.Handler.
func (closer) Deliver(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }

// Stream implements tapestry.StreamHandler.
func (closer) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) { s.Close() }

// Ping measures the round-trip time to a node on the connection that a service would use, or
// through the overlay if there is none that works.
func Ping(ctx context.Context, n *tapestry.Node, q control.PingRequest) (control.PingReply, error) {
	if q.ID == n.ID() {
		return control.PingReply{ID: q.ID, Peer: n.Host().ID().String(), Path: PathLocal}, nil
	}
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	for _, p := range n.Host().Network().Peers() {
		if tapestry.NodeIDFromPeer(p) != q.ID {
			continue
		}
		reply, err := echo(ctx, n, p)
		if err == nil {
			return reply, nil
		}
	}
	routed, err := n.RouteToNode(ctx, q.ID, overlay.PeerApp, nil, tapestry.Exactly)
	if err != nil {
		return control.PingReply{}, err
	}
	target, err := overlay.ParsePeerRecord(routed.Reply)
	if err != nil || tapestry.NodeIDFromPeer(target.ID) != q.ID {
		return control.PingReply{}, fmt.Errorf("the response is not signed by %s", q.ID)
	}
	if q.Dial {
		dial(ctx, n, target)
		reply, err := echo(ctx, n, target.ID)
		if err == nil {
			return reply, nil
		}
	}
	return control.PingReply{ID: q.ID, Peer: target.ID.String(), Path: PathOverlay, Hops: routed.Hops, RTTMs: control.Millis(routed.RTT)}, nil
}

// dial tries to connect to a node. Opening a stream does that through relays and NATs too.
func dial(ctx context.Context, n *tapestry.Node, target peer.AddrInfo) {
	ctx, cancel := withShare(ctx, 0.8)
	defer cancel()
	s, err := n.OpenStreamTo(ctx, target, tapestry.GUID{}, dialApp)
	if err != nil {
		return
	}
	s.Close()
	// The stream may have used a bulk connection, which is not the host's. echo detects a failure.
	_ = n.Host().Connect(network.WithAllowLimitedConn(ctx, "ping"), target)
}

// echo runs one round of libp2p's ping protocol on an existing connection. Unlike ping.Ping, it
// reports which connection that was.
func echo(ctx context.Context, n *tapestry.Node, p peer.ID) (control.PingReply, error) {
	ctx, cancel := withShare(ctx, 0.5)
	defer cancel()
	s, err := n.Host().NewStream(network.WithNoDial(network.WithAllowLimitedConn(ctx, "ping"), "ping"), p, ping.ID)
	if err != nil {
		return control.PingReply{}, err
	}
	defer s.Close()
	stop := context.AfterFunc(ctx, func() { s.Reset() })
	defer stop()
	payload := make([]byte, ping.PingSize)
	began := time.Now()
	if _, err := s.Write(payload); err != nil {
		return control.PingReply{}, err
	}
	if _, err := io.ReadFull(s, payload); err != nil {
		return control.PingReply{}, err
	}
	rtt := time.Since(began)
	id, remote := tapestry.NodeIDFromPeer(p), addrs.Remote(s.Conn())
	return control.PingReply{
		ID: id, Peer: p.String(), Path: string(pathOf(n, id, remote)), Transport: transportOf(remote), Address: remote.String(),
		RTTMs: control.Millis(rtt),
	}, nil
}

func pathOf(n *tapestry.Node, id tapestry.ID, remote multiaddr.Multiaddr) nat.Path {
	if addrs.IsRelayed(remote) {
		return nat.Relayed
	}
	for _, c := range n.Status().Connections {
		if c.ID == id && c.Path == string(nat.Punched) {
			return nat.Punched
		}
	}
	return nat.Direct
}

// transportOf returns the topmost protocol by which a reaches its node or relay.
func transportOf(a multiaddr.Multiaddr) (name string) {
	for _, c := range a {
		switch c.Code() {
		case multiaddr.P_P2P, multiaddr.P_CIRCUIT, multiaddr.P_CERTHASH:
			return name
		}
		name = strings.TrimSuffix(c.Protocol().Name, "-v1")
	}
	return name
}

// withShare returns a context for a share of the time until ctx's deadline, which must be set.
func withShare(ctx context.Context, share float64) (context.Context, context.CancelFunc) {
	deadline, _ := ctx.Deadline()
	return context.WithTimeout(ctx, time.Duration(share*float64(time.Until(deadline))))
}
