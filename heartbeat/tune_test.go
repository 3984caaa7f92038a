package heartbeat_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/heartbeat"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// fixture is a Monitor with simulated neighbors. A live neighbor responds to each beacon one step
// later.
type fixture struct {
	*envtest.Env
	monitor *heartbeat.Monitor
	links   *links.Table
	dead    map[idspace.ID]bool
	use     wire.Use // link use for new neighbors
	acks    []ack
	beacons []mono.Time   // send time of every beacon
	period  time.Duration // beacon period implied by the latest beacon's TTL
	found   []mono.Time   // time of every Down event
}

type ack struct {
	to  idspace.ID
	seq uint64
}

func newFixture() *fixture {
	table := links.New(links.Config{}.WithDefaults())
	w := &fixture{
		Env: envtest.New("me"), links: table, dead: make(map[idspace.ID]bool), use: wire.Use_USE_LEAF,
		monitor: heartbeat.New(heartbeat.Config{}.WithDefaults(), table),
	}
	w.monitor.Start(w)
	w.monitor.OnJoin(w, &env.JoinRequest{})
	return w
}

func (w *fixture) SendDial(to idspace.ID, m wire.Message, _ env.Priority) { w.Send(to, m) }

func (w *fixture) Send(to idspace.ID, m wire.Message) {
	b, ok := m.(*wire.Beacon)
	if !ok {
		return
	}
	w.beacons = append(w.beacons, w.Now())
	w.period = time.Duration(b.TtlS) * time.Second / 4
	if !w.dead[to] {
		w.acks = append(w.acks, ack{to, b.Seq})
	}
}

func (w *fixture) Post(m env.Local) {
	if _, ok := m.(*env.Down); ok {
		w.found = append(w.found, w.Now())
	}
}

func (w *fixture) Emit(env.Event) {}

// addNeighbor probes the named node and adds it as a neighbor.
func (w *fixture) addNeighbor(name string) idspace.ID { return w.addNeighborAs(name, w.use) }

func (w *fixture) addNeighborAs(name string, use wire.Use) idspace.ID {
	id := w.ID(name)
	w.monitor.OnProbe(w, &env.Probe{Peer: id, Use: use})
	w.answer()
	w.monitor.OnUse(w, &env.Use{Peer: id, Use: use})
	return id
}

func (w *fixture) addNeighbors(n int) (ids []idspace.ID) {
	for i := range n {
		ids = append(ids, w.addNeighbor(string(rune('A'+i/26))+string(rune('a'+i%26))))
	}
	return ids
}

func (w *fixture) answer() {
	acks := w.acks
	w.acks = nil
	for _, a := range acks {
		w.monitor.OnTraffic(w, a.to)
		w.monitor.OnBeaconAck(w, a.to, &wire.BeaconAck{Seq: a.seq})
	}
}

// step is the clock granularity of the fixture, and the response time of its neighbors.
const step = 20 * time.Millisecond

func (w *fixture) advance(d time.Duration) {
	for ; d > 0; d -= step {
		w.Advance(step, func(k env.TimerKey) { w.monitor.OnTimer(w, k) })
		w.answer()
	}
	w.Drain()
}

// perSecond returns the rate of beacons sent during the last d.
func (w *fixture) perSecond(d time.Duration) float64 {
	n := 0
	for _, at := range w.beacons {
		if w.Now().Sub(at) < d {
			n++
		}
	}
	return float64(n) / d.Seconds()
}

// Without failures, the period grows to its maximum, as in MSPastry.
func TestPeriodGrowsWithoutFailures(t *testing.T) {
	w := newFixture()
	w.addNeighbors(100)
	w.advance(10 * time.Second)
	if fast := w.perSecond(8 * time.Second); fast < 8 {
		t.Errorf("new node sends %.1f beacons/s to 100 neighbors, want at least 8", fast)
	}
	w.advance(3 * time.Minute)
	if slow := w.perSecond(time.Minute); slow > 2.2 || slow < 1 {
		t.Errorf("stable node sends %.1f beacons/s, want about 100 per minute", slow)
	}
	if w.period != time.Minute {
		t.Errorf("period = %v, want 1m", w.period)
	}
}

// reportDeath delivers a report from neighbor by that some other node is dead.
func (w *fixture) reportDeath(by idspace.ID) {
	w.monitor.OnHints(w, &env.Hints{From: by, Refs: wire.AppendRef(nil, wire.RefTo(w.ID("dead"), 0))})
}

// addBackpointers makes each node in ids add the Monitor's node to its tables, by delivering a
// beacon from it. The beacons request the given backpointer TTL.
func (w *fixture) addBackpointers(ids []idspace.ID, ttl time.Duration) {
	for _, id := range ids {
		w.monitor.OnBeacon(w, id, &wire.Beacon{Seq: 1, Use: wire.Use_USE_SOLE, TtlS: uint32(ttl / time.Second)})
	}
}

func TestNewcomerAdoptsNeighborPeriod(t *testing.T) {
	for _, theirs := range []time.Duration{10 * time.Second, time.Minute} {
		w := newFixture()
		ids := w.addNeighbors(100)
		w.addBackpointers(ids, 4*theirs)
		w.reportDeath(ids[0])
		w.advance(20 * time.Second)
		if want := 100 / theirs.Seconds(); w.perSecond(8*time.Second) > 1.5*want {
			t.Errorf("%.1f beacons/s to 100 neighbors with period %v, want about %.1f", w.perSecond(8*time.Second), theirs, want)
		}
	}
}

func TestNewcomerInfersLifetime(t *testing.T) {
	for _, c := range []struct {
		theirs time.Duration
		deaths bool
		want   time.Duration
	}{
		{15 * time.Second, false, 0}, // no deaths reported: the neighbors may just be new
		{15 * time.Second, true, 50 * time.Second},
		{time.Minute, true, 0}, // an occasional death, but no sign of high churn
	} {
		w := newFixture()
		ids := w.addNeighbors(20)
		w.addBackpointers(ids, 4*c.theirs)
		if c.deaths {
			w.reportDeath(ids[0])
		}
		w.advance(6 * time.Second)
		if got := w.links.Lifetime(); got != c.want {
			t.Errorf("neighbors with periods of %v, deaths %v: lifetime = %v, want %v", c.theirs, c.deaths, got, c.want)
		}
	}
}

// Neighbors outside the leaf set get fewer beacons than leaf set members. If such a neighbor fails,
// the next message routed through it detects the failure and takes another route.
func TestBeaconRateByLinkUse(t *testing.T) {
	count := func(use wire.Use) float64 {
		w := newFixture()
		for i := range 100 {
			w.addNeighborAs(string(rune('A'+i/26))+string(rune('a'+i%26)), use)
		}
		w.advance(3 * time.Minute)
		return w.perSecond(2 * time.Minute)
	}
	leaf := count(wire.Use_USE_LEAF)
	for _, use := range []wire.Use{wire.Use_USE_SOLE, wire.Use_USE_SPARE} {
		if got := count(use); got > 0.65*leaf || got < 0.3*leaf {
			t.Errorf("%.2f beacons a second to %v, %.2f to leaves", got, use, leaf)
		}
	}
}

// churn simulates churn for the duration d. Once per interval every, it kills a random neighbor and
// adds a new one.
func (w *fixture) churn(ids []idspace.ID, every, d time.Duration) {
	for i := 0; d > 0; d -= every {
		at := int(w.Rand().Int64N(int64(len(ids))))
		for w.dead[ids[at]] {
			at = (at + 1) % len(ids)
		}
		w.dead[ids[at]] = true
		ids[at] = w.addNeighbor(w.Now().String())
		w.advance(every)
		i++
	}
}

func TestPeriodFollowsFailureRate(t *testing.T) {
	const runs = 10
	var periods time.Duration
	late := 0
	for i := range runs {
		w := newFixture()
		for range i {
			w.Rand().Int64() // give each run a different random sequence
		}
		ids := w.addNeighbors(100)
		w.advance(3 * time.Minute)

		// The mean neighbor lifetime is 120 s, which corresponds to a median session time of 84 s. The
		// expected beacon period is 2 · Config.Stale · lifetime = 2 · 0.15 · 120 s = 36 s.
		w.churn(ids, 1200*time.Millisecond, 2*time.Minute)
		periods += w.period
		for id := range w.dead {
			if w.links.Linked(id) {
				late++
			}
		}
		w.advance(2 * time.Minute)
		if w.period != time.Minute {
			t.Errorf("period after churn ended = %v, want 1m", w.period)
		}
	}
	if mean := periods / runs; mean < 18*time.Second || mean > 45*time.Second {
		t.Errorf("at one failure in 1.2 s among 100 the period is %v on average, want about 36 s", mean)
	}
	if late > 17*runs {
		t.Errorf("%d of 100 neighbors are dead but undetected, want about 15", late/runs)
	}
}

// Thirty of 100 neighbors die at the same time. After detecting the first few deaths, the Monitor
// must send its beacons to the other neighbors early, but spread out to avoid a burst.
func TestMassFailureDetectedWithoutBurst(t *testing.T) {
	for _, use := range []wire.Use{wire.Use_USE_LEAF, wire.Use_USE_SOLE} {
		w := newFixture()
		w.use = use
		ids := w.addNeighbors(100)
		w.advance(3 * time.Minute)
		for _, id := range ids[:30] {
			w.dead[id] = true
		}
		at, before := w.Now(), len(w.beacons)
		w.advance(time.Minute)
		if n := len(w.found); n != 30 {
			t.Fatalf("%d of 30 were found dead within a minute", n)
		}
		if half := w.found[15].Sub(at); half > 25*time.Second {
			t.Errorf("half of the deaths were detected after %v, want at most 25s", half)
		}
		for i := before; i+100 < len(w.beacons); i++ {
			if span := w.beacons[i+100].Sub(w.beacons[i]); span < 2*time.Second {
				t.Fatalf("100 beacons within %v", span)
			}
		}
	}
}

func TestRTTMeasuredDespiteTraffic(t *testing.T) {
	w := newFixture()
	id := w.ID("amy")
	w.monitor.OnBeacon(w, id, &wire.Beacon{Seq: 1, Use: wire.Use_USE_LEAF, TtlS: 60})
	w.monitor.OnUse(w, &env.Use{Peer: id, Use: wire.Use_USE_LEAF})
	for range 10 {
		w.advance(time.Second)
		w.monitor.OnTraffic(w, id)
	}
	if _, measured := w.links.RTT(id); !measured {
		t.Error("traffic kept the round trip from being measured")
	}
}
