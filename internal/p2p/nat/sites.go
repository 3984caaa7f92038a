package nat

import (
	"net/netip"
	"slices"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// networkOf returns the prefix that the hosts of one site are likely to share.
func networkOf(ip netip.Addr) netip.Prefix {
	if ip.Is4() {
		return netip.PrefixFrom(ip, 24).Masked()
	}
	return netip.PrefixFrom(ip, 64).Masked()
}

// ObservedNetwork returns the IP network in which this client's routers see it, or the zero Prefix.
// It prefers IPv4.
func (t *Traversal) ObservedNetwork() netip.Prefix {
	var ips []netip.Addr
	for _, p := range t.reservations.routers() {
		if seen, ok := t.own.observationOf(p); ok {
			ips = append(ips, addrs.IP(seen.addr))
		}
	}
	if len(ips) == 0 {
		return netip.Prefix{}
	}
	return networkOf(slices.MinFunc(ips, netip.Addr.Compare))
}

// IsRemote reports whether this host is connected to p at a public address outside its networks.
func (t *Traversal) IsRemote(p peer.ID) bool {
	for _, own := range t.hostAddrs() {
		local := networkOf(addrs.IP(own))
		if slices.ContainsFunc(t.host.ConnsToPeer(p), func(c network.Conn) bool { return local.Contains(addrs.IP(c.RemoteMultiaddr())) }) {
			return false
		}
	}
	return t.reachability.atPublicAddr(p)
}
