package nat

import (
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
)

// interfacePollInterval is how often a node reads the addresses of its interfaces. libp2p caches
// them for a minute, and two nodes that both move in that time would lose each other. Where the
// system reports changes, it polls that often only after a report or a new connection.
const interfacePollInterval, idlePollInterval = 2 * time.Second, time.Minute

// interfaceEventDelay coalesces the events of one change, and limits the rate of unscheduled reads.
const interfaceEventDelay = 50 * time.Millisecond

// CheckLocalAddrs requests a check for connections that have lost their local address. It does not
// block.
func (t *Traversal) CheckLocalAddrs() { t.addrCheck.Notify() }

// subscribeToAddrs has the system report address changes, because a poll may come only after the
// peers have declared this node dead.
func (t *Traversal) subscribeToAddrs(failed *atomic.Bool) {
	t.jobs.Go(func() {
		err := addrs.Watch(t.jobs.Context(), t.CheckLocalAddrs)
		logger.Debugw("not receiving address events", "error", err)
		failed.Store(true)
		t.CheckLocalAddrs()
	})
}

// watchInterfaces reports changes of the interfaces' addresses to the overlay. It replaces
// connections immediately, but announces addresses only at a poll, which skips intermediate states.
func (t *Traversal) watchInterfaces() {
	var last []net.Addr
	var mustPoll atomic.Bool
	subscribe := sync.OnceFunc(func() { t.subscribeToAddrs(&mustPoll) })
	former, tracker := t.own.interfaces(), t.newAddrTracker()
	poll, isIdle := time.NewTimer(interfacePollInterval), false
	defer poll.Stop()
	pollSoon := func() {
		if isIdle {
			isIdle = false
			poll.Reset(interfacePollInterval / 2)
		}
	}
	t.CheckLocalAddrs()
	for {
		if tracker.hasLost() { // A new route is not reported.
			pollSoon()
		}
		polled := false
		select {
		case <-poll.C:
			polled, isIdle = true, !mustPoll.Load()
			if isIdle {
				poll.Reset(idlePollInterval)
			} else {
				poll.Reset(interfacePollInterval)
			}
		case <-t.connOpened:
			pollSoon()
			continue
		case <-t.addrCheck:
			pollSoon()
			job.Sleep(t.jobs.Context(), interfaceEventDelay)
		case <-t.jobs.Done():
			return
		}
		if len(t.wildcardListeners()) == 0 {
			continue
		}
		subscribe()
		current, err := net.InterfaceAddrs() // much cheaper than addrs.Local
		if err != nil {
			continue
		}
		if t.host.MayClose(nodehost.Dead) {
			tracker.update(unicastIPs(current), slices.DeleteFunc(t.host.Conns(), isRelayed))
		}
		if !polled || slices.EqualFunc(current, last, func(a, b net.Addr) bool { return a.String() == b.String() }) {
			continue
		}
		last = current
		t.dropCachedAddrs()
		t.HostAddrsChanged()
		t.overlay.AddrsChanged()
		local := t.own.interfaces()
		if local.AddsTo(former) {
			t.overlay.SendRecord()
		}
		former = local
	}
}

// dropCachedAddrs makes libp2p read the interfaces again. It refuses to dial what it takes for its
// own address, which another member may have by now.
func (t *Traversal) dropCachedAddrs() {
	full := t.host.Consent()
	if full == nil {
		return
	}
	if s, ok := full.Network().(interface{ ListenClose(...multiaddr.Multiaddr) }); ok {
		s.ListenClose() // closes no listener
	}
}

func (o *ownAddrs) interfaces() addrs.Interfaces {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.local
}

// wildcardListeners returns the QUIC and TCP listen addresses that cover all interfaces.
func (t *Traversal) wildcardListeners() []multiaddr.Multiaddr {
	return slices.DeleteFunc(t.host.ListenAddresses(), func(a multiaddr.Multiaddr) bool {
		return !addrs.IP(a).IsUnspecified() || addrs.Short(a) == ""
	})
}

// HostAddrsChanged reports that the host has new addresses. It does not block.
func (t *Traversal) HostAddrsChanged() {
	t.CheckLocalAddrs() // The host may have a new listener.
	if t.own.readInterfaces(addrs.Local, t.host.Addrs()) {
		t.reachability.moved()
	}
}

// readInterfaces updates the interfaces, and reports whether a default route has changed. cached
// holds the addresses that libp2p lists.
func (o *ownAddrs) readInterfaces(read func() addrs.Interfaces, cached []multiaddr.Multiaddr) (moved bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	local := read() // under the lock, so that an older result cannot replace a newer one
	if len(local) == 0 {
		return false
	}
	removed := map[netip.Addr]bool{}
	for _, a := range cached {
		if ip := addrs.IP(a); local[ip] == 0 && (o.local[ip] != 0 || o.removed[ip]) {
			removed[ip] = true
		}
	}
	moved = !maps.Equal(defaultRoutes(o.local), defaultRoutes(local))
	o.local, o.removed = local, removed
	maps.DeleteFunc(o.observed, func(ip netip.Addr, _ bool) bool { return local[ip] == 0 })
	return moved
}

func defaultRoutes(all addrs.Interfaces) addrs.Interfaces {
	all = maps.Clone(all)
	maps.DeleteFunc(all, func(_ netip.Addr, kind addrs.Kind) bool { return kind != addrs.DefaultRoute })
	return all
}

// hostAddrs returns the host's addresses, corrected for the current interfaces. A list that the
// user has replaced or filtered stays as it is.
func (t *Traversal) hostAddrs() []multiaddr.Multiaddr {
	all, o := slices.Clone(t.host.Addrs()), t.own
	listeners := t.wildcardListeners()
	if len(listeners) == 0 || !t.host.AnnouncesAllAddrs() {
		return all
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	for ip := range o.local {
		at, err := manet.FromIP(ip.AsSlice())
		if err != nil || manet.IsIP6LinkLocal(at) {
			continue
		}
		for _, l := range listeners {
			if addrs.IP(l).Is4() == ip.Is4() {
				all = append(all, at.Encapsulate(l[1:]))
			}
		}
	}
	return slices.DeleteFunc(multiaddr.Unique(all), func(a multiaddr.Multiaddr) bool { return o.removed[addrs.IP(a)] })
}
