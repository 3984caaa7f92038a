// Package service runs replicated network services on an overlay, without a load balancer or a
// registry. Each replica listens on a name:
//
//	l, err := service.Listen(ctx, node, "weather")
//	go http.Serve(l, handler)
//
// Clients dial the name, and reach a nearby replica:
//
//	d := service.NewDialer(node)
//	client := &http.Client{Transport: d.Transport()}
//	resp, err := client.Get("http://weather/today")
//
// Connections behave like TCP connections, with deadlines and a CloseWrite method. They are
// encrypted from node to node and pass through NATs, and each end knows the other's peer ID. Any
// member of the overlay can listen on any name and dial any name; see [OnlyPeers] and [Admit].
//
// docs/library/features.md has an introduction. Package grpcservice adapts a [Dialer] to gRPC.
package service

import (
	"context"
	"fmt"
	"strings"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint"
)

// An Addr is the address of a listener, or of either end of a connection.
type Addr struct {
	Peer    peer.ID // authenticated by the connection's handshake
	Service string
}

// Network returns "tapestry".
func (Addr) Network() string { return "tapestry" }

// String returns the address as "PEER:SERVICE", which [net.SplitHostPort] accepts.
func (a Addr) String() string {
	if a.Peer == "" {
		return a.Service
	}
	return a.Peer.String() + ":" + a.Service
}

// ParseAddr parses the result of [Addr.String], such as the RemoteAddr of an HTTP request.
func ParseAddr(s string) (Addr, error) {
	id, name, _ := strings.Cut(s, ":")
	p, err := peer.Decode(id)
	if err == nil {
		name, err = endpoint.CanonicalName(name)
	}
	if err != nil {
		return Addr{}, fmt.Errorf("service address %q: %w", s, err)
	}
	return Addr{p, name}, nil
}

// Names returns the sorted names of the overlay's services. It queries every node, so it suits
// tools rather than a request path. If some nodes do not respond in time, or this one may be cut
// off (docs/library/calls.md#absent-or-unknown), it returns the names that it has found and
// [tapestry.ErrIncomplete].
func Names(ctx context.Context, node *tapestry.Node) ([]string, error) {
	all, err := node.Gather(ctx, tapestry.Everybody, endpoint.App, nil)
	if err == nil && all.Failed > 0 {
		err = fmt.Errorf("service names: part of the overlay is out of reach: %w", tapestry.ErrIncomplete)
	}
	return endpoint.DecodeNames(all.Answer), err
}
