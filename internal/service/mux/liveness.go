package mux

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/job"
)

const (
	// probeDelay is the length of the silence after which a client that has sent something pings.
	probeDelay = 150 * time.Millisecond
	// probeTimeout, plus two round trips, is the silence after a ping that makes a server
	// unresponsive. It allows for one retransmission.
	probeTimeout = 400 * time.Millisecond
	// serverTimeout is the silence after a ping at which a client aborts the session.
	serverTimeout = 10 * time.Second
	// clientTimeout is the silence at which a server aborts the session.
	clientTimeout = 30 * time.Second
	// lingerTimeout replaces clientTimeout once the server has ended the session.
	lingerTimeout = 3 * time.Second
	// A peer has minEndTimeout to react to frameEnd. It also gets the time that the preceding data
	// takes at minRate bytes a second, up to maxFlushTime.
	minEndTimeout = 10 * time.Second
	minRate       = 10_000
	maxFlushTime  = 5 * time.Minute

	// The intervals between pings, with and without open connections.
	pingInterval     = 2 * time.Second
	idlePingInterval = 10 * time.Second
	// warmupPings are sent probeDelay apart, because the first samples are often too high.
	warmupPings = 3
	// rttSamples is the number of samples of which Status.RTT is the minimum. The minimum excludes
	// most of the queueing delay.
	rttSamples = 5
)

// probe is the state of a client's pings.
type probe struct {
	number   uint32    // random, so that a server cannot answer early to appear near
	answered time.Time // when the last answered ping was sent
	sent     time.Time // zero if no ping is outstanding
	samples  []time.Duration
}

// watchServer pings the server until the session ends.
func (s *Session) watchServer() error {
	for probed := false; ; probed = s.awaitPingDue() {
		if err := s.ping(); err != nil {
			return err
		}
		if probed {
			s.cfg.OnChange()
		}
	}
}

// Probe makes a client ping its server now, and call OnChange after the pong.
func (s *Session) Probe() { s.probeNow.Notify() }

// ping sends a ping and waits for the pong. Any frame proves that the server is alive, because the
// pong may be queued behind data.
func (s *Session) ping() error {
	s.mu.Lock()
	s.probe.number = rand.Uint32()
	s.probe.sent = time.Now()
	s.send(frame{typ: framePing, value: s.probe.number})
	timeout := probeTimeout + 2*s.status.RTT
	s.mu.Unlock()
	// The silence is a sum of timeouts, so that a pause of this process does not count in full.
	for silence := time.Duration(0); silence < serverTimeout; {
		before := s.received.Load()
		select {
		case <-s.pong:
			return nil
		case <-s.ctx.Done():
			return errEnded
		case <-time.After(timeout):
		}
		silence += timeout
		if !s.suspect(before) {
			silence = 0
		}
	}
	return ErrUnresponsive
}

// suspect marks the server unresponsive if the number of received frames is still the given one.
func (s *Session) suspect(received uint64) (silent bool) {
	s.mu.Lock()
	silent = s.received.Load() == received
	changed := silent && s.status.Ready && !s.status.Unresponsive
	if changed {
		s.status.Unresponsive = true
	}
	s.mu.Unlock()
	if changed {
		s.cfg.OnChange()
	}
	return silent
}

// awaitPingDue waits for the ping interval, or until the server falls silent after a connection has
// sent something. It reports whether Probe has ended the wait.
func (s *Session) awaitPingDue() (probed bool) {
	select {
	case <-time.After(s.pingInterval()):
		return false
	case <-s.ctx.Done():
		return false
	case <-s.probeNow:
		return true
	case <-s.sent:
	}
	for due := time.Now().Add(pingInterval); !probed && time.Now().Before(due); {
		before := s.received.Load()
		select {
		case <-s.ctx.Done():
			return false
		case <-s.probeNow:
			probed = true
		case <-time.After(probeDelay):
			if s.received.Load() == before {
				return false
			}
		}
	}
	s.sent.Notify() // The session is busy: take an RTT sample, and then keep watching.
	return probed
}

func (s *Session) pingInterval() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case len(s.probe.samples) < warmupPings:
		return probeDelay
	case len(s.conns) > 0:
		return pingInterval
	}
	return idlePingInterval
}

// handlePong requires s.mu.
func (s *Session) handlePong(number uint32) {
	p := &s.probe
	if p.sent.IsZero() || number != p.number {
		return
	}
	p.samples = append(p.samples[max(0, len(p.samples)+1-rttSamples):], time.Since(p.sent))
	p.answered, p.sent = p.sent, time.Time{}
	s.status.Ready, s.status.RTT = true, slices.Min(p.samples)
	s.pong.Notify()
}

// AliveAt returns the time at which the last answered ping was sent.
func (s *Session) AliveAt() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.probe.answered
}

// endTimeout requires s.mu.
func (s *Session) endTimeout() time.Duration {
	return minEndTimeout + time.Duration(min(s.written/minRate, int64(maxFlushTime/time.Second)))*time.Second
}

// acknowledge shows a peer that sends data that this end is alive. On a slow link, the peer's pings
// can be queued behind its data for longer than any timeout. It requires s.mu.
func (s *Session) acknowledge() {
	if time.Since(s.lastSent) > probeDelay && len(s.out) == 0 {
		s.send(frame{typ: frameKeepalive})
	}
}

// watchClient returns when the session ends or the client has been silent for too long.
func (s *Session) watchClient() error {
	for silence := time.Duration(0); ; {
		s.mu.Lock()
		before, ending := s.received.Load(), s.ending
		s.mu.Unlock()
		if !job.Sleep(s.ctx, lingerTimeout) {
			return errEnded
		}
		silence += lingerTimeout
		if s.received.Load() != before {
			silence = 0
		}
		if silence >= clientTimeout || silence > 0 && ending {
			return ErrUnresponsive
		}
	}
}
