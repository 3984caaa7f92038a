package addrs

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

// A rank orders addresses from the most useful to the least.
type rank uint8

const (
	rankExternal rank = iota // on no interface: configured, mapped or observed from outside
	rankObserved             // peers have seen this host there
	rankDefaultRoute
	rankOrdinary
	rankBridge
	rankLinkLocal
	rankLoopback
	rankRelayed
)

func rankOf(a multiaddr.Multiaddr, local Interfaces, observed map[netip.Addr]bool) rank {
	switch ip := IP(a); {
	case IsRelayed(a):
		return rankRelayed
	case manet.IsIPLoopback(a):
		return rankLoopback
	case manet.IsIP6LinkLocal(a), ip.IsLinkLocalUnicast():
		return rankLinkLocal
	case local[ip] == 0:
		return rankExternal
	case local[ip] == Bridge: // Only the host's own containers see it there.
		return rankBridge
	case observed[ip]:
		return rankObserved
	case local[ip] == DefaultRoute:
		return rankDefaultRoute
	}
	return rankOrdinary
}

// Rank returns a host's own addresses without duplicates, the most useful first: those at which
// peers have observed the host, then the default route's, and container bridges and loopback last.
// Within a rank it alternates between transports and IP versions, so that truncating the list of a
// host with many interfaces does not drop a whole transport.
func Rank(all []multiaddr.Multiaddr, local Interfaces, observed map[netip.Addr]bool) []multiaddr.Multiaddr {
	type class struct {
		rank      rank
		scope     int // 0 for public addresses
		protocols string
	}
	type entry struct {
		addr multiaddr.Multiaddr
		class
		turn int
	}
	sorted := slices.CompactFunc(slices.SortedFunc(slices.Values(all), multiaddr.Multiaddr.Compare), multiaddr.Multiaddr.Equal)
	entries, turns := make([]entry, len(sorted)), map[class]int{}
	for i, a := range sorted {
		c := class{rank: rankOf(a, local, observed), protocols: protocolsOf(a)}
		if c.rank != rankExternal && !manet.IsPublicAddr(a) {
			c.scope = 1
		}
		entries[i] = entry{a, c, turns[c]}
		turns[c]++
	}
	slices.SortStableFunc(entries, func(a, b entry) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(a.scope, b.scope), cmp.Compare(a.turn, b.turn))
	})
	for i, e := range entries {
		sorted[i] = e.addr
	}
	return sorted
}

// protocolsOf returns the protocols of an address, such as ip4/udp/quic-v1.
func protocolsOf(a multiaddr.Multiaddr) string {
	var names []string
	for _, p := range a.Protocols() {
		names = append(names, p.Name)
	}
	return strings.Join(names, "/")
}

// keptPerKind is how many addresses of each kind Truncate tries to keep: one for each of libp2p's
// default transports.
const keptPerKind = 4

// Truncate returns up to limit of the ranked addresses, in their order. Different peers can dial
// different kinds, so it first keeps a few of each: relayed, public and private, and by IP version.
func Truncate(ranked []multiaddr.Multiaddr, limit int) []multiaddr.Multiaddr {
	if len(ranked) <= limit {
		return ranked
	}
	type kind struct{ relayed, public, ip6 bool }
	counts, turns, order := map[kind]int{}, make([]int, len(ranked)), make([]int, len(ranked))
	for i, a := range ranked {
		order[i], turns[i] = i, keptPerKind
		if ip := IP(a); IsRelayed(a) || !(ip.IsLoopback() || ip.IsLinkLocalUnicast()) {
			k := kind{IsRelayed(a), manet.IsPublicAddr(a), ip.Is6()}
			turns[i] = min(counts[k], keptPerKind)
			counts[k]++
		}
	}
	slices.SortStableFunc(order, func(i, j int) int { return cmp.Compare(turns[i], turns[j]) })
	kept := make([]multiaddr.Multiaddr, 0, limit)
	for _, i := range slices.Sorted(slices.Values(order[:limit])) {
		kept = append(kept, ranked[i])
	}
	return kept
}
