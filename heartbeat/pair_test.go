package heartbeat_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/heartbeat"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// side is one end of a link between two real Monitors.
type side struct {
	*envtest.Env
	monitor *heartbeat.Monitor
	links   *links.Table
	out     []wire.Message
	beacons int
	lost    int // number of times that this side dropped the peer's backpointer
}

func newSide(name string, fastest time.Duration) *side {
	table := links.New(links.Config{}.WithDefaults())
	s := &side{
		Env: envtest.New(name), links: table,
		monitor: heartbeat.New(heartbeat.Config{Fastest: fastest}.WithDefaults(), table),
	}
	s.monitor.Start(s)
	s.monitor.OnJoin(s, &env.JoinRequest{})
	return s
}

func (s *side) Send(_ idspace.ID, m wire.Message) {
	if _, ok := m.(*wire.Beacon); ok {
		s.beacons++
	}
	s.out = append(s.out, m)
}

func (s *side) SendDial(to idspace.ID, m wire.Message, _ env.Priority) { s.Send(to, m) }
func (s *side) Post(env.Local)                                         {}

func (s *side) Emit(ev env.Event) {
	if u, ok := ev.(*env.LinkUsed); ok && u.Theirs == wire.Use_USE_NONE {
		s.lost++
	}
}

// begin adds the other side to this side's leaf set.
func (s *side) begin(other *side) {
	s.monitor.OnProbe(s, &env.Probe{Peer: other.Self, Use: wire.Use_USE_LEAF})
	deliver(s, other)
	deliver(other, s)
	s.monitor.OnUse(s, &env.Use{Peer: other.Self, Use: wire.Use_USE_LEAF})
}

// deliver delivers the messages that one side has queued for the other.
func deliver(from, to *side) {
	out := from.out
	from.out = nil
	for _, m := range out {
		to.monitor.OnTraffic(to, from.Self)
		switch m := m.(type) {
		case *wire.Beacon:
			to.monitor.OnBeacon(to, from.Self, m)
		case *wire.BeaconAck:
			to.monitor.OnBeaconAck(to, from.Self, m)
		}
	}
}

func advance(a, b *side, d time.Duration) {
	const step = 50 * time.Millisecond
	for ; d > 0; d -= step {
		for _, s := range []*side{a, b} {
			s.Advance(step, func(k env.TimerKey) { s.monitor.OnTimer(s, k) })
		}
		deliver(a, b)
		deliver(b, a)
	}
	a.Drain()
	b.Drain()
}

// When two nodes have each other in their tables, one beacon and its response prove both of them
// alive and renew both backpointers. The pair therefore needs only about one beacon per period.
func TestBeaconRenewsBothSides(t *testing.T) {
	a, b := newSide("ann", 0), newSide("bob", 0)
	a.begin(b)
	b.begin(a)
	advance(a, b, 10*time.Minute) // let both periods grow from Fastest to Slowest
	a.beacons, b.beacons, a.lost, b.lost = 0, 0, 0, 0
	advance(a, b, 5*time.Hour)
	if n := a.beacons + b.beacons; n > 400 {
		t.Errorf("%d beacons in 300 minutes, want about one per minute in total", n)
	}
	if a.beacons < 40 || b.beacons < 40 {
		t.Errorf("%d and %d beacons: one side's round trip is not measured", a.beacons, b.beacons)
	}
	if a.lost+b.lost > 0 {
		t.Errorf("a backpointer expired %d times on one side, %d on the other", a.lost, b.lost)
	}
}

// Backpointers are renewed before they expire, even if the two nodes have different beacon periods
// and those periods are growing.
func TestBackpointerSurvivesDifferentPeriods(t *testing.T) {
	for _, fastest := range []time.Duration{time.Second, 5 * time.Second, 20 * time.Second, 60 * time.Second} {
		a, b := newSide("ann", fastest), newSide("bob", 0)
		a.begin(b)
		b.begin(a)
		a.lost, b.lost = 0, 0
		advance(a, b, time.Hour)
		if a.lost+b.lost > 0 {
			t.Errorf("fastest %v: a backpointer expired %d times on one side, %d on the other", fastest, a.lost, b.lost)
		}
	}
}

// A neighbor outside the leaf set gets few beacons. While the beacon period grows, the gap between
// two beacons must never exceed the backpointer TTL that the first of them announced.
func TestBackpointerSurvivesGrowingPeriod(t *testing.T) {
	for i := range 100 {
		a, b := newSide("ann", 0), newSide("bob", 0)
		for range i { // give each run a different random sequence
			a.Rand().Uint64()
		}
		a.begin(b)
		a.monitor.OnUse(a, &env.Use{Peer: b.Self, Use: wire.Use_USE_SPARE})
		advance(a, b, 6*time.Minute)
		if b.lost > 0 {
			t.Errorf("run %d: the backpointer expired %d times", i, b.lost)
		}
	}
}

func TestBackpointerExpires(t *testing.T) {
	a, b := newSide("ann", 0), newSide("bob", 0)
	a.begin(b)
	advance(a, b, 10*time.Minute)
	for range 600 { // only bob runs from now on
		b.Advance(time.Second, func(k env.TimerKey) { b.monitor.OnTimer(b, k) })
	}
	if b.links.Linked(a.Self) {
		t.Error("backpointer outlived its TTL")
	}
}
