package join_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// After a network outage of four hours, a node regains all its neighbors within two minutes.
func TestRejoinAfterLongOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const size = 5
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 3, QUIC: true})
		hosts := net.Hosts(size, tapestry.HostOptions(tapestry.DefaultMaxLinks))
		seed := tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[1])})
		for _, h := range hosts[1:] {
			nodetest.Start(t, h, seed)
		}
		first := nodetest.Start(t, hosts[0], seed)
		for i := 1; i < size; i++ {
			net.Cut(0, i)
			net.Cut(i, 0)
		}
		time.Sleep(4 * time.Hour)
		for i := 1; i < size; i++ {
			net.Heal(0, i)
			net.Heal(i, 0)
		}
		time.Sleep(2 * time.Minute)
		if got := len(first.Status().Neighbors); got != size-1 {
			t.Errorf("%d neighbors, want %d", got, size-1)
		}
	})
}
