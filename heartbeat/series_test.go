package heartbeat_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// When its neighbors suspect it, a node concludes that it is slow and lengthens its own timeouts
// (Lifeguard). This includes the timeouts that routing uses.
func TestHealthScalesTimeouts(t *testing.T) {
	w := newFixture()
	other, third := w.addNeighbor("other"), w.addNeighbor("third")
	before := w.links.Timeout(third)
	w.monitor.OnBeacon(w, w.ID("stranger"), &wire.Beacon{Seq: 9, Use: wire.Use_USE_LEAF, TtlS: 60, Suspected: true})
	if after := w.links.Timeout(third); after != before {
		t.Errorf("timeout after a non-neighbor's suspicion = %v, want %v", after, before)
	}
	for told := 1; told <= 2; told++ {
		w.monitor.OnBeacon(w, other, &wire.Beacon{Seq: uint64(told), Use: wire.Use_USE_SOLE, TtlS: 60, Suspected: true})
		want := time.Duration(1+told) * before
		if after := w.links.Timeout(third); after != want {
			t.Errorf("timeout after %d suspicions = %v, want %v", told, after, want)
		}
	}
}

// A suspect gets several beacons in a row. A response to any of them, not just the latest, must end
// the suspicion, because on a slow uplink all responses are late.
func TestSuspicionEndsOnAnyResponse(t *testing.T) {
	for late := range 4 {
		w := newFixture()
		id := w.addNeighbor("slow")
		w.monitor.OnMissed(w, &env.Missed{Peer: id})
		for len(w.acks) < 4 {
			w.Advance(step, func(k env.TimerKey) { w.monitor.OnTimer(w, k) })
		}
		w.monitor.OnBeaconAck(w, id, &wire.BeaconAck{Seq: w.acks[late].seq})
		if l := w.links.Link(id); l == nil || l.Suspect {
			t.Errorf("response to beacon %d of 4 did not end the suspicion", late+1)
		}
		w.advance(step)
		if len(w.found) > 0 {
			t.Error("neighbor was declared dead despite its response")
		}
	}
}

// A slow node's timeout for one beacon can be eight seconds. A suspect that sends a message during
// the last timeout must get further beacons, however old that message is when the timeout expires.
func TestMessageFromSuspectExtendsSlowSeries(t *testing.T) {
	w := newFixture()
	id := w.addNeighbor("slow")
	w.links.Sample(id, 2*time.Second)
	w.links.SetStretch(7)
	w.monitor.OnMissed(w, &env.Missed{Peer: id})
	advance := func() { w.Advance(step, func(k env.TimerKey) { w.monitor.OnTimer(w, k) }) }
	for len(w.acks) < 4 {
		advance()
	}
	advance()
	w.monitor.OnTraffic(w, id)
	for len(w.found) == 0 {
		advance()
	}
	if more := len(w.acks) - 4; more != 2 {
		t.Errorf("declared dead %d beacons after its last message, want 2", more)
	}
}

// A large RTT sample just before a neighbor dies must not delay detection beyond a few seconds.
func TestDetectionNotDelayedByLateResponse(t *testing.T) {
	w := newFixture()
	id := w.addNeighbor("gone")
	w.links.Sample(id, 2*time.Second)
	w.dead[id] = true
	w.monitor.OnMissed(w, &env.Missed{Peer: id})
	began := w.Now()
	for len(w.found) == 0 {
		w.advance(step)
	}
	if took := w.Now().Sub(began); took > 5*time.Second {
		t.Errorf("death detected after %v, want at most 5s", took)
	}
}

// attributeCounter counts the attribute updates that the Monitor emits.
type attributeCounter struct {
	*fixture
	events int
}

func (l *attributeCounter) Emit(ev env.Event) {
	if _, ok := ev.(*env.AttributesChanged); ok {
		l.events++
	}
}

// A burst of attribute updates from one neighbor emits a single event, so that this neighbor cannot
// crowd out events about the others.
func TestAttributePushesAreRateLimited(t *testing.T) {
	l := &attributeCounter{fixture: newFixture()}
	id := l.addNeighbor("talker")
	l.advance(time.Second)
	for i := range uint32(100) {
		l.monitor.OnBeaconAck(l, id, &wire.BeaconAck{AttributesEdition: i + 1})
	}
	if l.events != 1 {
		t.Errorf("%d attribute events, want 1", l.events)
	}
}

// laggingEnv is the Env of a node whose timers fire late.
type laggingEnv struct {
	*fixture
	lag time.Duration
}

func (e laggingEnv) SetTimer(k env.TimerKey, d time.Duration) { e.fixture.SetTimer(k, d+e.lag) }

// An overloaded node may read a response seconds after it arrived. When the node's timers fire
// late, it must therefore wait longer before declaring a neighbor dead. It must still detect a dead
// neighbor eventually.
func TestLateTimersExtendSeries(t *testing.T) {
	detect := func(lag time.Duration) time.Duration {
		w := newFixture()
		id := w.addNeighbor("unread")
		w.dead[id] = true
		w.monitor.OnMissed(w, &env.Missed{Peer: id})
		began := w.Now()
		for len(w.found) == 0 && w.Now().Sub(began) < time.Hour {
			w.Advance(step, func(k env.TimerKey) { w.monitor.OnTimer(laggingEnv{w, lag}, k) })
		}
		return w.Now().Sub(began)
	}
	if took := detect(0); took > 2*time.Second {
		t.Errorf("with punctual timers, death was declared after %v, want at most 2s", took)
	}
	if took := detect(100 * time.Millisecond); took < 5*time.Second || took > 30*time.Second {
		t.Errorf("with late timers, death was declared after %v, want 5s to 30s", took)
	}
}

// One pause of the process can delay the beacon timeouts of many neighbors. It must raise the local
// health score only once.
func TestLateTimersCountOncePerPause(t *testing.T) {
	w := newFixture()
	healthy := w.addNeighbor("healthy")
	before := w.links.Timeout(healthy)
	for _, name := range []string{"a", "b", "c", "d"} {
		id := w.addNeighbor(name)
		w.dead[id] = true
		w.monitor.OnMissed(w, &env.Missed{Peer: id})
	}
	var overdue []env.TimerKey
	w.Advance(900*time.Millisecond, func(k env.TimerKey) { overdue = append(overdue, k) })
	for _, k := range overdue {
		w.monitor.OnTimer(w, k)
	}
	if after := w.links.Timeout(healthy); after != 2*before {
		t.Errorf("timeout after one pause = %v, want %v", after, 2*before)
	}
}
