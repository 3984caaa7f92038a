package join_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// A node is closed and started on another host with the same key, while the former host goes on.
// Its neighbors are still connected to that one. They find the node where it is, so that the first
// attempt to join is enough.
func TestANodeJoinsWhileItsFormerHostGoesOn(t *testing.T) {
	for seed := range 12 {
		synctest.Test(t, func(t *testing.T) {
			network := p2ptest.NewNet(t, p2ptest.Config{Seed: uint64(seed + 1)})
			var nodes []*tapestry.Node
			var seeds []peer.AddrInfo
			start := func(h host.Host) {
				t.Helper()
				n, err := tapestry.New(h)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { n.Close() })
				if err := nodetest.JoinAndWait(t.Context(), n, seeds...); err != nil {
					t.Fatal(err)
				}
				nodes = append(nodes, n)
			}
			for i := range 5 {
				h := network.Host(tapestry.HostOptions(tapestry.DefaultMaxLinks))
				start(h)
				if i == 0 {
					seeds = []peer.AddrInfo{*host.InfoFromHost(h)}
				}
			}
			time.Sleep(nodetest.SettleTime) // bubble: that of the test
			nodes[1].Close()
			began := time.Now()
			start(network.Again(1, tapestry.HostOptions(tapestry.DefaultMaxLinks)))
			if took := time.Since(began); took >= 3*time.Second { // the time of one attempt
				t.Errorf("keys %d: it was ready after %v", seed+1, took)
			}
		})
	}
}
