package main

import (
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"
	"github.com/multiformats/go-multihash"
	"github.com/tapestry-dolr/tapestry"
)

// overlay is tapestry with its default settings, except for limits that admit all keys.
type overlay struct{ nodes []*tapestry.Node }

func (o *overlay) start(ctx context.Context, hosts []host.Host, keys int) (routers []routing.ContentDiscovery, err error) {
	limits := tapestry.Limits{Pointers: 20 * keys, PointersPerNode: 10 * keys, PointerBytes: 1 << 30, Published: 2 * keys}
	var seeds []peer.AddrInfo
	for _, h := range hosts {
		n, err := tapestry.New(h, tapestry.WithNetwork("bench"), tapestry.WithLimits(limits))
		if err != nil {
			return nil, err
		}
		o.nodes, routers = append(o.nodes, n), append(routers, n.Routing())
		if err := n.Join(ctx, seeds...); err != nil {
			return nil, err
		}
		seeds = []peer.AddrInfo{*host.InfoFromHost(hosts[0])}
	}
	return routers, nil
}

func (o *overlay) provide(ctx context.Context, keys []multihash.Multihash) error {
	return o.nodes[0].Routing().ProvideMany(ctx, keys)
}

// awaitReplicas waits until the nodes have stopped storing new pointers, because only the roots
// acknowledge them.
func (o *overlay) awaitReplicas(ctx context.Context) error {
	for before := -1; ctx.Err() == nil; time.Sleep(time.Second) {
		stored := 0
		for _, n := range o.nodes {
			stored += n.Status().Pointers
		}
		if stored == before {
			return nil
		}
		before = stored
	}
	return ctx.Err()
}

func (o *overlay) close() {
	for _, n := range o.nodes {
		n.Close()
	}
}
