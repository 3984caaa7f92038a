package p2p

import (
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// networkOf returns the network whose connections may be replaced when they stall, or nil.
func networkOf(h nodehost.Host) network.Network {
	if full := h.Consent(); full != nil {
		return full.Network()
	}
	return nil
}

// stallOverlay implements stall.Overlay.
type stallOverlay struct{ *natOverlay }

func (n stallOverlay) LinkProtocol() protocol.ID { return n.conns.linkProtocol }

func (n stallOverlay) Knows(p peer.ID) bool {
	_, known := n.book.Peer(records.IDOf(p))
	return known && n.cfg.allows(p)
}

func (n stallOverlay) PeerAt(ctx context.Context, want peer.ID, a multiaddr.Multiaddr, priority env.Priority) (p peer.ID, took time.Duration, err error) {
	err = n.conns.dials.do(ctx, idspace.Hash(a.Bytes()), priority, func(ctx context.Context) (network.Conn, error) {
		began := time.Now()
		p, err = n.host.Probe(ctx, want, a)
		took = time.Since(began)
		return nil, err
	})
	return p, took, err
}

// Redial also has the state machine probe p, which it may have declared dead during the stall.
func (n stallOverlay) Redial(ctx context.Context, p peer.ID) {
	id := records.IDOf(p)
	n.conns.clearDialBackoff(p)
	if n.conns.dialPeer(ctx, p, env.Required) == nil && !n.IsClient(p) {
		n.mailbox.Put(probeTask{id})
	}
}
