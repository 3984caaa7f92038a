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

// A node is closed and restarted on a new host with the same key, while the old host keeps running
// and stays connected to the neighbors. The neighbors must use the new address, so that the first
// join attempt succeeds.
func TestRejoinWhileOldHostStillRuns(t *testing.T) {
	t.Parallel()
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
			time.Sleep(nodetest.SettleTime)
			nodes[1].Close()
			began := time.Now()
			start(network.Again(1, tapestry.HostOptions(tapestry.DefaultMaxLinks)))
			if took := time.Since(began); took >= 3*time.Second { // the timeout of one join attempt
				t.Errorf("seed %d: ready after %v", seed+1, took)
			}
		})
	}
}
