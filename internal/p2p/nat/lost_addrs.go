package nat

import (
	"maps"
	"net"
	"net/netip"
	"slices"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/multiformats/go-multiaddr"
	"github.com/quic-go/quic-go"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// An addrTracker finds the connections whose local address the host has lost. Neither end gets an
// error from such a connection, so each would declare the other dead.
type addrTracker struct {
	source    func(to netip.Addr) netip.Addr // see addrs.Source
	canRedial func(network.Conn) bool
	replace   func(c network.Conn, mayMigrate bool)

	assigned map[netip.Addr]bool // the interfaces' addresses at the last update
	conns    map[network.Conn]*localEnd
}

// A localEnd is this host's end of a connection.
type localEnd struct {
	ip netip.Addr // when the connection was first seen; zero after its loss
	// mayMigrate means that the kernel selects the source address of each packet, as it does for
	// outbound QUIC. quic-go at the peer follows only the first few changes.
	mayMigrate bool
	lost       bool // the connection has yet to be passed to replace
}

func (t *Traversal) newAddrTracker() *addrTracker {
	return &addrTracker{
		source: addrs.Source, canRedial: t.canRedial, conns: map[network.Conn]*localEnd{},
		replace: func(c network.Conn, mayMigrate bool) { t.jobs.Go(func() { t.overlay.Reconnect(c, mayMigrate) }) },
	}
}

// update takes the current addresses and connections. A connection that cannot be replaced yet
// stays open, because it works again if its address returns.
func (a *addrTracker) update(assigned map[netip.Addr]bool, conns []network.Conn) {
	for _, c := range conns {
		if a.conns[c] == nil {
			a.conns[c] = a.localEndOf(c)
		}
	}
	removed := a.assigned
	maps.DeleteFunc(removed, func(ip netip.Addr, _ bool) bool { return assigned[ip] })
	a.assigned = assigned
	for c, end := range a.conns {
		if end.mayMigrate {
			end.lost = (end.lost || len(removed) > 0) && a.hasMoved(c, end)
		} else {
			end.lost = (end.lost || removed[end.ip]) && !assigned[end.ip]
		}
		if end.lost && a.canRedial(c) {
			end.lost, end.ip = false, netip.Addr{}
			a.replace(c, end.mayMigrate)
		}
		if c.IsClosed() { // Checked last, because the loss may have closed it without notice to the peer.
			delete(a.conns, c)
		}
	}
}

// hasLost reports whether a connection is waiting to be replaced.
func (a *addrTracker) hasLost() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(a.conns)), func(end *localEnd) bool { return end.lost })
}

// hasMoved reports whether c has used several addresses. Its peer may be sending to any of them.
func (a *addrTracker) hasMoved(c network.Conn, end *localEnd) bool {
	return !end.ip.IsValid() || a.source(addrs.IP(c.RemoteMultiaddr())) != end.ip
}

func (a *addrTracker) localEndOf(c network.Conn) *localEnd {
	ip := addrs.IP(c.LocalMultiaddr())
	var q *quic.Conn
	if c.As(&q) { // libp2p reports the listener's address.
		if local, ok := q.LocalAddr().(*net.UDPAddr); ok {
			ip = local.AddrPort().Addr().Unmap()
		}
	}
	if ip.IsUnspecified() {
		return &localEnd{ip: a.source(addrs.IP(c.RemoteMultiaddr())), mayMigrate: true}
	}
	return &localEnd{ip: ip}
}

// canRedial reports whether the peer of c is a node to which this host has a route.
func (t *Traversal) canRedial(c network.Conn) bool {
	p, local := c.RemotePeer(), t.own.interfaces()
	isRouted := func(a multiaddr.Multiaddr) bool {
		from := addrs.Source(addrs.IP(a))
		return from.IsGlobalUnicast() && local[from] != addrs.Bridge
	}
	return t.overlay.IsMember(p) && (isRouted(addrs.Remote(c)) || slices.ContainsFunc(t.overlay.AddrsOf(p), isRouted))
}

// unicastIPs returns the given interface addresses without the loopback and link-local ones.
func unicastIPs(assigned []net.Addr) map[netip.Addr]bool {
	all := map[netip.Addr]bool{}
	for _, a := range assigned {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil && prefix.Addr().IsGlobalUnicast() {
			all[prefix.Addr()] = true
		}
	}
	return all
}
