// Package memnet is an in-memory libp2p transport for tests in a synctest bubble. It stands in for
// QUIC, with the same addresses, but has no packets, encryption or keepalives, so idle virtual time
// costs no CPU.
//
// It models what the layers above can observe of QUIC: latency, a handshake of one round trip, flow
// control and resets per stream, the limit on open streams, and the handshake and idle timeouts. It
// does not model packet loss or bandwidth.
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

// Paths describes the network between hosts, which it identifies by index. Its methods must not
// call the Network.
type Paths interface {
	// Latency returns the one-way delay between two hosts.
	Latency(from, to int) time.Duration
	// Send reports whether a packet would get from one host to another now.
	Send(from, to int) bool
}

// Network connects the transports of the hosts in one bubble.
type Network struct {
	paths Paths

	mu        sync.Mutex           // guards all listeners, connections and streams
	listeners map[string]*listener // by address
	conns     map[*conn]struct{}   // open connection ends
}

// New returns a network without hosts.
func New(paths Paths) *Network {
	return &Network{paths: paths, listeners: map[string]*listener{}, conns: map[*conn]struct{}{}}
}

// PathsChanged must be called when Paths.Send changes its result for connected hosts. It resumes
// delivery on healed paths and starts the idle timeout on broken ones.
func (n *Network) PathsChanged() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		c.updateIdleTimer()
		c.schedule()
	}
}
