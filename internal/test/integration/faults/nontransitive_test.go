package faults_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p"
	"github.com/libp2p/go-libp2p/core/control"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// Hosts 1 and 2 cannot reach each other, but both reach host 0, as when two networks share a
// server. For any node IDs, all three must join in time and deliver messages to each other. The
// broken path either drops packets or refuses connections.
func TestNonTransitiveThreeHosts(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		refuse := seed%2 == 0
		t.Run(fmt.Sprintf("%d refuse=%v", seed/2, refuse), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := p2ptest.NewNet(t, p2ptest.Config{Seed: seed/2 + 1})
				gaters := [3]*peerGater{{}, {}, {}}
				var hosts []host.Host
				for _, g := range gaters {
					hosts = append(hosts, net.Host(libp2p.ConnectionGater(g)))
				}
				if refuse {
					gaters[1].blocked.Store(hosts[2].ID())
					gaters[2].blocked.Store(hosts[1].ID())
				} else {
					net.Cut(1, 2)
					net.Cut(2, 1)
				}
				nodes := nodetest.Greeters(t, hosts)
				for i, n := range nodes {
					for k, from := range nodes {
						if _, err := from.RouteToNode(t.Context(), n.ID(), "greeter", nil, tapestry.Exactly); err != nil {
							t.Errorf("from host %d to %d: %v", k, i, err)
						}
					}
				}
				nodetest.CheckAllReachable(t, nodes)
			})
		})
	}
}

// Objects are reachable when most hosts cannot connect to each other, but all can connect to the
// first.
func TestNonTransitiveNetworksSharingOneHost(t *testing.T) {
	t.Parallel()
	for _, x := range []struct {
		name  string
		apart func(i, k int) bool
	}{
		{"two groups", func(i, k int) bool { return (i <= 3) != (k <= 3) }},
		{"all alone", func(i, k int) bool { return i != k }},
	} {
		t.Run(x.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
				hosts := net.Hosts(6)
				for i := 1; i < len(hosts); i++ {
					for k := 1; k < len(hosts); k++ {
						if x.apart(i, k) {
							net.Cut(i, k)
						}
					}
				}
				nodetest.CheckAllReachable(t, nodetest.Greeters(t, hosts))
			})
		})
	}
}

// peerGater is a connection gater that blocks one peer.
type peerGater struct{ blocked atomic.Value }

func (g *peerGater) InterceptPeerDial(p peer.ID) bool                  { return g.blocked.Load() != p }
func (*peerGater) InterceptAddrDial(peer.ID, multiaddr.Multiaddr) bool { return true }
func (*peerGater) InterceptAccept(network.ConnMultiaddrs) bool         { return true }
func (g *peerGater) InterceptSecured(_ network.Direction, p peer.ID, _ network.ConnMultiaddrs) bool {
	return g.blocked.Load() != p
}
func (*peerGater) InterceptUpgraded(network.Conn) (bool, control.DisconnectReason) { return true, 0 }
