package rejoin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// transportStagger is the delay between the handshakes over the transports of one address.
	transportStagger = 250 * time.Millisecond
	// resolveTimeout is how long a search waits for DNS, because the other searches wait for it.
	resolveTimeout = 2 * time.Second
)

// nameOf returns the recovery.Address.Name of a, which may be nil.
func nameOf(a multiaddr.Multiaddr) string { return cmp.Or(addrs.Short(a), a.String()) }

// addressesOf groups QUIC and TCP addresses by host and port. It omits relayed ones.
func addressesOf(all []multiaddr.Multiaddr) (groups []recovery.Address) {
	for _, a := range all {
		if len(a) == 0 || addrs.IsRelayed(a) {
			continue
		}
		name := nameOf(a)
		i := slices.IndexFunc(groups, func(g recovery.Address) bool { return g.Name == name })
		if i < 0 {
			i, groups = len(groups), append(groups, recovery.Address{Name: name})
		}
		if !slices.Contains(groups[i].Transports, string(a.Bytes())) {
			groups[i].Transports = append(groups[i].Transports, string(a.Bytes()))
		}
	}
	return groups
}

// transportsOf is the inverse of addressesOf.
func transportsOf(groups ...recovery.Address) (all []multiaddr.Multiaddr) {
	for _, g := range groups {
		for _, t := range g.Transports {
			all = append(all, multiaddr.Cast([]byte(t)))
		}
	}
	return all
}

// search performs a Search. It begins with probes, which reveal which node runs at an address.
func (d *Driver) search(s recovery.Search) {
	var results []recovery.Handshake
	p, _ := d.cfg.Book.Peer(s.To)
	connected := p != "" && d.cfg.Dialer.Ping(p)
	var current []recovery.Address
	if !connected {
		current = d.resolve(slices.Concat(transportsOf(s.Listed...), d.knownAddrs(s.To, p)))
	}
	d.cfg.Dialer.Search(s.Search, func(ctx context.Context) (int, bool) {
		var at []recovery.Address
		var needed bool
		d.report(func(m *recovery.Machine, now mono.Time) { at, needed = m.BeginSearch(now, s.To, current) })
		if needed && connected {
			results = []recovery.Handshake{{Node: nodeOf(p)}}
			return 0, true
		}
		results = d.handshakes(ctx, p, at)
		return len(at), slices.ContainsFunc(results, func(h recovery.Handshake) bool { return h.Node.Peer != "" && (h.Node.ID == s.To || p == "") })
	})
	d.report(func(m *recovery.Machine, now mono.Time) { m.OnSearched(now, s.To, results) })
}

// knownAddrs returns a node's addresses in the book or, without any, in the host's peerstore.
func (d *Driver) knownAddrs(id idspace.ID, p peer.ID) []multiaddr.Multiaddr {
	if known := d.cfg.Book.Addrs(id); len(known) > 0 || p == "" {
		return known
	}
	return d.cfg.Host.AddrsOf(p)
}

// resolve returns the addresses that the host can dial, with one for each IP address of a name. It
// looks the names up concurrently, so that a dead one does not use up the time of the others.
func (d *Driver) resolve(all []multiaddr.Multiaddr) []recovery.Address {
	ctx, cancel := context.WithTimeout(d.cfg.Jobs.Context(), resolveTimeout)
	defer cancel()
	groups := addressesOf(all)
	results := make([][]recovery.Address, len(groups))
	var lookups sync.WaitGroup
	for i, group := range groups {
		lookups.Go(func() { results[i] = d.resolveGroup(ctx, group) })
	}
	lookups.Wait()
	return slices.Concat(results...)
}

func (d *Driver) resolveGroup(ctx context.Context, group recovery.Address) []recovery.Address {
	var resolved []multiaddr.Multiaddr
	for _, a := range transportsOf(group) {
		ips := []multiaddr.Multiaddr{a}
		if d.resolver != nil {
			ips, _ = d.resolver.Resolve(ctx, a) // An unresolvable name cannot be dialed.
		}
		resolved = append(resolved, ips...)
	}
	current := addressesOf(slices.DeleteFunc(resolved, func(a multiaddr.Multiaddr) bool { return !d.cfg.Dialer.CanDial(a) }))
	for i := range current {
		if current[i].Name != group.Name {
			current[i].Of = group.Name
		}
	}
	return current
}

// handshakes contacts addresses concurrently, until want, which may be empty, responds at one.
func (d *Driver) handshakes(ctx context.Context, want peer.ID, at []recovery.Address) []recovery.Handshake {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make([]recovery.Handshake, len(at))
	var all sync.WaitGroup
	for i, a := range at {
		all.Go(func() {
			ctx := ctx
			if i > 0 {
				var stop context.CancelFunc
				ctx, stop = context.WithTimeout(ctx, d.cfg.Dialer.ShortTimeout())
				defer stop()
			}
			p, err := d.peerAt(ctx, want, transportsOf(a))
			results[i] = handshakeOf(a, p, err)
			if err == nil && p == want {
				cancel()
			}
		})
	}
	all.Wait()
	return results
}

func handshakeOf(a recovery.Address, p peer.ID, err error) recovery.Handshake {
	switch {
	case err == nil:
		return recovery.Handshake{Address: a, Node: nodeOf(p)}
	case errors.Is(err, nodehost.ErrProbeRate):
		return recovery.Handshake{Address: a, Status: recovery.Untested}
	case bootstrap.IsDefinitive(err):
		return recovery.Handshake{Address: a, Status: recovery.Closed, Reason: "connection refused: no node listens on that port"}
	case os.IsTimeout(err):
		err = errors.New("check the address, and that its firewall lets the port through")
	}
	return recovery.Handshake{Address: a, Status: recovery.Silent, Reason: fmt.Sprint("no answer: ", err)}
}

// peerAt returns the peer ID of the host that has the given transports. QUIC goes first.
func (d *Driver) peerAt(parent context.Context, want peer.ID, at []multiaddr.Multiaddr) (peer.ID, error) {
	own := d.cfg.Host.InterfaceListenAddresses()
	if slices.ContainsFunc(at, func(a multiaddr.Multiaddr) bool { return multiaddr.Contains(own, a) }) {
		return d.cfg.Host.ID(), nil
	}
	if i := slices.IndexFunc(at, isUDP); i > 0 {
		at[0], at[i] = at[i], at[0]
	}
	ctx, cancel := context.WithCancel(parent)
	defer cancel()
	ids, errs := make([]peer.ID, len(at)), make([]error, len(at))
	var handshakes sync.WaitGroup
	for i, a := range at {
		handshakes.Go(func() {
			if !job.Sleep(ctx, time.Duration(i)*transportStagger) {
				return
			}
			ids[i], errs[i] = d.cfg.Dialer.PeerAt(ctx, want, a)
			if bootstrap.IsDefinitive(errs[i]) { // The host is up, so UDP gets only a moment more.
				job.Sleep(ctx, 2*transportStagger)
				cancel()
			} else if errs[i] == nil {
				cancel()
			}
		})
	}
	handshakes.Wait()
	if p := cmp.Or(ids...); p != "" {
		return p, nil
	}
	if i := slices.IndexFunc(errs, bootstrap.IsDefinitive); i >= 0 {
		return "", errs[i]
	}
	slices.Reverse(errs) // The errors of TCP say more.
	return "", cmp.Or(parent.Err(), cmp.Or(errs...))
}

func isUDP(a multiaddr.Multiaddr) bool {
	_, err := a.ValueForProtocol(multiaddr.P_UDP)
	return err == nil
}
