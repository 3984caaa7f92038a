package daemon

import (
	"context"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A fileServer serves files on streams.
type fileServer interface {
	tapestry.Handler
	tapestry.StreamHandler
}

// limitedServer applies the daemon's rate limits to the streams of a server.
type limitedServer struct {
	fileServer
	limits *transfer.Limits
}

// Stream implements tapestry.StreamHandler.
func (s limitedServer) Stream(ctx context.Context, g tapestry.GUID, stream network.Stream) {
	s.fileServer.Stream(ctx, g, s.limits.Stream(stream))
}

// limitedNode applies the daemon's rate limits to the streams that it opens.
type limitedNode struct {
	*tapestry.Node
	limits *transfer.Limits
}

func (d *Daemon) downloader() limitedNode { return limitedNode{d.node, d.limits} }

// OpenStream is like tapestry.Node.OpenStream.
func (n limitedNode) OpenStream(ctx context.Context, g tapestry.GUID, app tapestry.AppID, opts ...tapestry.LocateOption) (network.Stream, tapestry.Replica, error) {
	s, from, err := n.Node.OpenStream(ctx, g, app, opts...)
	if err != nil {
		return nil, from, err
	}
	return n.limits.Stream(s), from, nil
}

// OpenStreamTo is like tapestry.Node.OpenStreamTo.
func (n limitedNode) OpenStreamTo(ctx context.Context, to peer.AddrInfo, g tapestry.GUID, app tapestry.AppID) (network.Stream, error) {
	s, err := n.Node.OpenStreamTo(ctx, to, g, app)
	if err != nil {
		return nil, err
	}
	return n.limits.Stream(s), nil
}
