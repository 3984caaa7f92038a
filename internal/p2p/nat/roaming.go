package nat

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// A client asks its routers for its address periodically. After a change, they cannot reach it
// until it has sent them a packet.
const (
	// busyObserveInterval applies while a relayed or punched connection carries streams.
	busyObserveInterval = 2 * time.Second
	idleObserveInterval = 10 * time.Second
)

// A roamer notices that a client has a new address, because its NAT has one or because the host is
// in another network. It passes the address to libp2p, and closes the connections that were lost.
type roamer struct {
	*Traversal
	wake job.Signal

	// The following fields are used only by run.
	interfaces addrs.Interfaces                // all addresses that the host has had since it last moved
	observed   map[peer.ID]multiaddr.Multiaddr // the latest response of each router
}

func newRoamer(t *Traversal) *roamer {
	return &roamer{Traversal: t, wake: job.NewSignal(), interfaces: maps.Clone(t.own.local), observed: map[peer.ID]multiaddr.Multiaddr{}}
}

func (r *roamer) run() {
	for {
		var due <-chan time.Time
		if r.overlay.IsClient(r.host.ID()) {
			r.check()
			due = time.After(r.interval())
		}
		select {
		case <-due:
		case <-r.wake:
		case <-r.jobs.Done():
			return
		}
	}
}

func (r *roamer) interval() time.Duration {
	for _, c := range r.host.Conns() {
		inUse := slices.ContainsFunc(c.GetStreams(), carriesData) || time.Since(c.Stat().Opened) < punchTimeout
		if inUse && (isRelayed(c) || r.paths.followsRelay(c)) {
			return busyObserveInterval
		}
	}
	return idleObserveInterval
}

// check looks for a new address. Silence alone closes nothing, because a connection can outlast an
// outage.
func (r *roamer) check() {
	routers := r.reservations.routers()
	maps.DeleteFunc(r.observed, func(p peer.ID, _ multiaddr.Multiaddr) bool { return !slices.Contains(routers, p) })
	confirmed, changed := len(routers) > 0, false
	for i, seen := range r.observe(routers) {
		before := r.observed[routers[i]]
		confirmed = confirmed && seen != nil && seen.Equal(before)
		if seen != nil {
			changed = changed || (before != nil && !seen.Equal(before))
			r.observed[routers[i]] = seen
		}
	}
	if confirmed {
		return
	}
	moved := r.interfaceReplaced()
	if !moved && !changed {
		return
	}
	logger.Debug("the host has a new address")
	r.closeDead(slices.DeleteFunc(r.host.Conns(), isRelayed), responseTimeout)
	r.observe(slices.DeleteFunc(r.host.Peers(), func(p peer.ID) bool { return !r.overlay.IsMember(p) }))
}

// interfaceReplaced reports whether the host has moved to another network since the last call.
func (r *roamer) interfaceReplaced() bool {
	current := addrs.Local()
	if !current.Replaces(r.interfaces) {
		maps.Copy(r.interfaces, current)
		return false
	}
	r.interfaces = current
	return true
}

// observe returns the address at which each of peers sees this host, or nil if it does not tell.
func (r *roamer) observe(peers []peer.ID) []multiaddr.Multiaddr {
	observed := make([]multiaddr.Multiaddr, len(peers))
	var requests sync.WaitGroup
	for i, p := range peers {
		c, published := r.observedConn(p)
		if c == nil || !r.host.Serves(p, observeProtocol) {
			continue
		}
		requests.Go(func() {
			seen, err := requestObservation(r.jobs.Context(), c)
			if err != nil {
				return
			}
			observed[i] = seen
			if !seen.Equal(published) {
				r.publish(c, seen)
			}
		})
	}
	requests.Wait()
	return observed
}

// observedConn returns the connection on which p has last observed this host, and the address. If
// that connection has closed, it returns any direct one, and no address.
func (t *Traversal) observedConn(p peer.ID) (conn network.Conn, addr multiaddr.Multiaddr) {
	seen, _ := t.own.observationOf(p)
	for _, c := range t.host.ConnsToPeer(p) {
		if c.ID() == seen.conn {
			return c, seen.addr
		}
		if !isRelayed(c) {
			conn = c
		}
	}
	return conn, nil
}

// publish replaces the address that the peer of c has observed. libp2p takes observations only
// from identify events, so this repeats the peer's event with the new address.
func (r *roamer) publish(c network.Conn, seen multiaddr.Multiaddr) {
	p, store := c.RemotePeer(), r.full.Peerstore()
	protocols, err := store.GetProtocols(p)
	if err != nil {
		return
	}
	ev := event.EvtPeerIdentificationCompleted{Peer: p, Conn: c, ListenAddrs: store.Addrs(p), Protocols: protocols, ObservedAddr: seen}
	r.own.remember(ev)
	emitter, err := r.full.EventBus().Emitter(&ev)
	if err != nil {
		return
	}
	defer emitter.Close()
	emitter.Emit(ev)
}

// directConnsBefore returns the direct connections to p that were opened before the given time.
func (t *Traversal) directConnsBefore(p peer.ID, when time.Time) []network.Conn {
	return slices.DeleteFunc(t.host.ConnsToPeer(p), func(c network.Conn) bool {
		return isRelayed(c) || !c.Stat().Opened.Before(when)
	})
}

// closeReplaced closes a peer's earlier connections unless they respond about as fast as its new
// one. Replies to the peer are lost until then, and this node would not dial it after a move.
func (t *Traversal) closeReplaced(earlier []network.Conn, by network.Conn) {
	const slack = 100 * time.Millisecond
	start := time.Now()
	if t.overlay.Responds(by, responseTimeout) {
		t.closeDead(earlier, slack+3*time.Since(start))
	}
}

// closeDead closes those of conns that do not respond. libp2p would keep choosing them for new
// streams, and would not dial, until they time out.
func (t *Traversal) closeDead(conns []network.Conn, within time.Duration) {
	var probes sync.WaitGroup
	for _, c := range conns {
		probes.Go(func() { t.overlay.CloseIfDead(c, within) })
	}
	probes.Wait()
}
