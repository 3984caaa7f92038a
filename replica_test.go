package tapestry_test

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestReplicaHasCurrentAddressesOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBusyObject(t)
		server := b.addServer("near")
		locateAndModify := func() {
			t.Helper()
			for r, err := range b.sender.LocateObject(t.Context(), b.guid, "app") {
				if want := b.Host(server).Addrs()[0]; err != nil || !r.Peer.Addrs[0].Equal(want) {
					t.Fatalf("addresses %v, %v; want %v", r.Peer.Addrs, err, want)
				}
				clear(r.Peer.Addrs[0])
				clear(r.Peer.Addrs)
			}
		}
		locateAndModify()
		locateAndModify()
		server = b.Restart(server)
		time.Sleep(time.Minute)
		locateAndModify()
	})
}
