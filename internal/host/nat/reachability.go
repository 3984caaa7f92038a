package nat

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/host/autonat"
	basichost "github.com/libp2p/go-libp2p/p2p/host/basic"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/host/addrs"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// An AutoNAT server reports a successful dial at once, but a failed one only after 15 s. So a
// server that is alive and has reported nothing for a few seconds counts as having failed.
const (
	// minPause is the shortest time between two probes.
	minPause = 2 * time.Second
	// quickTimeout is that time before a join, where a wrong result costs only a later mode change.
	quickTimeout = 2500 * time.Millisecond
	probeTimeout = 8 * time.Second
)

const (
	// maxHelpers is the number of members that are asked together. One success is enough, so a single
	// liar cannot make this node a client.
	maxHelpers = 3
	// recheckInterval is the mean time between two probes while the host is unreachable.
	recheckInterval = 15 * time.Minute
	// mappingTimeout is how long a router has to map the ports.
	mappingTimeout = 15 * time.Second
)

// A detector finds out whether other hosts can dial this one.
type detector struct {
	*Traversal
	wake   job.Signal
	mapper basichost.NATManager // nil until a probe has failed; used only by run

	rechecks atomic.Uint32 // number of calls of recheck

	mu       sync.Mutex
	result   network.Reachability
	probed   bool // result comes from a probe of this detector
	forced   bool // the host's reachability was set before it had any peer
	outdated bool // a probe is needed although there is a result
}

// Reachability returns whether other hosts can dial this one, as far as is known.
func (t *Traversal) Reachability() network.Reachability {
	d := t.reachability
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.result
}

// HostReachabilityChanged reports a result of the host's own AutoNAT client. That client is slow
// and does not know of mapped ports, so it only prompts a probe once there has been one.
func (t *Traversal) HostReachabilityChanged(r network.Reachability) {
	d, alone := t.reachability, len(t.host.Network().Peers()) == 0
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case r == network.ReachabilityUnknown || r == d.result:
		return
	case d.probed:
		d.outdated = true
		d.wake.Notify()
		return
	}
	d.result, d.forced = r, alone
	d.overlay.ReachabilityChanged(r)
}

func (d *detector) needsProbe() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.cfg.Enabled && !d.forced && (!d.probed || d.outdated)
}

func (d *detector) helperAppeared() {
	if d.needsProbe() {
		d.wake.Notify()
	}
}

func (d *detector) recheck() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.outdated = true
	d.rechecks.Add(1)
	d.wake.Notify()
}

// setResult records the result of a probe. It returns false if it wants a second probe first,
// because a host that was reachable should not leave the overlay over one lost packet.
func (d *detector) setResult(r network.Reachability, second bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if r == network.ReachabilityPrivate && d.probed && d.result == network.ReachabilityPublic && !second {
		return false
	}
	d.result, d.probed, d.outdated = r, true, false
	d.overlay.ReachabilityChanged(r)
	return true
}

// WantsQuickProbe reports whether QuickProbe can tell anything new.
func (t *Traversal) WantsQuickProbe() bool { return t.reachability.needsProbe() }

// QuickProbe asks a connected seed to dial this host back, so that the node can join in the right
// mode. A thorough probe follows after the join.
func (t *Traversal) QuickProbe(ctx context.Context, seed peer.ID) network.Reachability {
	d := t.reachability
	if !d.canHelp(seed) {
		return network.ReachabilityUnknown
	}
	r := d.probe(ctx, seed, quickTimeout, nil)
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.probed {
		d.result = r
	}
	return r
}

func (d *detector) run() {
	ctx, timer := d.jobs.Context(), time.NewTimer(recheckInterval)
	defer timer.Stop()
	defer func() {
		if d.mapper != nil {
			d.mapper.Close()
		}
	}()
	for backoff := (job.Backoff{Min: minPause, Max: recheckInterval}); ; {
		select {
		case <-d.wake:
		case <-timer.C:
			timer.Reset(job.Jitter(recheckInterval))
			if d.Reachability() == network.ReachabilityPrivate || d.mapper != nil {
				d.recheck()
			}
			continue
		case <-ctx.Done():
			return
		}
		if !d.needsProbe() || len(d.helpers()) == 0 {
			continue
		}
		if d.check(ctx) {
			backoff.Reset()
		}
		d.pause(ctx, job.Jitter(backoff.Next()))
		d.helperAppeared()
	}
}

// pause waits between two probes. It ends early, but not before minPause, if a new helper appears
// or a recheck is requested.
func (d *detector) pause(ctx context.Context, length time.Duration) {
	known, rechecks := d.allHelpers(), d.rechecks.Load()
	for end := time.Now().Add(length); job.Sleep(ctx, minPause) && time.Now().Before(end); {
		if d.rechecks.Load() != rechecks || slices.ContainsFunc(d.allHelpers(), func(p peer.ID) bool { return !slices.Contains(known, p) }) {
			return
		}
	}
}

// check probes the host's reachability, and tries port mapping if it is unreachable. It reports
// whether there is a result.
func (d *detector) check(ctx context.Context) bool {
	r := d.probeAll(ctx)
	if r != network.ReachabilityUnknown && !d.setResult(r, false) {
		if r = d.probeAll(ctx); r != network.ReachabilityUnknown {
			d.setResult(r, true)
		}
	}
	if r != network.ReachabilityPrivate {
		return r == network.ReachabilityPublic
	}
	d.own.clearExternal()
	d.overlay.AddrsChanged()
	if d.mapPorts(ctx) {
		d.recheck()
	}
	return true
}

// mapPorts asks the local router to forward the listen ports. It reports whether there are new
// mappings.
func (d *detector) mapPorts(ctx context.Context) bool {
	if d.cfg.NoPortMapping || len(d.mappedAddrs()) > 0 {
		return false
	}
	if d.mapper != nil {
		d.mapper.Close() // It has found no router, and does not look again.
	}
	d.mapper = basichost.NewNATManager(d.host.Network())
	for end := time.Now().Add(mappingTimeout); time.Now().Before(end) && job.Sleep(ctx, time.Second); {
		if len(d.mappedAddrs()) > 0 {
			return true
		}
	}
	return false
}

// mappedAddrs returns the public addresses that the local router forwards to this host.
func (d *detector) mappedAddrs() (mapped []multiaddr.Multiaddr) {
	if d.mapper == nil {
		return nil
	}
	for _, a := range d.host.Network().ListenAddresses() {
		if m := d.mapper.GetMapping(a); addrs.IP(a).Is4() && addrs.Short(m) != "" && manet.IsPublicAddr(m) {
			mapped = append(mapped, m)
		}
	}
	return multiaddr.Unique(mapped)
}

// allHelpers returns the members that can test this host's reachability.
func (d *detector) allHelpers() []peer.ID {
	return slices.DeleteFunc(d.host.Network().Peers(), func(p peer.ID) bool {
		return !d.canHelp(p) || !d.overlay.IsMember(p) || d.overlay.IsClient(p) || !d.serves(p, autonat.AutoNATProto)
	})
}

// helpers returns up to maxHelpers random ones.
func (d *detector) helpers() []peer.ID {
	all := d.allHelpers()
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all[:min(len(all), maxHelpers)]
}

// canHelp reports whether this host is connected to p at a public address, without a punched hole.
func (d *detector) canHelp(p peer.ID) bool {
	return slices.ContainsFunc(d.host.Network().ConnsToPeer(p), func(c network.Conn) bool {
		return !isRelayed(c) && !d.paths.followsRelay(c) && manet.IsPublicAddr(c.RemoteMultiaddr())
	})
}

func (t *Traversal) serves(p peer.ID, id protocol.ID) bool {
	supported, err := t.host.Peerstore().SupportsProtocols(p, id)
	return err == nil && len(supported) > 0
}

// probeAll asks several helpers at once. If one reaches this host, its address is announced.
func (d *detector) probeAll(ctx context.Context) network.Reachability {
	helpers, mapped := d.helpers(), d.mappedAddrs()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make([]network.Reachability, len(helpers))
	var probes sync.WaitGroup
	for i, p := range helpers {
		probes.Go(func() {
			if results[i] = d.probe(ctx, p, probeTimeout, mapped); results[i] == network.ReachabilityPublic {
				cancel()
			}
		})
	}
	probes.Wait()
	i := slices.Index(results, network.ReachabilityPublic)
	switch {
	case i < 0 && slices.Contains(results, network.ReachabilityPrivate):
		return network.ReachabilityPrivate
	case i < 0:
		return network.ReachabilityUnknown
	}
	reached := mapped
	if seen, ok := d.own.observationOf(helpers[i]); ok && len(mapped) == 0 {
		reached = d.listenAddrsAt(addrs.IP(seen.addr), "")
	}
	if d.setExternal(helpers[i], reached) {
		d.overlay.AddrsChanged()
	}
	return network.ReachabilityPublic
}

// probe asks p to dial this host back. The server dials the address of the connection, and the
// ports of the given addresses at that IP address.
func (d *detector) probe(parent context.Context, p peer.ID, timeout time.Duration, mapped []multiaddr.Multiaddr) network.Reachability {
	end := time.Now().Add(timeout)
	ctx, cancel := context.WithDeadline(parent, end)
	defer cancel()
	h := &cancelingHost{Host: d.host}
	err := autonat.NewAutoNATClient(h, func() []multiaddr.Multiaddr { return slices.Concat(mapped, d.DirectAddrs()) }, nil).DialBack(ctx, p)
	switch {
	case err == nil:
		return network.ReachabilityPublic
	case autonat.IsDialError(err), !time.Now().Before(end) && parent.Err() == nil && h.conn != nil && d.overlay.Responds(h.conn, responseTimeout):
		return network.ReachabilityPrivate
	}
	return network.ReachabilityUnknown
}
