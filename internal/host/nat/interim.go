package nat

import (
	"context"
	"net/netip"
	"slices"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// BeginInterim makes a client in Auto mode an interim member of a new overlay.
func (s *Switch) BeginInterim() {
	s.tryChange(func() {
		if s.node.IsClient() && s.leave() {
			s.foundInterim()
		}
	})
}

// EndInterim makes an interim member a client of one of routers. If none accepts it, the node is an
// interim member of a new overlay.
func (s *Switch) EndInterim(routers []idspace.ID) {
	s.tryChange(func() {
		if !s.node.IsInterim() || !s.leave() {
			return
		}
		s.node.Restart(true)
		ctx, cancel := context.WithTimeout(s.ctx, stepTimeout/3) // The local peers are waiting.
		defer cancel()
		if s.rejoin(ctx, routers) {
			return
		}
		s.leave() // The join may have succeeded just too late.
		s.foundInterim()
	})
}

func (s *Switch) foundInterim() {
	s.node.RestartInterim()
	s.rejoin(s.ctx, nil) // fails only if the switch has stopped
}

// tryChange calls change, unless the mode is fixed or a join is in progress.
func (s *Switch) tryChange(change func()) {
	s.changing.Lock()
	defer s.changing.Unlock()
	if s.mode != Auto || s.ctx.Err() != nil || !s.joins.TryLock() {
		return
	}
	defer s.joins.Unlock()
	defer s.endChange()
	change()
}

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
		if slices.ContainsFunc(t.host.Network().ConnsToPeer(p), func(c network.Conn) bool { return local.Contains(addrs.IP(c.RemoteMultiaddr())) }) {
			return false
		}
	}
	return t.reachability.atPublicAddr(p)
}
