package records

import (
	"slices"
	"strings"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// bestAddrs returns up to limit addresses of a host, first those that most others can dial.
// Among addresses of one rank it takes each transport and IP version in turn. So a host with
// many interfaces does not lose all its addresses of one kind.
func bestAddrs(addrs []multiaddr.Multiaddr, limit int) []multiaddr.Multiaddr {
	type place struct {
		addr       multiaddr.Multiaddr
		rank, turn int
	}
	type kind struct {
		rank      int
		protocols string
	}
	sorted := slices.SortedFunc(slices.Values(addrs), multiaddr.Multiaddr.Compare)
	places, turns := make([]place, 0, len(addrs)), map[kind]int{}
	for _, a := range sorted {
		of := kind{rankOf(a), protocolsOf(a)}
		places = append(places, place{a, of.rank, turns[of]})
		turns[of]++
	}
	slices.SortStableFunc(places, func(a, b place) int {
		if a.rank != b.rank {
			return a.rank - b.rank
		}
		return a.turn - b.turn
	})
	first := make([]multiaddr.Multiaddr, 0, min(len(places), limit))
	for _, p := range places[:min(len(places), limit)] {
		first = append(first, p.addr)
	}
	return first
}

// rankOf returns 0 for addresses that everybody can dial. Then come private networks, link-local
// addresses, and loopback. Addresses of relays come last, because links need direct connections.
func rankOf(a multiaddr.Multiaddr) int {
	_, err := a.ValueForProtocol(multiaddr.P_CIRCUIT)
	switch {
	case err == nil:
		return 4
	case manet.IsIPLoopback(a):
		return 3
	case manet.IsIP6LinkLocal(a):
		return 2
	case !manet.IsPublicAddr(a):
		return 1
	}
	return 0
}

// protocolsOf returns the protocols of an address, such as ip4/udp/quic-v1.
func protocolsOf(a multiaddr.Multiaddr) string {
	var names []string
	for _, p := range a.Protocols() {
		names = append(names, p.Name)
	}
	return strings.Join(names, "/")
}
