package addrs

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/multiformats/go-multiaddr"
)

func parseAll(texts ...string) (all []multiaddr.Multiaddr) {
	for _, text := range texts {
		all = append(all, multiaddr.StringCast(text))
	}
	return all
}

func TestRankOrder(t *testing.T) {
	ip := netip.MustParseAddr
	local := Interfaces{ip("10.8.0.2"): Ordinary, ip("192.168.1.2"): DefaultRoute, ip("10.1.0.2"): Ordinary, ip("172.17.0.1"): Bridge}
	want := parseAll(
		"/ip4/8.8.8.8/tcp/1", "/ip4/10.8.0.2/tcp/1", "/ip4/192.168.1.2/tcp/1", "/ip4/10.1.0.2/tcp/1", "/ip4/172.17.0.1/tcp/1",
		"/ip6/fe80::1/tcp/1", "/ip4/127.0.0.1/tcp/1",
		"/ip4/1.2.3.4/tcp/1/p2p/12D3KooWD3eckifWpRn9wQpMG9R9hX3sD158z7EqHWmweQAJU5SA/p2p-circuit",
	)
	given := slices.Concat(want, want[:2])
	slices.Reverse(given)
	got := Rank(given, local, map[netip.Addr]bool{ip("10.8.0.2"): true, ip("172.17.0.1"): true})
	if !slices.EqualFunc(got, want, multiaddr.Multiaddr.Equal) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

// However the list is truncated, it must have both transports of the LAN address before those of
// any bridge.
func TestRankWithManyBridges(t *testing.T) {
	local := Interfaces{netip.MustParseAddr("192.168.5.2"): Ordinary}
	all := both("/ip4/192.168.5.2", 4160)
	for i := range 60 {
		bridge := fmt.Sprintf("10.0.%d.1", i)
		local[netip.MustParseAddr(bridge)], all = Bridge, append(all, both("/ip4/"+bridge, 4160)...)
	}
	for i, a := range Rank(all, local, nil) {
		if lan := Short(a) == "192.168.5.2:4160"; lan != (i < 2) || (a[1].Code() == multiaddr.P_TCP) != (i%2 == 0) {
			t.Errorf("address %d is %v", i, a)
		}
	}
}
