package nat

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/protocol/circuitv2/proto"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

const (
	reserveTimeout = 5 * time.Second
	// renewInterval is the longest time between two reservations at one relay, and the longest backoff
	// after failures.
	renewInterval = 10 * time.Minute
	// addrsPerRelay covers QUIC and TCP over IPv4 and IPv6.
	addrsPerRelay = 4
)

// reservations keeps a relay reservation at each of a client's routers.
type reservations struct {
	*Traversal
	wake    job.Signal
	changed job.Broadcast // an attempt has ended

	mu     sync.Mutex
	relays map[peer.ID]*reservation
}

// A reservation is the state for one router.
type reservation struct {
	addrs   []multiaddr.Multiaddr // this host's addresses through the relay; nil without a reservation
	due     time.Time             // when to reserve again
	tried   bool
	backoff job.Backoff
}

// SetRouters sets the members at which this node keeps reservations. It does not block.
func (t *Traversal) SetRouters(routers []peer.ID) {
	r := t.reservations
	r.mu.Lock()
	defer r.mu.Unlock()
	next := map[peer.ID]*reservation{}
	for _, p := range routers {
		if next[p] = r.relays[p]; next[p] == nil {
			next[p] = &reservation{backoff: job.Backoff{Min: time.Second, Max: renewInterval}}
		}
	}
	r.relays = next
	r.wake.Notify()
	t.roamer.wake.Notify()
}

func (r *reservations) routers() []peer.ID {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Collect(maps.Keys(r.relays))
}

// refresh renews the reservation at p, if it is a router. A relay forgets a reservation when the
// connection closes.
func (r *reservations) refresh(p peer.ID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if res := r.relays[p]; res != nil {
		res.due = time.Time{}
		r.wake.Notify()
	}
}

func (r *reservations) run() {
	timer := time.NewTimer(renewInterval)
	defer timer.Stop()
	for {
		select {
		case <-r.wake:
		case <-timer.C:
		case <-r.jobs.Done():
			return
		}
		var attempts sync.WaitGroup
		for p, res := range r.takeDue() {
			attempts.Go(func() { r.reserve(p, res) })
		}
		attempts.Wait()
		r.overlay.AddrsChanged()
		r.changed.Notify()
		timer.Reset(r.untilDue())
	}
}

func (r *reservations) takeDue() map[peer.ID]*reservation {
	r.mu.Lock()
	defer r.mu.Unlock()
	due := maps.Clone(r.relays)
	maps.DeleteFunc(due, func(_ peer.ID, res *reservation) bool { return time.Now().Before(res.due) })
	for _, res := range due {
		res.due = time.Now().Add(renewInterval)
	}
	return due
}

func (r *reservations) untilDue() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	wait := renewInterval
	for _, res := range r.relays {
		wait = min(wait, time.Until(res.due))
	}
	return wait
}

func (r *reservations) reserve(p peer.ID, res *reservation) {
	ctx, cancel := context.WithTimeout(r.jobs.Context(), reserveTimeout)
	defer cancel()
	granted, err := r.host.Reserve(ctx, p)
	var through []multiaddr.Multiaddr
	if err == nil {
		through = r.addrsThrough(p)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	res.addrs, res.tried = through, true
	again := renewInterval
	if err != nil {
		logger.Debugw("a router does not serve as a relay", "peer", p, "error", err)
		again = res.backoff.Next()
	} else if half := time.Until(granted.Expiration) / 2; half > time.Second {
		res.backoff.Reset()
		again = min(again, half)
	}
	if !res.due.IsZero() { // Otherwise refresh was called meanwhile.
		res.due = time.Now().Add(again)
	}
}

// IsRelay reports whether a connected peer serves as a relay.
func (t *Traversal) IsRelay(p peer.ID) bool { return t.host.Serves(p, proto.ProtoIDv2Hop) }

// Reserve makes this host reachable through a connected relay, which is none of its routers. The
// reservation is not renewed, and does not enter the node's record.
func (t *Traversal) Reserve(ctx context.Context, relay peer.ID) error {
	if !t.host.HasTransport(anyCircuit) {
		return errors.New("the host has no relay transport")
	}
	ctx, cancel := context.WithTimeout(ctx, reserveTimeout)
	defer cancel()
	_, err := t.host.Reserve(ctx, relay)
	return err
}

// addrsThrough returns this host's addresses through a relay: one for each transport and IP
// version. An address at which this host has reached the relay comes first.
func (r *reservations) addrsThrough(relay peer.ID) (through []multiaddr.Multiaddr) {
	var all []multiaddr.Multiaddr
	for _, c := range r.host.ConnsToPeer(relay) {
		if c.Stat().Direction == network.DirOutbound {
			all = append(all, c.RemoteMultiaddr())
		}
	}
	all = slices.DeleteFunc(append(all, r.overlay.AddrsOf(relay)...), func(a multiaddr.Multiaddr) bool { return addrs.Short(a) == "" })
	if slices.ContainsFunc(all, manet.IsPublicAddr) {
		all = slices.DeleteFunc(all, func(a multiaddr.Multiaddr) bool { return !manet.IsPublicAddr(a) })
	}
	circuit, seen := multiaddr.StringCast("/p2p/"+relay.String()+"/p2p-circuit"), map[[2]int]bool{}
	for _, a := range all {
		if kind := [2]int{a[0].Code(), a[1].Code()}; !seen[kind] && len(through) < addrsPerRelay {
			seen[kind], through = true, append(through, a.Encapsulate(circuit))
		}
	}
	slices.SortFunc(through, multiaddr.Multiaddr.Compare)
	return through
}

// current returns the relays that hold a reservation, and this host's addresses through them.
func (r *reservations) current() (relays []peer.ID, through []multiaddr.Multiaddr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range slices.Sorted(maps.Keys(r.relays)) {
		if res := r.relays[p]; res.addrs != nil {
			relays, through = append(relays, p), append(through, res.addrs...)
		}
	}
	return relays, through
}

// Relays returns the routers that relay connections to this node.
func (t *Traversal) Relays() []peer.ID {
	relays, _ := t.reservations.current()
	return relays
}

// AwaitReservation waits until a client has tried to reserve at its first router, so that the
// objects it publishes next can be fetched at once.
func (t *Traversal) AwaitReservation(ctx context.Context) {
	r := t.reservations
	r.changed.Await(ctx, func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return t.full == nil || slices.ContainsFunc(slices.Collect(maps.Values(r.relays)), func(res *reservation) bool { return res.tried })
	})
}
