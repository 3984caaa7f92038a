package churntest

import (
	"context"
	"testing"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/routing"

	"github.com/tapestry-dolr/tapestry"
)

// A System is a content router under test.
type System struct {
	Options func() []libp2p.Option // for each host
	Start   func(t *testing.T, h host.Host, seeds []peer.AddrInfo) Router
}

// A Router is a System on one host.
type Router struct {
	routing.ContentRouting
	Join  func(context.Context) error
	Close func() error
}

// Tapestry is an open overlay with the default settings.
var Tapestry = System{
	Options: func() []libp2p.Option { return []libp2p.Option{tapestry.HostOptions(tapestry.DefaultMaxLinks)} },
	Start: func(t *testing.T, h host.Host, seeds []peer.AddrInfo) Router {
		n, err := tapestry.New(h, tapestry.WithNetwork("bench"), tapestry.WithSeeds(tapestry.SeedList(seeds)))
		if err != nil {
			t.Fatal(err)
		}
		return Router{ContentRouting: n.Routing(), Close: n.Close, Join: func(ctx context.Context) error {
			if err := n.Routing().Bootstrap(ctx); err != nil || len(seeds) == 0 {
				return err
			}
			return n.WaitReady(ctx)
		}}
	},
}
