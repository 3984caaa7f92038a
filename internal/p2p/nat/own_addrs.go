package nat

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	// maxObservations is the number of peers whose view of this host is remembered.
	maxObservations = 256
	// minExternalAge is how long an external address stays before another replaces it. A lying member
	// can therefore not keep this node busy signing records.
	minExternalAge = time.Minute
	// maxExternal is the number of external IP addresses that a host announces.
	maxExternal = 3
)

// ownAddrs holds what members have revealed about this host's addresses. libp2p announces an
// observed address only if four peers agree, which a small overlay does not have.
type ownAddrs struct {
	mu           sync.Mutex
	local        addrs.Interfaces
	removed      map[netip.Addr]bool // former interface addresses that libp2p still lists
	observations lru.Cache[peer.ID, observation]
	observed     map[netip.Addr]bool // the interface addresses at which members see this host
	external     []external
}

// An observation is the address at which a peer sees this host on one connection.
type observation struct {
	addr multiaddr.Multiaddr
	conn string // the connection's ID, which unlike the connection keeps no memory alive
}

// external holds addresses that no interface has, but at which a member has reached this
// host: through a forwarded port, or a cloud provider's one-to-one NAT.
type external struct {
	addrs []multiaddr.Multiaddr
	by    peer.ID // the first member that has reported them and is still connected
	since time.Time
}

func newOwnAddrs() *ownAddrs {
	observations := lru.MustNew[peer.ID, observation](maxObservations)
	return &ownAddrs{local: addrs.Local(), observations: observations, observed: map[netip.Addr]bool{}}
}

func (o *ownAddrs) remember(ev event.EvtPeerIdentificationCompleted) {
	if ev.Conn == nil || isRelayed(ev.Conn) || !addrs.IP(ev.ObservedAddr).IsValid() || addrs.Short(ev.ObservedAddr) == "" {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.observations.Add(ev.Peer, observation{ev.ObservedAddr, ev.Conn.ID()})
}

func (o *ownAddrs) observationOf(p peer.ID) (observation, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.observations.Get(p)
}

// useObservation learns from the address at which the member p sees this host.
func (t *Traversal) useObservation(p peer.ID) {
	seen, ok := t.own.observationOf(p)
	if !ok {
		return
	}
	t.reachability.observedBy(p)
	if t.own.markObserved(addrs.IP(seen.addr)) {
		t.overlay.AddrsChanged()
	}
	t.useDialedAddr(p)
}

// useDialedAddr announces the public address at which the member p has dialed this host, if it has.
// That is the only way to learn a port that is forwarded under another number.
func (t *Traversal) useDialedAddr(p peer.ID) {
	seen, _ := t.own.observationOf(p)
	dialedUs := slices.ContainsFunc(t.host.ConnsToPeer(p), func(c network.Conn) bool {
		return c.ID() == seen.conn && c.Stat().Direction == network.DirInbound && !t.paths.followsRelay(c)
	})
	if !dialedUs || !manet.IsPublicAddr(seen.addr) || !t.cfg.Detect || t.overlay.IsClient(t.host.ID()) || t.Reachability() == network.ReachabilityPrivate {
		return
	}
	if t.setExternal(p, t.listenAddrsAt(addrs.IP(seen.addr), seen.addr[1].Value())) {
		t.overlay.AddrsChanged()
	}
}

func (o *ownAddrs) markObserved(ip netip.Addr) (changed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.local[ip] == 0 || ip.IsLoopback() || o.observed[ip] {
		return false
	}
	o.observed[ip] = true
	return true
}

// listenAddrsAt returns the QUIC and TCP listen addresses of ip's version, with ip as their
// address. If port is not empty, it replaces their ports.
func (t *Traversal) listenAddrsAt(ip netip.Addr, port string) (all []multiaddr.Multiaddr) {
	for _, a := range t.host.ListenAddresses() {
		if own := addrs.IP(a); addrs.Short(a) == "" || own.Is4() != ip.Is4() || own.IsLoopback() {
			continue
		}
		at, err := multiaddr.NewMultiaddr(fmt.Sprintf("/%s/%s/%s/%s", a[0].Protocol().Name, ip, a[1].Protocol().Name, cmp.Or(port, a[1].Value())))
		if err == nil {
			all = append(all, at.Encapsulate(a[2:]))
		}
	}
	return multiaddr.Unique(all)
}

// isDedicated reports whether the host serves only this node, which then knows all its uses.
func (t *Traversal) isDedicated() bool { return t.host.MayClose(nodehost.Unused) }

// announceable returns those of the addresses that a program's host would not hide.
func (t *Traversal) announceable(all []multiaddr.Multiaddr) []multiaddr.Multiaddr {
	if t.isDedicated() {
		return all
	}
	return t.host.Announceable(all)
}

// setExternal announces addresses at which the member p claims to have reached this host, unless
// the host already announces a name or a public address of that IP version. They do not replace
// those from another member that is still connected, because p may lie.
func (t *Traversal) setExternal(p peer.ID, reached []multiaddr.Multiaddr) (changed bool) {
	if reached = t.announceable(reached); len(reached) == 0 {
		return false
	}
	version := reached[0][0].Code()
	if slices.ContainsFunc(t.hostAddrs(), func(a multiaddr.Multiaddr) bool {
		return addrs.IsName(a) || (a[0].Code() == version && manet.IsPublicAddr(a))
	}) {
		return false
	}
	return t.own.addExternal(external{reached, p, time.Now()}, func(p peer.ID) bool {
		return t.host.Connectedness(p) == network.Connected
	})
}

func (o *ownAddrs) addExternal(next external, connected func(peer.ID) bool) (changed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i, e := range o.external {
		if slices.EqualFunc(e.addrs, next.addrs, multiaddr.Multiaddr.Equal) {
			if !connected(e.by) {
				o.external[i].by = next.by
			}
			return false
		}
	}
	sameVersion := func(e external) bool { return e.addrs[0][0].Code() == next.addrs[0][0].Code() }
	kept := slices.DeleteFunc(slices.Clone(o.external), func(e external) bool {
		return sameVersion(e) && next.since.Sub(e.since) >= minExternalAge && (e.by == next.by || !connected(e.by))
	})
	if len(kept) == maxExternal || slices.ContainsFunc(kept, func(e external) bool { return sameVersion(e) && e.by == next.by }) {
		return false
	}
	o.external = append(kept, next)
	return true
}

func (o *ownAddrs) clearExternal() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.external = nil
}

// DirectAddrs returns all addresses of this host except relayed ones, the most useful first.
func (t *Traversal) DirectAddrs() []multiaddr.Multiaddr {
	return slices.DeleteFunc(t.rankedAddrs(), addrs.IsRelayed)
}

func (t *Traversal) rankedAddrs() []multiaddr.Multiaddr {
	all, o := t.hostAddrs(), t.own
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.external {
		all = append(all, e.addrs...)
	}
	return addrs.Rank(all, o.local, o.observed)
}

// Addrs returns the addresses for the node's record: the most useful ones, followed by those
// through its relays.
func (t *Traversal) Addrs() []multiaddr.Multiaddr {
	all := t.rankedAddrs()
	_, relayed := t.reservations.current()
	return append(addrs.Truncate(all, wire.MaxAddrs-len(relayed)), relayed...)
}
