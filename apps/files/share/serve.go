package share

import (
	"context"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/transfer"
)

// A fileServer serves files on streams.
type fileServer interface {
	tapestry.Handler
	tapestry.StreamHandler
}

// limitedServer applies rate limits to the streams of a server.
type limitedServer struct {
	fileServer
	limits *transfer.Limits
}

// Stream implements tapestry.StreamHandler.
func (s limitedServer) Stream(ctx context.Context, g tapestry.GUID, stream network.Stream) {
	s.fileServer.Stream(ctx, g, s.limits.Stream(stream))
}

// limitedNode applies rate limits to the streams that it opens.
type limitedNode struct {
	*tapestry.Node
	limits *transfer.Limits
}

// OpenStreamTo is like tapestry.Node.OpenStreamTo.
func (n limitedNode) OpenStreamTo(ctx context.Context, to peer.AddrInfo, g tapestry.GUID, app tapestry.AppID) (network.Stream, error) {
	s, err := n.Node.OpenStreamTo(ctx, to, g, app)
	if err != nil {
		return nil, err
	}
	return n.limits.Stream(s), nil
}

// watchedServer is a content.Server that reports the objects that it may have failed to serve.
type watchedServer struct {
	*content.Server
	suspect func(tapestry.GUID)
}

// Deliver implements tapestry.Handler.
func (s watchedServer) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	reply, err := s.Server.Deliver(ctx, m)
	if err != nil {
		g := m.GUID
		if n := len(m.Payload) - len(g); g.IsZero() && n >= 0 {
			g = tapestry.GUID(m.Payload[n:]) // a request that is sent to the node ends with the GUID
		}
		s.suspect(g)
	}
	return reply, err
}

// Stream implements tapestry.StreamHandler. The server returns no error, so the file is always
// checked afterwards.
func (s watchedServer) Stream(ctx context.Context, g tapestry.GUID, out network.Stream) {
	s.Server.Stream(ctx, g, out)
	s.suspect(g)
}

// watchedStore is the file index as a transfer.Store. It reports the objects that it cannot open.
type watchedStore struct{ *Service }

// OpenObject implements transfer.Store.
func (s watchedStore) OpenObject(ctx context.Context, g tapestry.GUID) (transfer.Object, error) {
	o, err := s.index.OpenObject(ctx, g)
	if err != nil {
		s.suspect(g)
	}
	return o, err
}

var _ transfer.CheckedStore = watchedStore{}

// CheckObject implements transfer.CheckedStore.
func (s watchedStore) CheckObject(g tapestry.GUID) { s.recheck(g) }
