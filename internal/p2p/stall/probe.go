package stall

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/protocol/ping"
	"github.com/multiformats/go-multiaddr"
	"github.com/multiformats/go-multistream"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/addrs"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

const (
	probeProtocol protocol.ID = ping.ID
	// echoSize is the size of a large probe, in bytes. It fills packets in both directions.
	echoSize = 128 * ping.PingSize
	// maxEchoes is the number of checks that may begin with a large probe concurrently.
	maxEchoes = 4
	// minTimeout is how long a probe may take on a path without delay.
	minTimeout = 2 * time.Second
	// minFailures is the number of probes that must fail after the peer has proved reachable.
	minFailures = 2
	// maxHandshakes bounds the addresses that are tried.
	maxHandshakes = 3
	// maxRefusals lets a check outlast the 10 s for which libp2p keeps a silent ping open.
	maxRefusals = 5
	// quicIdleTimeout is the length of the outage that closes a QUIC connection.
	quicIdleTimeout = 30 * time.Second
)

// probeSize selects what a probe proves.
type probeSize uint8

const (
	noProbe    probeSize = iota
	emptyProbe           // a stream is ended and reset, which flow control does not delay
	smallProbe           // a few bytes pass in both directions
	largeProbe           // full packets pass in both directions
	fillProbe            // like largeProbe, but sends full packets over TCP too
)

// hasStalled probes c until it passes data or closes, or until a stall is certain.
func (m *Monitor) hasStalled(c *conn, size probeSize) bool {
	began := time.Now().Add(-2 * sampleInterval)
	before := c.read()
	if !m.firstProbe(c, size) {
		return false
	}
	if streams, _ := m.dataStreams(c); streams == 0 && c.quic && c.read().packetsReceived == before.packetsReceived {
		return false // The peer is most likely dead. Otherwise the search for it replaces c.
	}
	m.Suspect(c.node()) // Its other connections take the same path.
	var (
		failures int
		refusals int
		refused  bool // the last probe
		certain  time.Time
		previous time.Duration
	)
	for refused || failures < minFailures || time.Now().Before(certain) {
		reachable, took := m.reach(c, began)
		if streams, _ := m.dataStreams(c); !reachable && streams == 0 && m.Congested() {
			return false // Further probes would add to the load.
		}
		if !reachable || took > 2*previous+time.Second { // A late response hides an outage.
			failures = 0
		}
		if failures == 0 {
			// An outage may have ended just now. Retransmissions back off exponentially, so the next one
			// comes within as much time again.
			certain = time.Now().Add(time.Since(began))
		}
		progressed, err := m.try(c, largeProbe, took)
		refused = c.isRefusal(progressed, err)
		if refused && refusals < maxRefusals && job.Sleep(m.jobs.Context(), minTimeout) {
			refusals++
			continue
		}
		if !c.isFailure(progressed, err) {
			return false
		}
		if reachable {
			failures++
		}
		previous = took
		logger.Debugw("a probe has failed", "address", c.RemoteMultiaddr(), "reachable", reachable, "handshake", took, "failures", failures)
	}
	return !m.isFlowControlled(c, previous) && !c.IsClosed() && m.jobs.Context().Err() == nil
}

// firstProbe reports whether c fails a probe of the given size. A congested link makes all its
// connections suspect, so large probes take turns, and use at most a fifth of its time.
func (m *Monitor) firstProbe(c *conn, size probeSize) (failed bool) {
	failed = m.fails(c, smallProbe)
	if failed || size == smallProbe || !c.quic {
		return failed
	}
	select {
	case m.echoes <- struct{}{}:
	case <-m.jobs.Done():
		return false
	}
	start := time.Now()
	failed = m.fails(c, largeProbe)
	rest := 4 * time.Since(start)
	if failed {
		rest = 0
	}
	m.jobs.Go(func() {
		job.Sleep(m.jobs.Context(), rest)
		<-m.echoes
	})
	return failed
}

// isFlowControlled reports whether unread streams have used up the window of the whole connection.
// No data passes then, but control frames always do.
func (m *Monitor) isFlowControlled(c *conn, handshake time.Duration) bool {
	if !c.quic {
		return false
	}
	for range 3 {
		if m.fails(c, emptyProbe) {
			return false
		}
	}
	if m.fails(c, smallProbe) {
		return true
	}
	// The small probe also passes if a reader has just resumed, but then so does a large one. Only an
	// echo counts, because the peer may refuse a probe while earlier ones are open.
	progressed, err := m.try(c, largeProbe, handshake)
	logger.Debugw("the last probe has ended", "address", c.RemoteMultiaddr(), "error", err)
	return progressed || err == nil
}

// fails reports whether a probe times out while c makes no progress. Any other error is a response
// or a local failure.
func (m *Monitor) fails(c *conn, size probeSize) bool {
	return c.isFailure(m.try(c, size, 0))
}

// isFailure classifies the result of try; see fails.
func (c *conn) isFailure(progressed bool, err error) bool {
	timeout, ok := errors.AsType[net.Error](err)
	return ok && timeout.Timeout() && !c.IsClosed() && !progressed
}

// isRefusal reports whether the peer has refused a probe, as it does while earlier ones are open at
// its end. Over QUIC, that says nothing about full packets.
func (c *conn) isRefusal(progressed bool, err error) bool {
	reset, ok := errors.AsType[*network.StreamError](err)
	return c.quic && !progressed && ok && reset.Remote && reset.ErrorCode == network.StreamResourceLimitExceeded
}

// try sends a probe with a timeout, and reports whether c has made progress meanwhile.
func (m *Monitor) try(c *conn, size probeSize, handshake time.Duration) (progressed bool, err error) {
	before := c.read()
	// A probe takes turns with the other streams, at two packets per round trip in the worst case.
	streams, _ := m.dataStreams(c)
	ctx, cancel := context.WithTimeout(m.jobs.Context(), minTimeout+2*handshake+time.Duration(6+3*streams)*before.rtt)
	defer cancel()
	err = c.probe(ctx, size)
	return c.progressed(before, c.read()), err
}

// probe sends a probe, and waits for the response or the deadline of ctx.
func (c *conn) probe(ctx context.Context, size probeSize) error {
	s, err := c.NewStream(ctx)
	if err != nil {
		if c.quic {
			return nil // QUIC waits only for the peer's limit on streams.
		}
		return err
	}
	// Over TCP, a reset waits for space in the socket, so it must not run in this goroutine.
	context.AfterFunc(ctx, func() {
		s.SetDeadline(time.Now())
		s.ResetWithError(network.StreamNoError)
	})
	if err := c.exchange(s, size); err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	return nil
}

func (c *conn) exchange(s network.Stream, size probeSize) error {
	if err := s.SetProtocol(probeProtocol); err != nil {
		return err
	}
	if size == emptyProbe {
		s.CloseWrite()
		_, err := s.Read(make([]byte, 1))
		return err
	}
	err := multistream.SelectProtoOrFail(probeProtocol, s)
	if err != nil || size == smallProbe || (size == largeProbe && !c.quic) { // In TCP, nothing overtakes a lost packet.
		return err
	}
	echo := make([]byte, echoSize)
	if _, err := s.Write(echo); err != nil {
		return err
	}
	_, err = io.ReadFull(s, echo)
	return err
}

// reach reports whether a new connection could replace c, and how long its handshake takes.
func (m *Monitor) reach(c *conn, stalledSince time.Time) (ok bool, took time.Duration) {
	p := c.node()
	if c.quic && m.overlay.IsClient(p) {
		// It dials again or is reached through a relay, so any proof that it is running will do.
		return time.Since(stalledSince) > quicIdleTimeout || !m.fails(c, smallProbe), 0
	}
	priority, at := env.Background, m.addrsBeside(p, c, multiaddr.P_TCP)
	streams, _ := m.dataStreams(c)
	if streams > 0 {
		priority = env.Required
	}
	// A silent TCP connection usually has a dead peer, to which a QUIC handshake sends 13 kB. If it
	// carries only links, the search for that peer tries QUIC.
	if c.quic || streams > 0 || len(at) == 0 {
		at = append(at, m.addrsBeside(p, c, multiaddr.P_UDP)...)
	}
	return m.handshake(p, at, priority)
}

// addrsBeside returns the TCP or UDP addresses of p that may take the same path as c.
func (m *Monitor) addrsBeside(p peer.ID, c network.Conn, transport int) []multiaddr.Multiaddr {
	all, remote := m.overlay.AddrsOf(p), addrs.Remote(c)
	if c.Stat().Direction == network.DirOutbound {
		all = append(all, remote)
	}
	all = slices.DeleteFunc(multiaddr.Unique(all), func(a multiaddr.Multiaddr) bool {
		return len(a) < 2 || a[1].Code() != transport || addrs.IsRelayed(a)
	})
	return slices.DeleteFunc(all, func(a multiaddr.Multiaddr) bool {
		return !addrs.IsName(a) && addrs.IP(a) != addrs.IP(remote)
	})
}

// handshake reports whether p completes a handshake at one of the addresses, and how long it takes.
func (m *Monitor) handshake(p peer.ID, at []multiaddr.Multiaddr, priority env.Priority) (ok bool, took time.Duration) {
	for _, a := range at[:min(len(at), maxHandshakes)] {
		found, took, err := m.overlay.PeerAt(m.jobs.Context(), p, a, priority)
		if err == nil && found == p {
			return true, took
		}
	}
	return false, 0
}
