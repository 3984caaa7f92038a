package dial

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const start = mono.Time(time.Hour)

func newScheduler(seed uint64) *Scheduler {
	return New(MaxInFlight, Timeout, rand.New(rand.NewPCG(seed, 0)))
}

func idOf(i int) idspace.ID { return idspace.ID{1, byte(i >> 8), byte(i)} }

// run ends every dial after took with the result r, until the time end. It returns the dials in the
// order of their starts, and the most that were in flight.
func run(s *Scheduler, now, end mono.Time, took time.Duration, r Result) (all []*Dial, peak int) {
	for ended := 0; now < end; {
		started, next := s.Poll(now)
		all = append(all, started...)
		peak = max(peak, len(all)-ended)
		now = cmp.Or(next, end)
		if ended < len(all) && all[ended].since.Add(took) <= now {
			now = all[ended].since.Add(took)
			s.Done(now, all[ended], r)
			ended++
		}
	}
	return all, peak
}

func TestWindowAdapts(t *testing.T) {
	for r, want := range map[Result]int{Connected: MaxInFlight, Congested: initialWindow} {
		s := newScheduler(1)
		for i := range 500 {
			s.Request(start, idOf(i), env.Required)
		}
		all, peak := run(s, start, start.Add(time.Minute), 100*time.Millisecond, r)
		if len(all) != 500 || peak != want {
			t.Errorf("result %d: %d dials, up to %d in flight; want 500 and %d", r, len(all), peak, want)
		}
		if last := all[len(all)-1].since; s.Congested(last) != (r == Congested) || s.Congested(last.Add(time.Minute)) {
			t.Errorf("result %d: congested at the end: %v", r, s.Congested(last))
		}
	}
}

func TestAwaitedDialGoesFirst(t *testing.T) {
	s := newScheduler(1)
	var last *Dial
	for i := range 20 {
		last = s.Request(start, idOf(i), env.Required)
	}
	s.Poll(start)
	last.Raise(env.Awaited)
	if started, _ := s.Poll(start); !slices.Equal(started, []*Dial{last}) {
		t.Errorf("%d dials start beside a full window, want the awaited one", len(started))
	}
}

func TestBudgetCountsHandshakes(t *testing.T) {
	for handshakes, want := range map[int]int{0: 304, 1: 304, 2: 152, 3: 102} {
		s := newScheduler(1)
		for i := range 1000 {
			s.Search(Search{To: idOf(i)}).Handshakes = handshakes
		}
		if all, _ := run(s, start, start.Add(10*time.Minute+time.Second), 0, TimedOut); len(all) != want {
			t.Errorf("%d handshakes each: %d searches, want %d", handshakes, len(all), want)
		}
	}
}

func TestBackoffsAreBounded(t *testing.T) {
	for _, failed := range []int{1, MaxBackoffs, MaxBackoffs + 1} {
		var all backoffs
		for i := range failed {
			all.fail(start, idOf(i), Refused)
		}
		if got, want := all.find(idOf(0)) != nil, failed <= MaxBackoffs; got != want {
			t.Errorf("%d failures: the first is remembered: %v", failed, got)
		}
	}
}

func TestTimeoutsUseUpTheBudget(t *testing.T) {
	for _, r := range []Result{Connected, TimedOut} {
		s := newScheduler(1)
		s.SetLosses(start, Losses{Neighbors: 30})
		for i := range maxTokens {
			s.Request(start, idOf(i), env.Optional)
		}
		now := start.Add(2 * time.Second)
		run(s, start, now, time.Second, r)
		if got := s.Affords(now, idOf(99)); got != (r == Connected) || !s.Affords(now.Add(maxRefillInterval), idOf(99)) {
			t.Errorf("result %d: affordable: %v", r, got)
		}
	}
}

func TestBackoff(t *testing.T) {
	for p, backoff := range map[env.Priority]time.Duration{env.Optional: minBackoff, env.Required: shortBackoff, env.Awaited: shortBackoff} {
		s := newScheduler(1)
		s.Request(start, idOf(0), p)
		run(s, start, start+1, 0, Refused)
		if s.Request(start.Add(backoff-1), idOf(0), p) != nil || s.Request(start.Add(backoff), idOf(0), p) == nil {
			t.Errorf("priority %d: the backoff is not %v", p, backoff)
		}
	}
}

func TestCallersOfOneDeadPeerDelayNoOtherDial(t *testing.T) {
	s := newScheduler(1)
	for range 200 {
		s.Request(start, idOf(0), env.Awaited)
	}
	repair := s.Request(start, idOf(1), env.Required)
	if started, _ := s.Poll(start); len(started) != 201 || !repair.Started() {
		t.Errorf("%d dials have started; want all 201", len(started))
	}
}

func TestOverdraftIsBounded(t *testing.T) {
	var b budget
	for range 100 {
		b.add(start, -1, time.Second)
	}
	if got, want := b.availableAt(1, time.Second).Sub(start), (maxTokens+1)*time.Second; got != want {
		t.Errorf("the next token is available after %v; want %v", got, want)
	}
}

func TestSearchesTakeTurnsWithOtherBackgroundDials(t *testing.T) {
	s := newScheduler(1)
	for i := range 10 {
		s.Request(start, idOf(i), env.Background)
	}
	for i := range 10 {
		s.Search(Search{To: idOf(10 + i)})
	}
	all, _ := run(s, start, start.Add(time.Minute), 0, TimedOut)
	for i := range 20 {
		if all[i].Search != (i%2 == 1) {
			t.Fatalf("dial %d is a search: %v", i, all[i].Search)
		}
	}
}

func TestSlowLinkYieldsToInboundHandshakes(t *testing.T) {
	for r, yields := range map[Result]bool{Connected: false, Congested: true} {
		s, now := newScheduler(1), start.Add(2*time.Second)
		s.Request(start, idOf(0), env.Required)
		run(s, start, now, time.Second, r)
		s.Accepted(now)
		d := s.Request(now, idOf(1), env.Required)
		if s.Poll(now); d.Started() == yields {
			t.Errorf("result %d: started beside an inbound handshake: %v", r, d.Started())
		}
		now = now.Add(collapseTTL)
		s.Accepted(now)
		if s.Poll(now); !d.Started() {
			t.Errorf("result %d: inbound handshakes starve the dial", r)
		}
	}
}

func TestTimeoutsPauseDialsOnlyUnderOverload(t *testing.T) {
	for name, c := range map[string]struct {
		first            Result
		neighbors, hosts int
		pauses           bool
	}{
		"overload":      {Congested, 30, 40, true},
		"fast link":     {Connected, 30, 40, false},
		"outage":        {Congested, 0, 40, false},
		"one dead host": {Congested, 30, 1, false},
	} {
		s, now := newScheduler(1), start.Add(2*time.Second)
		s.SetLosses(start, Losses{Neighbors: c.neighbors, Outage: c.neighbors == 0})
		s.Request(start, idOf(99), env.Required)
		run(s, start, now, time.Second, c.first)
		for i := range 40 {
			s.Request(now, idOf(i%c.hosts), env.Required)
		}
		if all, _ := run(s, now, now.Add(time.Minute), Timeout, TimedOut); (len(all) < 20) != c.pauses {
			t.Errorf("%s: %d of 40 dials in a minute", name, len(all))
		}
	}
}

func TestShortTimeoutFollowsHandshakes(t *testing.T) {
	for mean, want := range map[time.Duration]time.Duration{
		0: minShortTimeout, time.Millisecond: minShortTimeout, time.Second: 4 * time.Second, 2 * time.Second: Timeout,
	} {
		s := New(MaxInFlight, Timeout, nil)
		s.window.mean = mean
		if got := s.ShortTimeout(); got != want {
			t.Errorf("handshakes take %v: got %v, want %v", mean, got, want)
		}
	}
}
