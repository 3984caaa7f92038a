package nat

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/relay"
	"github.com/multiformats/go-multiaddr"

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

// refusingACL is the ACL of a program that relays for no peer.
type refusingACL struct{}

func (refusingACL) AllowReserve(peer.ID, multiaddr.Multiaddr) bool          { return false }
func (refusingACL) AllowConnect(peer.ID, multiaddr.Multiaddr, peer.ID) bool { return false }

// libp2p starts a program's relay service only once AutoNAT has confirmed the host.
func TestRelayKeepsTheProgramsACL(t *testing.T) {
	for want, opts := range [][]relay.Option{{relay.WithACL(refusingACL{})}, nil} {
		synctest.Test(t, func(t *testing.T) {
			net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
			r := &relayedPair{t: t, router: net.Host(libp2p.EnableRelay(), HostOptions, libp2p.EnableRelayService(opts...))}
			r.start(r.router)
			client := r.start(net.Host(libp2p.EnableRelay(), HostOptions))
			time.Sleep(10 * time.Second)
			if got := client.Relays(); len(got) != want {
				t.Errorf("relays = %v, want %d", got, want)
			}
		})
	}
}
