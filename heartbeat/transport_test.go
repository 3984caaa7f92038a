package heartbeat_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A silentLink is a side whose peer responds to no beacon.
type silentLink struct {
	*side
	conn env.Conn
}

func (s *silentLink) Conn(idspace.ID) env.Conn { return s.conn }

// untilDead returns the time and the beacons after which a suspect is given up. transport is called
// with the time so far, and changes the link.
func untilDead(state env.ConnState, transport func(time.Duration, *env.Conn)) (took time.Duration, beacons int) {
	const step = 10 * time.Millisecond
	s, peer := &silentLink{newSide("ann", 0), env.Conn{State: state}}, newSide("bob", 0)
	s.begin(peer)
	s.beacons = 0
	s.monitor.OnMissed(s, &env.Missed{Peer: peer.Self})
	for ; s.links.Linked(peer.Self) && took < time.Hour; took += step {
		transport(took, &s.conn)
		s.Advance(step, func(k env.TimerKey) { s.monitor.OnTimer(s, k) })
	}
	return took, s.beacons
}

func TestTransportDecidesRetries(t *testing.T) {
	unchanged := func(time.Duration, *env.Conn) {}
	crash, all := untilDead(env.Untracked, unchanged)
	if took, beacons := untilDead(env.Open, unchanged); took != crash || beacons != 2 || all != 4 {
		t.Errorf("a reliable link: %d beacons in %v; a lossy one: %d in %v", beacons, took, all, crash)
	}
	if _, beacons := untilDead(env.Open, func(_ time.Duration, c *env.Conn) { c.Since++ }); beacons != all {
		t.Errorf("a link that drops frames: %d beacons, want %d", beacons, all)
	}
	took, beacons := untilDead(env.Open, func(_ time.Duration, c *env.Conn) { c.Packets++ })
	if took < 10*time.Second || took > 13*time.Second || beacons != 2 {
		t.Errorf("a slow link: %d beacons in %v, want 2 in just over 10 s", beacons, took)
	}
	took, beacons = untilDead(env.Queued, func(d time.Duration, c *env.Conn) {
		if d == time.Minute {
			c.State = env.Dialing
		}
	})
	if took < time.Minute+crash || took > time.Minute+2*crash || beacons != 1 {
		t.Errorf("a dial that waits a minute: %d beacons in %v", beacons, took)
	}
}

func TestProbesDuringQueuedDialUseNoRetries(t *testing.T) {
	untilGivenUp := func(probes int) (took time.Duration) {
		s, peer := &silentLink{newSide("ann", 0), env.Conn{State: env.Queued}}, newSide("bob", 0)
		for range probes {
			s.monitor.OnProbe(s, &env.Probe{Peer: peer.Self, Use: wire.Use_USE_SPARE, For: env.Membership})
		}
		s.conn.State = env.Dialing
		for ; s.links.Linked(peer.Self) && took < time.Hour; took += time.Second {
			s.Advance(time.Second, func(k env.TimerKey) { s.monitor.OnTimer(s, k) })
		}
		return took
	}
	if one, five := untilGivenUp(1), untilGivenUp(5); one != five || one == 0 || one > time.Minute {
		t.Errorf("the peer has %v after one probe, and %v after five", one, five)
	}
}
