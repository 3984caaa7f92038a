package mux

import (
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

const (
	// probeDelay is the length of the silence after which a client that has sent something pings.
	probeDelay = 150 * time.Millisecond
	// probeTimeout, plus two round trips, is the silence after a ping that makes a server
	// unresponsive. It allows for one retransmission.
	probeTimeout = 400 * time.Millisecond
	// clientTimeout is the silence at which a server closes a path.
	clientTimeout = 30 * time.Second
	// lingerTimeout replaces clientTimeout once the server has ended the session.
	lingerTimeout = 3 * time.Second
	// A peer has endTimeout to react to frameEnd.
	endTimeout = 10 * time.Second

	// The intervals between pings, with and without open connections.
	pingInterval     = 2 * time.Second
	idlePingInterval = 10 * time.Second
	// warmupPings are sent probeDelay apart, because the first samples are often too high.
	warmupPings = 3
	// rttSamples is the number of samples of which Status.RTT is the minimum. The minimum excludes
	// most of the queueing delay.
	rttSamples = 5
)

// probe is the state of the pings on a path.
type probe struct {
	received atomic.Uint64 // bytes
	sent     job.Signal    // a connection has sent something
	pong     job.Signal    // the current ping has been answered
	probeNow job.Signal    // see Channel.Probe

	number   uint32    // random, so that a server cannot answer early to appear near
	pingedAt time.Time // zero if no ping is outstanding
}

// watchServer pings the server until the path ends.
func (p *path) watchServer() error {
	for probed := false; ; probed = p.awaitPingDue() {
		if err := p.ping(); err != nil {
			return err
		}
		if probed {
			p.session.locked(p.session.notifyChannels)
		}
	}
}

func (p *path) sendPing() {
	p.number = rand.Uint32()
	p.pingedAt = time.Now()
	p.send(frame{typ: framePing, value: p.number})
}

// ping sends a ping and waits for the pong. Any byte proves that the server is alive, because the
// pong may be queued behind data. It fails if this path stays silent while others work.
func (p *path) ping() error {
	s := p.session
	s.mu.Lock()
	s.acknowledgeAll()
	p.sendPing()
	timeout := probeTimeout + 2*s.status.RTT
	s.mu.Unlock()
	for silence := time.Duration(0); silence < ServerTimeout; {
		onPath, onAll := p.received.Load(), s.received.Load()
		select {
		case <-p.pong:
			return nil
		case <-p.ctx.Done():
			return errEnded
		case <-time.After(timeout):
		}
		s.during(p.ctx, func() {
			switch {
			case p.received.Load() != onPath:
				silence = 0
			case p == s.main && s.received.Load() == onAll:
				s.beginOutage(timeout)
			case s.outage == nil:
				silence += timeout
			}
		})
	}
	return ErrUnresponsive
}

// awaitPingDue waits for the ping interval, or until the server falls silent after a connection has
// sent something. It reports whether Probe has ended the wait.
func (p *path) awaitPingDue() (probed bool) {
	select {
	case <-time.After(p.pingInterval()):
		return false
	case <-p.ctx.Done():
		return false
	case <-p.probeNow:
		return true
	case <-p.sent:
	}
	for due := time.Now().Add(pingInterval); !probed && time.Now().Before(due); {
		before := p.received.Load()
		select {
		case <-p.ctx.Done():
			return false
		case <-p.probeNow:
			probed = true
		case <-time.After(probeDelay):
			if p.received.Load() == before {
				return false
			}
		}
	}
	p.sent.Notify() // The path is busy: take an RTT sample, and then keep watching.
	return probed
}

func (p *path) pingInterval() time.Duration {
	s := p.session
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case p == s.main && len(s.samples) < warmupPings:
		return probeDelay
	case len(s.conns) > 0:
		return pingInterval
	}
	return idlePingInterval
}

// acknowledgeAll goes with each ping and pong, so that idle connections retain no data.
func (s *Session) acknowledgeAll() {
	for c := range s.unacked {
		c.acknowledge()
	}
}

// handlePing answers a ping. A server needs the round-trip time for its windows, so it adds a ping
// of its own at first, and while it receives data.
func (p *path) handlePing(number uint32) {
	s := p.session
	if s.isServer() && p == s.main && p.pingedAt.IsZero() && (len(s.samples) < warmupPings || len(s.unacked) > 0) {
		p.sendPing()
	}
	s.acknowledgeAll()
	p.send(frame{typ: framePong, value: number})
}

func (p *path) handlePong(number uint32) {
	if p.pingedAt.IsZero() || number != p.number {
		return
	}
	if s := p.session; p == s.main {
		s.samples = append(s.samples[max(0, len(s.samples)+1-rttSamples):], time.Since(p.pingedAt))
		s.status.AliveAt = p.pingedAt
		s.flushed.Broadcast()
		before := s.status
		s.status.Ready = true
		s.status.RTT = slices.Min(s.samples)
		if s.status != before {
			s.notifyChannels()
		}
	}
	p.pingedAt = time.Time{}
	p.pong.Notify()
}

// keepAlive shows a peer that sends data that this end is alive. On a slow link, the peer's pings
// can be queued behind its data for longer than any timeout.
func (p *path) keepAlive() {
	if time.Since(p.lastSent) > probeDelay && !p.pending() {
		p.send(frame{typ: frameKeepalive})
	}
}

// watchClient returns when the path ends or the client has been silent on it for too long.
func (p *path) watchClient() error {
	s := p.session
	for silence := time.Duration(0); silence < clientTimeout; {
		s.mu.Lock()
		onPath, onAll := p.received.Load(), s.received.Load()
		ending := s.endTimer != nil
		s.mu.Unlock()
		if !job.Sleep(p.ctx, lingerTimeout) {
			return errEnded
		}
		silence += lingerTimeout
		switch {
		case p.received.Load() != onPath:
			silence = 0
		case ending:
			return ErrUnresponsive
		case s.resumable():
			s.during(p.ctx, func() {
				if p == s.main && len(s.conns) > 0 && s.received.Load() == onAll {
					s.beginOutage(lingerTimeout)
				}
			})
		}
	}
	return ErrUnresponsive
}
