package tapestry

import (
	"context"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/service/endpoint"
)

// endpointSlot is embedded in Node for package service.
type endpointSlot = endpoint.Slot

// startEndpoint registers the handlers for the sessions of services, and for listing their names.
func (n *Node) startEndpoint() {
	e := endpoint.Of(n)
	n.overlay.Handle(endpoint.App, p2p.Handler{
		Session: e.ServeStream,
		Deliver: func(context.Context, p2p.Inbound) ([]byte, error) { return endpoint.EncodeNames(e.Names()), nil },
	})
	n.overlay.HandleMerge(endpoint.App, endpoint.MergeNames)
}

// endpointNode implements endpoint.Node.
type endpointNode struct{ *Node }

func (n endpointNode) Publish(ctx context.Context, g GUID) error {
	if err := n.checkNotDraining(g); err != nil {
		return err
	}
	return n.publisher.PublishVolatile(ctx, "publish", pointers.Key{GUID: g, App: endpoint.App})
}

func (n endpointNode) Unpublish(ctx context.Context, g GUID) error {
	return n.publisher.UnpublishVolatile(ctx, "unpublish", pointers.Key{GUID: g, App: endpoint.App})
}

func (n endpointNode) OpenSession(ctx context.Context, to peer.AddrInfo, g GUID) (network.Stream, error) {
	if _, record := n.overlay.PeerInfo(NodeIDFromPeer(to.ID)); record == nil && len(to.Addrs) == 0 {
		found, err := n.Routing().findPeer(ctx, to.ID)
		if err != nil {
			return nil, err
		}
		to = found
	}
	return n.overlay.OpenSession(ctx, to, endpoint.App, g)
}

func (n endpointNode) CloseDeadConns(p peer.ID) { n.overlay.CloseDeadConns(p) }
