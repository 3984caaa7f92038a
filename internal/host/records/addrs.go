package records

import (
	"slices"
	"strings"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// bestAddrs returns up to limit addresses, the most widely reachable first. Within a rank it
// alternates between transports and IP versions, so that truncating the list of a host with many
// interfaces does not drop a whole transport.
func bestAddrs(addrs []multiaddr.Multiaddr, limit int) []multiaddr.Multiaddr {
	type rankedAddr struct {
		addr       multiaddr.Multiaddr
		rank, turn int
	}
	type kind struct {
		rank      int
		protocols string
	}
	sorted := slices.SortedFunc(slices.Values(addrs), multiaddr.Multiaddr.Compare)
	ranked, turns := make([]rankedAddr, 0, len(addrs)), map[kind]int{}
	for _, a := range sorted {
		of := kind{rankOf(a), protocolsOf(a)}
		ranked = append(ranked, rankedAddr{a, of.rank, turns[of]})
		turns[of]++
	}
	slices.SortStableFunc(ranked, func(a, b rankedAddr) int {
		if a.rank != b.rank {
			return a.rank - b.rank
		}
		return a.turn - b.turn
	})
	first := make([]multiaddr.Multiaddr, 0, min(len(ranked), limit))
	for _, p := range ranked[:min(len(ranked), limit)] {
		first = append(first, p.addr)
	}
	return first
}

// rankOf ranks an address by reachability: public (0), private, link-local, loopback, relayed (4).
// Relayed addresses come last because links need direct connections.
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
