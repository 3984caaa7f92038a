package nat

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func TestReservationIsRetriedSoonAfterFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		r := &relayedPair{t: t, router: net.Host(libp2p.EnableRelay(), HostOptions)}
		client := r.start(net.Host(libp2p.EnableRelay(), HostOptions))
		if got := client.Relays(); len(got) != 0 {
			t.Fatalf("relays before the router has started: %v", got)
		}
		r.start(r.router)
		time.Sleep(10 * time.Second)
		if got := client.Relays(); len(got) != 1 {
			t.Errorf("relays = %v, want the router", got)
		}
	})
}
