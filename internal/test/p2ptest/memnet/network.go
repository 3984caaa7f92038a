// Package memnet is an in-memory libp2p transport for tests in a synctest bubble. It stands in for
// QUIC, with the same addresses, but has no packets, encryption or keepalives, so idle virtual time
// costs no CPU.
//
// It models what the layers above can observe of QUIC: latency, a handshake of one round trip, flow
// control and resets per stream, the limit on open streams, and the handshake and idle timeouts. It
// does not model packet loss or bandwidth. At a TCP address, it also refuses a dial if the host can
// be reached but does not listen.
package memnet

import (
	"sync"
	"time"
)

// The timeouts and limits of go-libp2p's QUIC transport.
const (
	handshakeTimeout = 5 * time.Second
	idleTimeout      = 30 * time.Second
	maxStreams       = 256       // that one end may have open on a connection
	streamWindow     = 512 << 10 // unread bytes at which a writer blocks
)

// Network connects the transports of the hosts in one bubble.
type Network struct {
	*Faults
	latency func(from, to int) time.Duration

	mu        sync.Mutex           // guards all listeners, connections and streams
	listeners map[string]*listener // by address
	conns     map[*conn]struct{}   // open connection ends
	owners    map[string]int       // by IP address, the index of the host that has listened there last
}

// New returns a network without hosts. latency returns the one-way delay between two hosts, by
// their indexes. It must not call the Network.
func New(latency func(from, to int) time.Duration) *Network {
	n := &Network{latency: latency, listeners: map[string]*listener{}, conns: map[*conn]struct{}{}, owners: map[string]int{}}
	n.Faults = &Faults{
		changed: n.faultsChanged, crashed: map[int]bool{}, cut: map[[2]int]bool{},
		firewalls: map[int]map[int]bool{}, partitions: map[int]int{},
	}
	return n
}

// faultsChanged resumes delivery on healed paths and starts the idle timeout on broken ones.
func (n *Network) faultsChanged() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		c.updateIdleTimer()
		c.schedule()
	}
}
