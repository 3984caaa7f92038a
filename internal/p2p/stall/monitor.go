// Package stall replaces connections that no longer pass data, although their peer is reachable.
//
// quic-go never lowers its packet size, and Linux lowers that of TCP only on an ICMP error. When
// the path MTU falls, small packets keep such a connection open indefinitely. A Monitor works in
// three steps, none of which needs more from the peer than libp2p's ping:
//
//	suspicion.go   the transport's counters suggest a stall; this sends nothing
//	probe.go       probes keep failing while new handshakes with the peer succeed
//	fallback.go    the connection is closed, and the peer is dialed again
//
// The same counters show when the host's link is congested (congestion.go), and when a connection
// keeps retransmitting data that has arrived (spurious.go).
// See docs/design/connections.md#stalled-connections.
package stall

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	logging "github.com/ipfs/go-log/v2"
	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/identify"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

var logger = logging.Logger("tapestry/net")

const (
	// sampleInterval is the time between two readings of a connection's counters.
	sampleInterval = time.Second
	// minStreamAge is the age from which a stream may cause a probe. Most end earlier.
	minStreamAge = 2 * time.Second
	// echoInterval is the minimum time between two large probes of a working connection.
	echoInterval = 5 * time.Second
)

// Overlay is the node on whose behalf a Monitor works.
type Overlay interface {
	// LinkProtocol returns the protocol of the streams that are open even when the node is idle.
	LinkProtocol() protocol.ID
	// Knows reports whether p is a node or a seed. Connections to other peers are left alone.
	Knows(p peer.ID) bool
	// IsClient reports whether p is a client, which may not accept connections.
	IsClient(p peer.ID) bool
	// AddrsOf returns the addresses at which p may be dialed.
	AddrsOf(p peer.ID) []multiaddr.Multiaddr
	// PeerAt identifies the host at a by a handshake that leaves no connection. It waits for the
	// dial scheduler, and fails immediately while the address is in backoff. took excludes the wait.
	PeerAt(ctx context.Context, want peer.ID, a multiaddr.Multiaddr, priority env.Priority) (p peer.ID, took time.Duration, err error)
	// Redial connects to p.
	Redial(ctx context.Context, p peer.ID)
}

// A Monitor watches the connections of a node. It is safe for concurrent use.
type Monitor struct {
	network   network.Network
	overlay   Overlay
	jobs      *job.Group
	added     job.Signal
	echoes    chan struct{} // semaphore; see firstProbe
	resamples chan struct{} // semaphore; see resampleRTT

	congestedAt atomic.Pointer[time.Time]

	mu        sync.Mutex
	conns     map[network.Conn]*conn
	fallbacks map[peer.ID]*fallback
}

// A conn is a watched connection.
type conn struct {
	network.Conn
	owner     network.Network
	quic      bool
	read      func() counters
	delegator atomic.Pointer[peer.ID] // see Monitor.Delegated

	resampledAcks atomic.Int64 // the value of counters.acks at the last resampleRTT

	// The following fields are guarded by Monitor.mu.
	suspicion
	streams  int // data streams at the last sample
	checking bool
	gone     bool // it has closed
}

// node returns the peer ID of the node at the other end.
func (c *conn) node() peer.ID {
	if p := c.delegator.Load(); p != nil {
		return *p
	}
	return c.RemotePeer()
}

// NewMonitor returns a monitor for a node's host, whose goroutines will run in jobs. If n is nil,
// it has only the connections that Watch adds.
func NewMonitor(n network.Network, overlay Overlay, jobs *job.Group) *Monitor {
	return &Monitor{
		network: n, overlay: overlay, jobs: jobs, added: job.NewSignal(),
		echoes: make(chan struct{}, maxEchoes), resamples: make(chan struct{}, maxResamples),
		conns: map[network.Conn]*conn{}, fallbacks: map[peer.ID]*fallback{},
	}
}

// Start starts the background work, which ends with the job group.
func (m *Monitor) Start() {
	if m.network != nil {
		m.Watch(m.network)
	}
	m.jobs.Go(m.run)
}

// Watch adds the connections of another host of the node. They are closed, but not redialed.
func (m *Monitor) Watch(n network.Network) {
	notifiee := &network.NotifyBundle{ConnectedF: m.add, DisconnectedF: m.remove}
	n.Notify(notifiee)
	m.jobs.Go(func() {
		<-m.jobs.Done()
		n.StopNotify(notifiee)
	})
	for _, c := range n.Conns() {
		m.add(n, c)
	}
}

// add watches c if its transport has counters.
func (m *Monitor) add(n network.Network, c network.Conn) {
	read := quicCounters(c)
	if read == nil {
		read = tcpOf(n).counters(c)
	}
	if read == nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.conns[c] = &conn{Conn: c, owner: n, quic: isQUIC(c), read: read, last: read(), gone: c.IsClosed()}
	m.added.Notify()
}

// remove has the next sample drop c. Asking each connection whether it has closed would take half
// of the monitor's time.
func (m *Monitor) remove(_ network.Network, c network.Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if watched := m.conns[c]; watched != nil {
		watched.gone = true
	}
}

// Delegated records that c comes from a second host of the node p.
func (m *Monitor) Delegated(c network.Conn, p peer.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if watched := m.conns[c]; watched != nil {
		watched.delegator.Store(&p)
	}
}

// Suspect has the connections to p checked, because it has stopped responding. It does not block.
func (m *Monitor) Suspect(p peer.ID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.conns {
		if c.node() == p {
			c.smallDue, c.largeDue = true, true
		}
	}
}

func (m *Monitor) run() {
	for {
		select {
		case <-m.added:
		case <-m.jobs.Done():
			return
		}
		for more := true; more && job.Sleep(m.jobs.Context(), sampleInterval); {
			more = m.sample()
		}
	}
}

// sample starts the checks that are due, and reports whether any connection remains.
func (m *Monitor) sample() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	var count census
	for _, c := range m.conns {
		if c.gone {
			delete(m.conns, c.Conn)
			m.closed(c)
			continue
		}
		now := c.read()
		if c.quic {
			count.add(c.last, now)
			m.endLoop(c, now)
		}
		if now != c.last || c.streams > 0 { // A stream cannot begin without a packet.
			var newest time.Time
			c.streams, newest = m.dataStreams(c)
			c.update(now, newest)
		}
		if size := c.due(); size != noProbe && !c.checking {
			c.checking = true
			m.jobs.Go(func() { m.check(c, size) })
		}
	}
	if count.congested() {
		m.congestedAt.Store(new(time.Now()))
	}
	return len(m.conns) > 0
}

// dataStreams counts the streams of c other than links, probes and identify, and returns when the
// newest one reached minStreamAge.
func (m *Monitor) dataStreams(c *conn) (count int, newest time.Time) {
	for _, s := range c.GetStreams() {
		switch s.Protocol() {
		case m.overlay.LinkProtocol(), probeProtocol, identify.ID, identify.IDPush:
			continue
		}
		count++
		if opened := s.Stat().Opened.Add(minStreamAge); opened.After(newest) && opened.Before(time.Now()) {
			newest = opened
		}
	}
	return count, newest
}

// check replaces c if it has stalled.
func (m *Monitor) check(c *conn, size probeSize) {
	if m.overlay.Knows(c.node()) && m.hasStalled(c, size) {
		m.replace(c)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	c.checking = false
	c.checked(size)
}
