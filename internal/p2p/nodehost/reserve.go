package nodehost

import (
	"errors"
	"sync"
	"time"

	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multiaddr"
	manet "github.com/multiformats/go-multiaddr/net"
)

const (
	// libp2p refuses dials to public UDP or IPv6 addresses unless minSuccesses of the last 100 have
	// succeeded.
	minSuccesses = 5
	// maxFailures is how many of those 100 the node may waste. The rest is for the program, and for
	// the dials in flight.
	maxFailures = 40
	// onlineTTL is how long an outbound connection shows that the host is not in an outage.
	onlineTTL = time.Minute
)

// A reserve counts the failures that the node has added to libp2p's black hole detector. It is safe
// for concurrent use.
type reserve struct {
	mu       sync.Mutex
	failures [minSuccesses]int // after each of the latest successes, the newest first
	blocked  bool              // the detector has refused a dial since the last success
	onlineAt time.Time         // of the last outbound connection, to any address
}

// isWatched reports whether the detector counts a dial to a.
func isWatched(a multiaddr.Multiaddr) bool {
	for _, c := range a {
		switch c.Code() {
		case multiaddr.P_UDP, multiaddr.P_IP6, multiaddr.P_DNS6, multiaddr.P_DNS, multiaddr.P_DNSADDR:
			return manet.IsPublicAddr(a)
		}
	}
	return false
}

func countWatched(all []multiaddr.Multiaddr) int {
	return len(multiaddr.FilterAddrs(all, isWatched))
}

// succeeded records an outbound connection of the node or of the program.
func (r *reserve) succeeded(to multiaddr.Multiaddr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.onlineAt = time.Now()
	if isWatched(to) {
		copy(r.failures[1:], r.failures[:])
		r.failures[0], r.blocked = 0, false
	}
}

// failed records handshakes that have ended with err.
func (r *reserve) failed(handshakes int, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures[0] = min(r.failures[0]+handshakes, maxFailures)
	r.blocked = r.blocked || errors.Is(err, swarm.ErrDialRefusedBlackHole)
}

// take records one failure in advance, unless the reserve is low.
func (r *reserve) take() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sum() >= maxFailures {
		return false
	}
	r.failures[0]++
	return true
}

func (r *reserve) sum() (n int) {
	for _, failures := range r.failures {
		n += failures
	}
	return n
}

// suggestsOutage reports whether the reserve is low, and no dial of any kind has succeeded lately.
// A host whose network does block UDP always has a low reserve.
func (r *reserve) suggestsOutage() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.sum() >= maxFailures && time.Since(r.onlineAt) >= onlineTTL
}

func (r *reserve) isBlocked() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.blocked
}
