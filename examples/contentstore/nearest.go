package main

import (
	"context"

	"github.com/ipfs/go-cid"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/tapestry-dolr/tapestry"
)

// nearest is a content router that returns only the nearest host with a block, so that bitswap
// requests the block from that host alone. If the host fails, bitswap repeats the lookup; the
// failed host then does not respond to the RTT probe, so the next nearest is returned. Node.Routing
// is not used here, because it returns providers as it finds them, without measuring their RTT.
type nearest struct{ node *tapestry.Node }

var _ routing.ContentDiscovery = nearest{}

// FindProvidersAsync returns at most one host, regardless of the requested count.
func (n nearest) FindProvidersAsync(ctx context.Context, c cid.Cid, _ int) <-chan peer.AddrInfo {
	found := make(chan peer.AddrInfo, 1)
	go func() {
		defer close(found)
		for r, err := range n.node.LocateObject(ctx, tapestry.GUIDFromMultihash(c.Hash()), tapestry.ProvidersApp, tapestry.Limit(1)) {
			if err == nil { // on an error, including "not found", the channel stays empty
				found <- r.Peer
			}
			return
		}
	}()
	return found
}
