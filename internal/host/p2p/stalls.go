package p2p

import (
	"context"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/host/records"
)

// stallOverlay adapts a Node to stall.Overlay.
type stallOverlay struct{ natOverlay }

func (n stallOverlay) LinkProtocol() protocol.ID { return n.linkProtocol }

func (n stallOverlay) Knows(p peer.ID) bool {
	_, known := n.book.Peer(records.IDOf(p))
	return known && n.cfg.allows(p)
}

func (n stallOverlay) PeerAt(ctx context.Context, a multiaddr.Multiaddr) (peer.ID, error) {
	return n.conns.peerAt(ctx, a)
}

// Redial also has the state machine probe p, which it may have declared dead during the stall.
func (n stallOverlay) Redial(ctx context.Context, p peer.ID) {
	id := records.IDOf(p)
	n.conns.clearDialBackoff(p)
	if n.conns.dialPeer(ctx, id, p) == nil && !n.IsClient(p) {
		bootstrapNode{n.Node}.Probe(id)
	}
}
