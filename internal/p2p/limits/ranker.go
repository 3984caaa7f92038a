package limits

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/hostconfig"
)

const (
	// localDialDelay is the delay between dials to a peer's addresses on a private network. libp2p's
	// default is 30 ms, but a handshake takes longer on a busy computer, and a second handshake slows
	// down both.
	localDialDelay = 600 * time.Millisecond
	// roundSize is the number of a peer's IP addresses that are dialed together. libp2p has eight
	// slots for the dials to one peer, and a silent dial keeps its slot until the timeout. So QUIC and
	// TCP must both get one before further addresses do.
	roundSize = 3
	// roundDelay is the time between two such rounds. By then the first has begun all its dials.
	roundDelay = 3 * localDialDelay
)

// RankerOf returns the function with which h orders the addresses of a dial, unless the user has
// chosen another.
func RankerOf(h host.Host) network.DialRanker {
	if hostconfig.Of(h) != nil {
		return rankDials
	}
	return swarm.DefaultDialRanker
}

func rankDials(all []multiaddr.Multiaddr) []network.AddrDelay {
	return rankInRounds(all, addrs.Subnets)
}

// rankInRounds dials the most plausible IP addresses first. subnets returns this host's own.
func rankInRounds(all []multiaddr.Multiaddr, subnets func() []netip.Prefix) (ranked []network.AddrDelay) {
	var ips []netip.Addr
	for _, a := range all {
		if ip := addrs.IP(a); ip.IsValid() && !addrs.IsRelayed(a) && !slices.Contains(ips, ip) {
			ips = append(ips, ip)
		}
	}
	if len(ips) > roundSize {
		sortByPlausibility(ips, subnets())
	}
	rounds := make([][]multiaddr.Multiaddr, len(ips)/roundSize+1)
	for _, a := range all {
		round := 0
		if !addrs.IsRelayed(a) {
			round = max(slices.Index(ips, addrs.IP(a)), 0) / roundSize
		}
		rounds[round] = append(rounds[round], a)
	}
	for round, some := range rounds {
		for _, a := range swarm.DefaultDialRanker(some) {
			if manet.IsPrivateAddr(a.Addr) {
				a.Delay *= localDialDelay / swarm.PrivateTCPDelay
			}
			a.Delay += time.Duration(round) * roundDelay
			ranked = append(ranked, a)
		}
	}
	return ranked
}

// A plausibility orders the kinds of addresses by how likely they lead to their peer.
type plausibility uint8

const (
	onLink plausibility = iota // in one of this host's subnets
	public
	private
	gateway // private, and the first of its subnet: usually the host's side of a container network
	loopback
)

func plausibilityOf(ip netip.Addr, subnets []netip.Prefix) plausibility {
	bytes := ip.AsSlice()
	switch {
	case ip.IsLoopback():
		return loopback
	case slices.ContainsFunc(subnets, func(p netip.Prefix) bool { return p.Contains(ip) }):
		return onLink
	case ip.IsGlobalUnicast() && !ip.IsPrivate():
		return public
	case bytes[len(bytes)-1] == 1 || !ip.IsGlobalUnicast():
		return gateway
	}
	return private
}

// sortByPlausibility lets the kinds and IP versions take turns, so that no dead one fills a round.
// Gateways and loopback come last.
func sortByPlausibility(ips []netip.Addr, subnets []netip.Prefix) {
	type class struct {
		plausibility
		is4 bool
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	order, turns := map[netip.Addr]int{}, map[class]int{}
	for _, ip := range ips {
		c := class{plausibilityOf(ip, subnets), ip.Is4()}
		order[ip] = turns[c]*int(gateway) + int(c.plausibility)
		if c.plausibility >= gateway {
			order[ip] = len(ips)*int(gateway) + int(c.plausibility)
		}
		turns[c]++
	}
	slices.SortStableFunc(ips, func(a, b netip.Addr) int { return cmp.Compare(order[a], order[b]) })
}
