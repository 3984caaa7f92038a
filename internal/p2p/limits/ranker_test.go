package limits

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"
)

// However many silent addresses a peer has, TCP on the plausible one gets one of libp2p's slots.
func TestPlausibleTCPAddressGetsASlot(t *testing.T) {
	subnets := func() []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix("192.168.200.0/24")} }
	for name, c := range map[string]struct{ silent, working string }{
		"on link, beside container networks": {"/ip4/192.168.%d.1", "/ip4/192.168.200.3"},
		"on link, beside other networks":     {"/ip4/192.168.%d.7", "/ip4/192.168.200.3"},
		"routed, beside container networks":  {"/ip4/172.17.%d.1", "/ip4/192.168.201.3"},
		"IPv4, beside temporary IPv6":        {"/ip6/2a00:5::%d", "/ip4/11.0.0.2"},
	} {
		for _, silent := range []int{0, 1, roundSize - 1, roundSize, 11} {
			var all []multiaddr.Multiaddr
			for i := range silent + 1 {
				ip := c.working
				if i < silent {
					ip = fmt.Sprintf(c.silent, i+2)
				}
				all = append(all, multiaddr.StringCast(ip+"/udp/4160/quic-v1"), multiaddr.StringCast(ip+"/tcp/4160"))
			}
			want, count := all[len(all)-1], len(all)
			ranked := rankInRounds(all, subnets)
			slices.SortStableFunc(ranked, func(a, b network.AddrDelay) int { return cmp.Compare(a.Delay, b.Delay) })
			at := slices.IndexFunc(ranked, func(a network.AddrDelay) bool { return a.Addr.Equal(want) })
			if len(ranked) != count || at >= swarm.DefaultPerPeerRateLimit || ranked[at].Delay > roundDelay {
				t.Errorf("%s, %d silent: it is dial %d of %v", name, silent, at+1, ranked)
			}
		}
	}
}
