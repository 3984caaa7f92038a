package nat

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/host/autonat"
	"github.com/multiformats/go-multiaddr"
	madns "github.com/multiformats/go-multiaddr-dns"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/dialback"
)

// A scope is the network from which helpers dial this host. A result of a wider scope takes
// precedence: a success within a home does not make a host reachable for the members outside.
type scope uint8

const (
	noScope scope = iota
	privateScope
	publicScope
)

// A verdict is the conclusion from one or more probes.
type verdict struct {
	result   network.Reachability
	by       peer.ID               // the helper that has reached this host
	external []multiaddr.Multiaddr // the addresses to announce, if the host's own did not work
	scope    scope
	rechecks uint32 // evidence.rechecks when the probes began
}

// merge combines two verdicts. One success is enough.
func (v verdict) merge(other verdict) verdict {
	if v.result == network.ReachabilityPublic || other.result == network.ReachabilityUnknown {
		return v
	}
	return other
}

func (d *detector) connectedMembers() []peer.ID {
	return filter(d.host.Peers(), func(p peer.ID) bool { return d.overlay.IsMember(p) && !d.overlay.IsClient(p) })
}

// publicMembers returns the members to which this host is connected at a public address.
func (d *detector) publicMembers() []peer.ID { return filter(d.connectedMembers(), d.atPublicAddr) }

func filter[T any](all []T, keep func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(x T) bool { return !keep(x) })
}

// helpersAmong returns the peers that can test this host's reachability in the widest scope. In a
// private network, there are none unless there is a sign of a NAT.
func (d *detector) helpersAmong(peers []peer.ID) ([]peer.ID, scope) {
	public := filter(peers, func(p peer.ID) bool {
		return d.atPublicAddr(p) && !d.seenBy(p).IsPrivate() && (d.overlay.ServesDialBack(p) || d.host.Serves(p, autonat.AutoNATProto))
	})
	suspect := d.snapshot().isSuspect()
	if d.full == nil && !suspect && !slices.ContainsFunc(public, d.seesTranslation) {
		return nil, noScope
	}
	if len(public) > 0 {
		return public, publicScope
	}
	private := filter(peers, func(p peer.ID) bool {
		return !d.atPublicAddr(p) && d.overlay.ServesDialBack(p) && d.hasDirectConn(p, func(a multiaddr.Multiaddr) bool { return !d.owns(addrs.IP(a)) })
	})
	if suspect || slices.ContainsFunc(private, d.seesTranslation) {
		return private, privateScope
	}
	return nil, noScope
}

// helpers returns up to maxHelpers random ones. They include one that sees this host at its own
// address, if any does, so that members outside a cluster do not make clients of those within.
func (d *detector) helpers() ([]peer.ID, scope) {
	all, s := d.helpersAmong(d.connectedMembers())
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if i := slices.IndexFunc(all, func(p peer.ID) bool { return !d.seesTranslation(p) }); i > 0 {
		all[0], all[i] = all[i], all[0]
	}
	return all[:min(len(all), maxHelpers)], s
}

func (d *detector) atPublicAddr(p peer.ID) bool { return d.hasDirectConn(p, manet.IsPublicAddr) }

// hasDirectConn reports whether this host is connected to p at an address that satisfies at,
// without a relay or a punched hole.
func (d *detector) hasDirectConn(p peer.ID, at func(multiaddr.Multiaddr) bool) bool {
	return slices.ContainsFunc(d.host.ConnsToPeer(p), func(c network.Conn) bool {
		return !isRelayed(c) && !d.paths.followsRelay(c) && at(c.RemoteMultiaddr())
	})
}

// seenBy returns the IP address at which p sees this host, or the zero Addr.
func (d *detector) seenBy(p peer.ID) netip.Addr {
	seen, _ := d.own.observationOf(p)
	return addrs.IP(seen.addr)
}

func (d *detector) seesTranslation(p peer.ID) bool { return d.isTranslated(d.seenBy(p)) }

// isTranslated reports whether an observed address is that of a NAT.
func (d *detector) isTranslated(ip netip.Addr) bool { return ip.IsValid() && !d.owns(ip) }

func (d *detector) owns(ip netip.Addr) bool {
	return ip.IsLoopback() || d.own.interfaces()[ip] != 0 ||
		slices.ContainsFunc(d.host.ListenAddresses(), func(a multiaddr.Multiaddr) bool { return addrs.IP(a) == ip })
}

// probeAll asks several helpers concurrently, until one has reached this host.
func (d *detector) probeAll(ctx context.Context, helpers []peer.ID, s scope, timeout time.Duration) (v verdict) {
	rechecks := d.snapshot().rechecks
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	verdicts := make(chan verdict)
	for _, p := range helpers {
		go func() { verdicts <- d.probe(ctx, p, s, timeout) }()
	}
	for range helpers {
		v = v.merge(<-verdicts)
		if v.result == network.ReachabilityPublic {
			cancel()
		}
	}
	v.scope, v.rechecks = s, rechecks
	return v
}

// probe asks p to dial this host back. A dial can take longer to fail than the timeout, so a helper
// that is alive and has reported no success counts as having failed.
func (d *detector) probe(parent context.Context, p peer.ID, s scope, timeout time.Duration) verdict {
	d.useDialedAddr(p) // The observation that has prompted the probe may not have been used yet.
	end := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(parent, end)
	defer cancel()
	request := d.request
	if !d.overlay.ServesDialBack(p) {
		request = d.requestAutoNAT
	}
	// In a private network, a success at a NAT's address matters only if the host's own ones fail.
	r, conn, err := request(ctx, p, func(t dialback.Tried) bool { return t.Failure == "" && (s == publicScope || d.owns(ipOf(t))) })
	v := d.judge(p, r)
	switch {
	case err == nil, r.Here, v.result == network.ReachabilityPublic:
		return v
	case !time.Now().Before(end) && parent.Err() == nil && conn != nil && d.overlay.Responds(conn, responseTimeout):
		return verdict{result: network.ReachabilityPrivate}
	}
	return verdict{}
}

func ipOf(t dialback.Tried) netip.Addr {
	a, _ := multiaddr.NewMultiaddr(t.Addr) // An invalid address has no IP.
	return addrs.IP(a)
}

// judge draws the conclusion from the report of p.
func (d *detector) judge(p peer.ID, r dialback.Report) verdict {
	reached := filter(r.Tried, func(t dialback.Tried) bool { return t.Failure == "" })
	switch {
	case r.Here || r.Tried == nil:
		return verdict{}
	case len(reached) == 0:
		return verdict{result: network.ReachabilityPrivate}
	}
	v := verdict{result: network.ReachabilityPublic, by: p}
	announced := d.DirectAddrs()
	if !slices.ContainsFunc(reached, func(t dialback.Tried) bool {
		return d.owns(ipOf(t)) || slices.ContainsFunc(announced, func(a multiaddr.Multiaddr) bool { return a.String() == t.Addr })
	}) {
		v.external = d.forwardedAddrs(ipOf(reached[0]))
	}
	return v
}

// forwardedAddrs returns the addresses that a NAT at ip may forward to this host.
func (d *detector) forwardedAddrs(ip netip.Addr) []multiaddr.Multiaddr {
	all := cmp.Or(d.mapped.Load(), new([]multiaddr.Multiaddr))
	if mapped := filter(*all, func(a multiaddr.Multiaddr) bool { return addrs.IP(a) == ip }); len(mapped) > 0 {
		return mapped
	}
	return d.listenAddrsAt(ip, "")
}

// candidates returns the addresses to dial for a peer that sees this host at the given IP address.
func (d *detector) candidates(ctx context.Context, seen netip.Addr) (texts []string) {
	var all []multiaddr.Multiaddr
	for _, a := range d.DirectAddrs() {
		resolved, _ := madns.DefaultResolver.Resolve(ctx, a) // An unresolvable name cannot be dialed.
		all = append(all, resolved...)
	}
	observed := filter(all, func(a multiaddr.Multiaddr) bool { return addrs.IP(a) == seen })
	if d.owns(seen) && len(observed) > 0 {
		all = observed
	} else {
		all = slices.Concat(d.announceable(d.forwardedAddrs(seen)), observed, all)
	}
	for _, a := range all {
		if !slices.Contains(texts, a.String()) {
			texts = append(texts, a.String())
		}
	}
	return texts
}

// request runs the dial-back protocol with p. It also returns the connection, if p has received the
// request. If p has had nothing to dial because it sees this host at a new address, it asks again.
func (d *detector) request(ctx context.Context, p peer.ID, enough func(dialback.Tried) bool) (dialback.Report, network.Conn, error) {
	for seen, again := d.seenBy(p), false; ; again = true {
		s, err := d.overlay.OpenDialBack(ctx, p)
		if err != nil {
			return dialback.Report{}, nil, err
		}
		r, err := dialback.Request(ctx, s, d.candidates(ctx, seen), enough)
		current, _ := netip.ParseAddr(r.SeenAs)
		if !current.IsValid() {
			return r, nil, err
		}
		if err != nil || again || current == seen || len(r.Tried) > 0 {
			return r, s.Conn(), err
		}
		seen = current
	}
}
