package nodehost

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/peerstore"
	"github.com/libp2p/go-libp2p/core/sec"
	"github.com/libp2p/go-libp2p/core/transport"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
)

// A probe of a program's host is an ordinary dial of one address under a random peer ID. So the
// host's gater, resolver, transports and limits apply. The handshake fails with an error that names
// the peer at that address.

const (
	// maxRacing is the number of a peer's addresses that are probed at a time. By default, libp2p
	// allows eight connections per IP address, and the peer needs one of them to return.
	maxRacing = 4
	// raceStagger is the delay between the starts of those probes.
	raceStagger = 100 * time.Millisecond
	// raceTurn is how long a probe may keep another from starting. The first has no such limit.
	raceTurn = 1300 * time.Millisecond
)

func (h *shared) Probe(ctx context.Context, want peer.ID, a multiaddr.Multiaddr) (peer.ID, error) {
	err := errConnected
	if want == "" || h.canProbe(a) {
		if err := h.checkGater(want); err != nil {
			return "", err
		}
		var p peer.ID
		if p, err = h.probe(ctx, want, a); err == nil || want == "" || !isInconclusive(err) {
			return p, err
		}
	}
	if len(h.ConnsToPeer(want)) > 0 { // A dial would return that connection, which may be dead.
		return "", err
	}
	h.AddAddrs(want, []multiaddr.Multiaddr{a}, peerstore.TempAddrTTL)
	if _, err := h.dialAndNote(ctx, want); err != nil {
		return "", err
	}
	return want, nil
}

var errConnected = errors.New("the host has a connection already, and cannot test another")

// needsPeerID reports whether a leads nowhere under a random peer ID.
func needsPeerID(a multiaddr.Multiaddr) bool { return addrs.IsRelayed(a) || isDNSAddr(a) }

func isDNSAddr(a multiaddr.Multiaddr) bool { return len(a) > 0 && a[0].Code() == multiaddr.P_DNSADDR }

// canProbe is also false while the detector sees a black hole, which only a real connection ends.
func (h *shared) canProbe(a multiaddr.Multiaddr) bool {
	return h.swarm != nil && !needsPeerID(a) && !(isWatched(a) && h.reserve.isBlocked())
}

// checkGater fails if the host's gater forbids dials to p, which may be empty. The swarm asks the
// gater before it looks at the context, so this sends nothing.
func (h *shared) checkGater(p peer.ID) error {
	if p == "" {
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if _, err := h.swarm.DialPeer(ctx, p); errors.Is(err, swarm.ErrGaterDisallowedConnection) {
		return err
	}
	return nil
}

// isInconclusive reports whether a dial of the peer itself may succeed after a probe has failed
// with err. A gater may allow only known peers, and some transports do not name the wrong peer.
func isInconclusive(err error) bool {
	switch {
	case errors.Is(err, swarm.ErrDialRefusedBlackHole):
		return true
	case errors.As(err, new(net.Error)), errors.As(err, new(syscall.Errno)), errors.As(err, new(sec.ErrPeerIDMismatch)):
		return false
	case errors.Is(err, context.Canceled), errors.Is(err, swarm.ErrNoGoodAddresses), errors.Is(err, swarm.ErrNoTransport):
		return false
	}
	return !strings.Contains(err.Error(), "limit exceeded") // The limits per IP address have no error type.
}

// probe returns the peer at a. If a is a name with several, it prefers want.
func (h *shared) probe(ctx context.Context, want peer.ID, a multiaddr.Multiaddr) (p peer.ID, err error) {
	_, skipsResolver := h.transportFor(a).(transport.SkipResolver)
	switch {
	case !addrs.IsName(a):
		p, err = h.probeIP(ctx, want, a)
	case addrs.Short(a) != "" && !skipsResolver:
		p, err = h.probeName(ctx, want, a)
	default: // Its transport may need the name, as for a certificate.
		h.reserve.failed(countWatched([]multiaddr.Multiaddr{a}), nil)
		p, err = h.probeInSwarm(ctx, want, a)
	}
	if err == nil {
		h.note(p, responded, nil)
	}
	return p, err
}

// probeIP bypasses the swarm if the program has consented, or if the reserve is low. An outage of
// any length then leaves the black hole detector as it is. The gater still decides.
func (h *shared) probeIP(ctx context.Context, want peer.ID, a multiaddr.Multiaddr) (p peer.ID, err error) {
	burst := maxFailureBurst
	if past, _ := h.histories.Peek(want); past.worked != nil && !a.Equal(past.worked) && multiaddr.Contains(past.stale, a) {
		burst = maxStaleBurst
	}
	affordable := h.failures.spend(a, 1, burst)
	if !affordable {
		return "", ErrProbeRate
	}
	defer func() {
		if err == nil {
			h.failures.spend(a, -1, maxFailureBurst)
		}
	}()
	direct := h.consent || (isWatched(a) && !h.reserve.take())
	if direct && h.swarm != nil && h.swarm.CanDial(cmp.Or(want, nobody), a) {
		return h.handshake(ctx, a)
	}
	return h.probeInSwarm(ctx, want, a) // If the swarm has just refused a, this tells why.
}

// probeName probes the IP addresses of a name one by one, because a dial of the name would report
// nothing until the silent ones have timed out. The host resolves a name without a transport like
// any other, and then lists the results as addresses that it cannot dial.
func (h *shared) probeName(ctx context.Context, want peer.ID, a multiaddr.Multiaddr) (peer.ID, error) {
	results, err := h.dialUnknown(ctx, a[:1])
	if len(results) == 0 {
		return "", fmt.Errorf("resolving %s: %w", a[0].Value(), err)
	}
	var targets []multiaddr.Multiaddr
	for _, r := range results {
		targets = append(targets, r.Address.Encapsulate(a[1:]))
	}
	p, failures := race(ctx, want, targets, func(ctx context.Context, a multiaddr.Multiaddr) (peer.ID, error) { return h.probeIP(ctx, want, a) })
	if p == "" && len(failures) > 0 {
		return "", failures[0].Cause
	}
	if p == "" {
		return "", ctx.Err()
	}
	return p, nil
}

func (h *shared) probeInSwarm(ctx context.Context, want peer.ID, a multiaddr.Multiaddr) (p peer.ID, err error) {
	results, err := h.dialUnknown(ctx, a)
	for _, r := range results {
		if mismatch, ok := errors.AsType[sec.ErrPeerIDMismatch](r.Cause); ok && (p == "" || mismatch.Actual == want) {
			p = mismatch.Actual
		}
	}
	switch {
	case p != "":
		return p, nil
	case len(results) == 0:
		return "", err
	case errors.Is(err, swarm.ErrNoGoodAddresses):
		return "", fmt.Errorf("%w: %w", swarm.ErrNoGoodAddresses, results[0].Cause)
	}
	return "", results[0].Cause
}

// dialUnknown dials a under a random peer ID, which always fails. It returns the errors of the
// addresses that the host has made of a.
func (h *shared) dialUnknown(ctx context.Context, a multiaddr.Multiaddr) ([]swarm.TransportError, error) {
	text := rand.Text()
	id := peer.ID(append([]byte{0, byte(len(text))}, text...)) // an identity multihash
	h.AddAddrs(id, []multiaddr.Multiaddr{a}, peerstore.TempAddrTTL)
	defer h.host.Peerstore().ClearAddrs(id)
	_, err := h.host.Network().DialPeer(ctx, id)
	h.reserve.failed(0, err)
	dial, ok := errors.AsType[*swarm.DialError](err)
	if !ok {
		return nil, cmp.Or(err, errUnauthenticated)
	}
	return dial.DialErrors, cmp.Or(dial.Cause, err)
}

// race probes addresses in their order. It ends when want has responded, or any peer if want is
// empty. Otherwise it returns some other peer that has responded, if there is one.
func race(ctx context.Context, want peer.ID, targets []multiaddr.Multiaddr, probe func(context.Context, multiaddr.Multiaddr) (peer.ID, error)) (found peer.ID, failures []swarm.TransportError) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var all sync.WaitGroup
	slots := make(chan struct{}, maxRacing)
	for i, a := range targets {
		if i > 0 {
			job.Sleep(ctx, raceStagger)
		}
		if slots <- struct{}{}; ctx.Err() != nil {
			break
		}
		all.Go(func() {
			defer func() { <-slots }()
			turn, end := context.WithCancel(ctx)
			defer end()
			if i > 0 && i+maxRacing-1 < len(targets) {
				defer time.AfterFunc(raceTurn, end).Stop()
			}
			p, err := probe(turn, a)
			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil && turn.Err() != nil:
				failures = append(failures, swarm.TransportError{Address: a, Cause: cmp.Or(ctx.Err(), context.DeadlineExceeded)})
			case err != nil:
				failures = append(failures, swarm.TransportError{Address: a, Cause: err})
			case p == want || want == "":
				found = p
				cancel()
			default:
				found = cmp.Or(found, p)
			}
		})
	}
	all.Wait()
	return found, failures
}
