package tapestry

import (
	"context"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/service/catalogs"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// catalogNode implements catalogs.Node.
type catalogNode struct{ *Node }

func (n catalogNode) Step(f func(node.Catalogs)) { n.overlay.StepCatalogs(f) }

func (n catalogNode) Open(ctx context.Context, member ID) (network.Stream, error) {
	p, _ := n.overlay.PeerInfo(member)
	if p == "" {
		return nil, p2p.ErrNoAddress
	}
	return n.overlay.OpenSession(ctx, peer.AddrInfo{ID: p}, catalogs.App, GUID{})
}

func (n catalogNode) Record() *wire.SignedRecord { return n.overlay.Record() }

func (n catalogNode) Verify(ctx context.Context, r *wire.SignedRecord) error {
	return n.overlay.Verify(ctx, r)
}

func (n catalogNode) Sent(bytes int) { n.overlay.CountPointerTraffic(bytes) }

func (n *Node) startCatalogs() {
	n.overlay.Handle(catalogs.App, p2p.Handler{Session: func(ctx context.Context, _ GUID, s network.Stream) {
		n.catalogs.ServeStream(ctx, NodeIDFromPeer(s.Conn().RemotePeer()), s)
	}})
	n.catalogs.Start()
}

// drainCatalog withdraws the catalog, and reports its objects to b. In a large overlay it does
// nothing: roots may have pointers to those objects, so they need tombstones.
func (n *Node) drainCatalog(ctx context.Context, b *bulk) {
	if !n.catalogs.Small() {
		return
	}
	segments := n.catalogs.Withdraw(ctx)
	if len(segments) == 0 {
		return
	}
	defer b.reportProgress()()
	for _, c := range segments {
		for _, g := range c.All() {
			b.add(pointers.Key{GUID: g, App: c.App}, nil)
		}
	}
}
