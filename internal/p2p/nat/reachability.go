package nat

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	basichost "github.com/libp2p/go-libp2p/p2p/host/basic"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
	"golang.org/x/time/rate"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/dialback"
)

const (
	// minPause is the shortest time between two probes.
	minPause = 2 * time.Second
	// quickTimeout bounds the probe before a join, where a wrong result costs only a later mode
	// change.
	quickTimeout = 2500 * time.Millisecond
	// plainTimeout takes its place on a host without HostOptions, which is known to be behind a NAT
	// when it asks. Few of those can be dialed, and the others should not wait long.
	plainTimeout = 500 * time.Millisecond
	// maxHelpers is the number of members that are asked together. One success is enough, so a single
	// liar cannot make this node a client.
	maxHelpers = 3
	// recheckInterval is the mean time between two probes while the host is unreachable.
	recheckInterval = 15 * time.Minute
	// settleDelay is when a host that is unreachable just after a move tries again. Its new routes may
	// not have worked yet.
	settleDelay = 20 * time.Second
	// mappingTimeout is how long a router has to map the ports.
	mappingTimeout = 15 * time.Second
)

// A detector finds out whether other hosts can dial this one.
type detector struct {
	*Traversal
	wake   job.Signal
	mapper basichost.NATManager // nil until a probe has failed; used only by run

	mapped     atomic.Pointer[[]multiaddr.Multiaddr] // the result of mappedAddrs at the latest check
	identified job.Broadcast                         // a peer has reported the address at which it sees this host

	mu       sync.Mutex
	evidence evidence
	// translations holds the addresses at which members have seen this host, and that it does not own.
	translations    lru.Cache[netip.Addr, bool]
	translationRate *rate.Limiter // keeps a lying member from causing probes at will
}

func newDetector(t *Traversal) *detector {
	translations := lru.MustNew[netip.Addr, bool](maxObservations)
	return &detector{Traversal: t, wake: job.NewSignal(), translations: translations, translationRate: rate.NewLimiter(rate.Every(time.Minute), 2)}
}

// snapshot returns the current evidence.
func (d *detector) snapshot() *evidence {
	d.mu.Lock()
	defer d.mu.Unlock()
	return new(d.evidence)
}

// update changes the evidence, and reports a new decision to the overlay.
func (d *detector) update(change func(*evidence)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	before := d.evidence.reachability()
	if change(&d.evidence); d.evidence.reachability() != before {
		d.overlay.ReachabilityChanged(d.evidence.reachability())
	}
}

// Reachability returns whether other hosts can dial this one, as far as is known. A success within
// a private network gives no information about the Internet, and is reported as unknown.
func (t *Traversal) Reachability() network.Reachability {
	e := t.reachability.snapshot()
	if e.test.scope == privateScope && e.test.result == network.ReachabilityPublic {
		return network.ReachabilityUnknown
	}
	return e.reachability()
}

// HostReachabilityChanged reports a result of the host's own AutoNAT client.
func (t *Traversal) HostReachabilityChanged(r network.Reachability) {
	if d := t.reachability; r != network.ReachabilityUnknown {
		d.update(func(e *evidence) { e.host = r })
		d.recheck()
	}
}

// needsProbe reports whether a probe of scope s can tell anything new.
func (d *detector) needsProbe(s scope) bool {
	e := d.snapshot()
	return (d.cfg.Detect || e.isSuspect()) && e.needsTest(s)
}

// noteUntestable records that none of the given peers tests this host. That matters if one is on
// the Internet. A program's verdict may be forced, so there the peer must also see a NAT.
//
// The host's AutoNAT client then decides. That asks non-members too, so one that lies can make this
// node a client until a test succeeds.
func (d *detector) noteUntestable(peers []peer.ID) {
	public := filter(peers, d.atPublicAddr)
	if (len(public) > 0 && d.isDedicated()) || slices.ContainsFunc(public, d.seesTranslation) {
		d.update(func(e *evidence) { e.untestable = true })
	}
}

func (d *detector) helperAppeared() {
	if d.needsProbe(publicScope) {
		d.wake.Notify()
	}
}

// observedBy requests a probe if the member p sees this host at a new address that it does not own.
func (d *detector) observedBy(p peer.ID) {
	if !d.overlay.IsClient(p) && d.addTranslation(p) {
		d.recheck()
	}
}

// addTranslation records the address at which p sees this host, and reports whether it is a new one
// that the host does not own.
func (d *detector) addTranslation(p peer.ID) bool {
	ip := d.seenBy(p)
	if !d.isTranslated(ip) {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, known := d.translations.Get(ip); known || !d.translationRate.Allow() {
		return false
	}
	d.translations.Add(ip, true)
	return true
}

// moved requests a probe of any scope, because the host is in another network.
func (d *detector) moved() {
	d.update(func(e *evidence) { e.rechecks, e.movedAt, e.untestable = e.rechecks+1, e.rechecks+1, false })
	d.wake.Notify()
}

func (d *detector) recheck() {
	d.update(func(e *evidence) { e.rechecks++ })
	d.wake.Notify()
}

// setResult records the result of a probe, and updates the announced addresses. It returns false if
// it wants a second probe first, because a host that was reachable should not leave the overlay
// over one lost packet.
func (d *detector) setResult(v verdict, second bool) bool {
	d.mu.Lock()
	if v.result == network.ReachabilityPrivate && d.evidence.test.result == network.ReachabilityPublic && !second {
		d.mu.Unlock()
		return false
	}
	d.evidence.test = v
	d.overlay.ReachabilityChanged(v.result)
	d.mu.Unlock()
	if v.result == network.ReachabilityPrivate {
		d.own.clearExternal()
	}
	d.setExternal(v.by, v.external)
	d.overlay.AddrsChanged()
	return true
}

// WantsQuickProbe reports whether QuickProbe can tell anything new.
func (t *Traversal) WantsQuickProbe() bool { return t.reachability.needsProbe(publicScope) }

// QuickProbe asks a connected seed to dial this host back, so that the node can join in the right
// mode. After a failure, a thorough probe follows the join.
func (t *Traversal) QuickProbe(ctx context.Context, seed peer.ID) network.Reachability {
	d := t.reachability
	d.awaitObservation(ctx, seed)
	helpers, s := d.helpersAmong([]peer.ID{seed})
	if len(helpers) == 0 {
		d.noteUntestable([]peer.ID{seed})
	}
	if len(helpers) == 0 || !d.needsProbe(s) {
		return network.ReachabilityUnknown
	}
	d.addTranslation(seed)
	timeout, presumed := quickTimeout, verdict{}
	if d.full == nil && s == publicScope && d.seesTranslation(seed) {
		timeout, presumed = plainTimeout, verdict{result: network.ReachabilityPrivate}
	}
	v := presumed.merge(d.probeAll(ctx, helpers, s, timeout))
	if v.result == network.ReachabilityPublic {
		d.setResult(v, false)
	}
	d.mu.Lock() // The caller only tries the role of a client, so the overlay is not told.
	defer d.mu.Unlock()
	d.evidence.quickFailed = v.result == network.ReachabilityPrivate
	return d.evidence.reachability()
}

// awaitObservation waits until the identify protocol has revealed at which address p sees this
// host.
func (d *detector) awaitObservation(ctx context.Context, p peer.ID) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	d.repeatIdentify(ctx, p)
	d.identified.Await(ctx, func() bool {
		observable := d.hasDirectConn(p, func(a multiaddr.Multiaddr) bool { return addrs.Short(a) != "" })
		return d.host.IsIdentified(p) && (!observable || d.seenBy(p).IsValid())
	})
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
		if helpers, s := d.helpers(); len(helpers) == 0 {
			d.noteUntestable(d.connectedMembers())
			continue
		} else if !d.needsProbe(s) {
			continue
		}
		if hasMoved := d.snapshot().hasMoved(); d.check(ctx) {
			backoff.Reset()
			if hasMoved {
				timer.Reset(settleDelay)
			}
		}
		d.pause(ctx, job.Jitter(backoff.Next()))
		d.helperAppeared()
	}
}

// pause waits between two probes. It ends early, but not before minPause, if a recheck is requested
// or all helpers have been replaced.
func (d *detector) pause(ctx context.Context, length time.Duration) {
	known, _ := d.helpersAmong(d.connectedMembers())
	rechecks := d.snapshot().rechecks
	for end := time.Now().Add(length); job.Sleep(ctx, minPause) && time.Now().Before(end); {
		current, _ := d.helpersAmong(d.connectedMembers())
		if d.snapshot().rechecks != rechecks || !slices.ContainsFunc(current, func(p peer.ID) bool { return slices.Contains(known, p) }) {
			return
		}
	}
}

// check probes the host's reachability, and tries port mapping if it is unreachable from the
// Internet. It reports whether there is a result.
func (d *detector) check(ctx context.Context) bool {
	d.mapped.Store(new(d.mappedAddrs()))
	for second := false; ; second = true {
		helpers, s := d.helpers()
		if !d.needsProbe(s) {
			return false
		}
		v := d.probeAll(ctx, helpers, s, dialback.Timeout)
		if v.result == network.ReachabilityUnknown {
			d.noteUntestable(helpers)
			return false
		}
		if !d.setResult(v, second) {
			continue
		}
		if v.result == network.ReachabilityPrivate && s == publicScope && d.mapPorts(ctx) {
			d.recheck()
		}
		return true
	}
}

// Examine asks the given neighbors to dial all ports of this host, and returns the reports of those
// that respond. If they contradict the current result, the detector probes again.
func (t *Traversal) Examine(ctx context.Context, neighbors []peer.ID) map[peer.ID]dialback.Report {
	d := t.reachability
	members := d.connectedMembers()
	helpers, s := d.helpersAmong(members)
	reports := map[peer.ID]dialback.Report{}
	var v verdict
	var mu sync.Mutex
	var probes sync.WaitGroup
	for _, p := range neighbors {
		probes.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, dialback.Timeout)
			defer cancel()
			r, _, err := d.request(ctx, p, func(dialback.Tried) bool { return false })
			if err != nil {
				logger.Debugw("a neighbor did not dial back", "peer", p, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			reports[p] = r
			if slices.Contains(helpers, p) {
				v = v.merge(d.judge(p, r))
			}
		})
	}
	probes.Wait()
	if e := d.snapshot(); v.result != network.ReachabilityUnknown && v.result != e.reachability() && (s >= e.test.scope || e.needsTest(s)) {
		d.recheck()
	}
	return reports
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
	d.mapper = basichost.NewNATManager(d.full.Network())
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
	for _, a := range d.host.ListenAddresses() {
		if m := d.mapper.GetMapping(a); addrs.IP(a).Is4() && addrs.Short(m) != "" && manet.IsPublicAddr(m) {
			mapped = append(mapped, m)
		}
	}
	return multiaddr.Unique(mapped)
}
