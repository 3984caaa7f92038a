package stall

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/multiformats/go-multiaddr"

	"github.com/tapestry-dolr/tapestry/internal/base/health"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// ConditionKind is the kind of the condition that a Monitor reports.
const ConditionKind = "transport_fallback"

const (
	// reconnectTimeout is how long a fallback outlasts the last TCP connection to its peer.
	reconnectTimeout = 30 * time.Second
	// retestInterval is the time between two QUIC handshakes that test whether a path has recovered.
	retestInterval = 30 * time.Second
	// fallbackTTL is how long a fallback outlasts its evidence. The paths to clients and to peers
	// without QUIC cannot be tested.
	fallbackTTL = 10 * time.Minute
	// maxNamed is the number of addresses that the condition lists.
	maxNamed = 3
)

// A fallback follows a peer whose connection has ended, for as long as TCP is used in its place.
// Its fields are guarded by Monitor.mu.
type fallback struct {
	restore func() // ends the use of small segments; nil unless the path is known to be faulty
	addr    string // the peer's IP address while the fallback is in force
	expires time.Time
}

// replace closes a stalled connection. The next dial needs no advice on the transport: a QUIC
// handshake succeeds only if its padded packets pass, and the connection starts with that size.
func (m *Monitor) replace(c *conn) {
	logger.Warnw("replacing a connection that passes no data", "peer", c.node(), "address", c.RemoteMultiaddr())
	if c.owner != m.network || c.node() != c.RemotePeer() { // Its user falls back to the host's.
		c.Close()
		return
	}
	m.mu.Lock()
	m.confirm(m.follow(c.RemotePeer()), c)
	m.mu.Unlock()
	m.expectRedial()
	c.Close()
	m.overlay.Redial(m.jobs.Context(), c.RemotePeer())
}

// expectRedial limits the segments of inbound connections for as long as a peer needs to reconnect.
func (m *Monitor) expectRedial() {
	restore := tcpOf(m.network).limitInbound()
	started := m.jobs.Go(func() {
		job.Sleep(m.jobs.Context(), reconnectTimeout)
		restore()
	})
	if !started {
		restore()
	}
}

// closed handles the end of c, which the peer may have replaced. The caller must hold m.mu.
func (m *Monitor) closed(c *conn) {
	if c.quic && m.overlay.Knows(c.RemotePeer()) {
		m.follow(c.RemotePeer())
	}
}

// follow returns the fallback for p, starting it if necessary. The caller must hold m.mu.
func (m *Monitor) follow(p peer.ID) *fallback {
	f := m.fallbacks[p]
	if f != nil {
		return f
	}
	f = &fallback{expires: time.Now().Add(fallbackTTL)}
	m.fallbacks[p] = f
	m.jobs.Go(func() {
		m.awaitRecovery(p, f)
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.fallbacks, p)
		if f.restore != nil {
			f.restore()
		}
	})
	return f
}

// confirm records that the path of c is faulty. The caller must hold m.mu.
func (m *Monitor) confirm(f *fallback, c network.Conn) {
	f.expires = time.Now().Add(fallbackTTL)
	if f.restore == nil {
		f.restore = tcpOf(m.network).useSmallSegments(addrs.IP(c.RemoteMultiaddr()))
	}
}

func (m *Monitor) hasExpired(f *fallback) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Now().After(f.expires)
}

// awaitRecovery returns when a QUIC handshake with p succeeds, f expires, or TCP has not been in
// use for reconnectTimeout.
func (m *Monitor) awaitRecovery(p peer.ID, f *fallback) {
	var testedAt time.Time
	for seen := time.Now(); time.Since(seen) < reconnectTimeout && !m.hasExpired(f) && job.Sleep(m.jobs.Context(), sampleInterval); {
		conns := m.directConns(p)
		if len(conns) == 0 || slices.ContainsFunc(conns, isQUIC) {
			m.setInForce(f, nil, false)
			continue
		}
		seen = time.Now()
		m.setInForce(f, conns[0], false)
		if time.Since(testedAt) < retestInterval || m.overlay.IsClient(p) {
			continue
		}
		isFirstTest := testedAt.IsZero()
		testedAt = time.Now()
		at := m.addrsBeside(p, conns[0], multiaddr.P_UDP)
		if works, _ := m.handshake(p, at, env.Background); works {
			return
		}
		quicFailed := len(at) > 0 && !conns[0].IsClosed()
		m.setInForce(f, conns[0], quicFailed)
		if quicFailed && isFirstTest {
			m.testAllSegments(p)
		}
	}
}

func (m *Monitor) directConns(p peer.ID) []network.Conn {
	return slices.DeleteFunc(m.network.ConnsToPeer(p), func(c network.Conn) bool { return addrs.IsRelayed(c.RemoteMultiaddr()) })
}

// testAllSegments tests each TCP connection to p. There are two if both ends have dialed.
func (m *Monitor) testAllSegments(p peer.ID) {
	for _, c := range slices.DeleteFunc(m.directConns(p), isQUIC) {
		m.testSegments(c)
	}
}

// testSegments sends full segments over a TCP connection, which may have been opened before its
// path was known to be faulty. If they do not pass and c carries only links, it is replaced: the
// failure detector would need long to notice a loss in one direction.
func (m *Monitor) testSegments(c network.Conn) {
	m.mu.Lock()
	watched := m.conns[c]
	m.mu.Unlock()
	if watched == nil {
		return
	}
	began, before := time.Now(), watched.read()
	ctx, cancel := context.WithTimeout(m.jobs.Context(), minTimeout+6*before.rtt)
	defer cancel()
	watched.probe(ctx, fillProbe) // The counters tell the result.
	if ctx.Err() != context.DeadlineExceeded || watched.read().sent-before.sent < fullPacket {
		return
	}
	// A handshake rules out an outage, unless that has just ended; see hasStalled.
	reachable, _ := m.reach(watched, time.Now())
	if !reachable || !job.Sleep(m.jobs.Context(), time.Since(began)) {
		return
	}
	after := watched.read()
	dropped := after.acks-before.acks < fullPacket && !after.windowFull
	if streams, _ := m.dataStreams(watched); dropped && streams == 0 && !c.IsClosed() {
		m.replace(watched)
	}
}

// setInForce records the TCP connection that is in use, or nil, and whether QUIC has just failed.
func (m *Monitor) setInForce(f *fallback, c network.Conn, quicFailed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if quicFailed {
		m.confirm(f, c)
	}
	f.addr = ""
	if c != nil && f.restore != nil {
		f.addr = addrs.IP(c.RemoteMultiaddr()).String()
	}
}

// Conditions returns a warning if TCP is in use in place of a stalled connection.
func (m *Monitor) Conditions() []health.Condition {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []string
	for _, f := range m.fallbacks {
		if f.addr != "" {
			all = append(all, f.addr)
		}
	}
	if len(all) == 0 {
		return nil
	}
	slices.Sort(all)
	all = slices.Compact(all)
	names := strings.Join(all[:min(len(all), maxNamed)], ", ")
	if len(all) > maxNamed {
		names += fmt.Sprintf(" and %d more", len(all)-maxNamed)
	}
	return []health.Condition{{
		Kind: ConditionKind, Severity: health.Warning,
		Text: "fell back to TCP for " + names + ": the path's MTU has shrunk, or UDP is blocked",
		Fix:  "let UDP and ICMP pass, and give tunnels an MTU of at least 1328; until then, transfers may be slower",
	}}
}
