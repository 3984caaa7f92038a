package nodehost

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/peerstore"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func TestOnlyExpiredAddrsAreCleared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(3)
		store, valid, expired := hosts[0].Peerstore(), hosts[1], hosts[2]
		store.AddAddrs(valid.ID(), valid.Addrs(), time.Hour)
		// This is what a connection and its end do to the addresses of a peer.
		store.AddAddrs(expired.ID(), expired.Addrs(), peerstore.ConnectedAddrTTL)
		store.UpdateAddrs(expired.ID(), peerstore.ConnectedAddrTTL, time.Second)
		time.Sleep(2 * time.Second)
		newOwned(hosts[0], "test").FreeExpiredAddrs()
		if len(store.Addrs(valid.ID())) == 0 {
			t.Error("the valid addresses of an unconnected peer are gone")
		}
		if slices.Contains(store.PeersWithAddrs(), expired.ID()) {
			t.Error("the expired addresses of a former peer are still stored")
		}
	})
}
