package endpoint

import (
	"context"

	"github.com/libp2p/go-libp2p/core/peer"
)

// JoinSessionOf tries to add a path to the session that owner has with server.
func (e *Endpoint) JoinSessionOf(ctx context.Context, owner *Endpoint, server peer.ID) error {
	o, _ := owner.outboundTo(peer.AddrInfo{ID: server})
	s, err := handshake(ctx, e.node.P2P.StreamDialer.OpenSession, o.addrs(), o.id, purposeJoin)
	if err == nil {
		s.Reset()
	}
	return err
}
