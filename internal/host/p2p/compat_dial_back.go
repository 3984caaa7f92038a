package p2p

import (
	"context"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry/internal/host/nat/dialback"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// Daemons up to release 0.4.0 request reachability probes on ordinary direct streams.

// ServeLegacyDialBacks serves the probes of older daemons. Only a daemon calls it, because their
// application ID is not reserved.
func (n *Node) ServeLegacyDialBacks() {
	if srv := n.host.DialBackServer(); srv != nil {
		n.Apps.Handle(dialback.LegacyApp, Handler{Stream: func(ctx context.Context, _ idspace.ID, s network.Stream) { srv.ServeLegacy(ctx, s) }})
	}
}
