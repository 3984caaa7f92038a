package token

import (
	"slices"

	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// A token names up to maxOwnSeeds addresses of the inviting node, and other members up to a total
// of maxTokenSeeds.
const (
	maxOwnSeeds   = 3
	maxTokenSeeds = 5
)

// SelectSeeds returns the addresses at which other hosts can probably reach the overlay, the best
// first: some of own, which must be in that order too, and those of members connected to h.
func SelectSeeds(h host.Host, own []multiaddr.Multiaddr, isMember func(peer.ID) bool) []string {
	var others []multiaddr.Multiaddr
	for _, c := range h.Network().Conns() {
		if !isMember(c.RemotePeer()) {
			continue
		}
		if c.Stat().Direction == network.DirOutbound {
			others = append(others, c.RemoteMultiaddr())
		}
		for _, a := range h.Peerstore().Addrs(c.RemotePeer()) { // The new host may have the other IP version.
			if a.Equal(c.RemoteMultiaddr()) || manet.IsPublicAddr(a) {
				others = append(others, a)
			}
		}
	}
	local := addrs.Local()
	onlyHere := func(a multiaddr.Multiaddr) bool {
		return manet.IsIPLoopback(a) || addrs.IP(a).IsLinkLocalUnicast() || local[addrs.IP(a)] == addrs.Bridge
	}
	if slices.ContainsFunc(slices.Concat(own, others), func(a multiaddr.Multiaddr) bool { return !onlyHere(a) }) {
		own, others = slices.DeleteFunc(own, onlyHere), slices.DeleteFunc(others, onlyHere)
	}
	seeds := addrs.ShortForms(own)
	seeds = seeds[:min(len(seeds), maxOwnSeeds)]
	if len(seeds) == 0 && len(own) > 0 { // The node listens on other transports only.
		seeds = []string{own[0].String()}
	}
	seeds = append(seeds, addrs.ShortForms(addrs.Rank(others, nil, nil))...)
	return seeds[:min(len(seeds), maxTokenSeeds)]
}
