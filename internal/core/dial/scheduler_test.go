package dial

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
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

func TestBudgetIsIndependentOfFailures(t *testing.T) {
	for _, lost := range []int{0, 1, maxLost - 1, maxLost, maxLost + 1, maxContacts + 1} {
		s := newScheduler(1)
		s.SetNeighbors(start, 30)
		for i := range lost {
			s.Search(start, idOf(2*i), Neighbor)
			s.Search(start, idOf(2*i+1), Seed)
		}
		all, _ := run(s, start, start.Add(24*time.Hour), time.Second, TimedOut)
		limit := maxTokens + int(SeedTTL/maxRefillInterval+(neighborTTL-SeedTTL)/maxSearchGap) + 1
		if len(all) > limit || len(all) < min(lost, 1)*110 || len(s.contacts.all) > 0 {
			t.Errorf("%d lost: %d dials, want at most %d; %d contacts remain", lost, len(all), limit, len(s.contacts.all))
		}
	}
}

func TestTimeoutsUseUpTheBudget(t *testing.T) {
	for _, r := range []Result{Connected, TimedOut} {
		s := newScheduler(1)
		s.SetNeighbors(start, 30)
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

// longestPause returns the longest time between from and end without the start of a dial to id.
func longestPause(all []*Dial, id idspace.ID, from, end mono.Time) (pause time.Duration) {
	for _, d := range all {
		if d.To == id {
			pause, from = max(pause, d.since.Sub(from)), d.since
		}
	}
	return max(pause, end.Sub(from))
}

func TestEarlierLossesDoNotDelayRejoin(t *testing.T) {
	// The documented time, and that for which a handshake is retransmitted.
	const limit = 10*time.Second + 3*time.Second
	for _, dead := range []int{0, 1, maxLost - 1, maxLost, maxLost + 1} {
		s := newScheduler(1)
		for i := range dead {
			s.Search(start, idOf(1+i), Neighbor)
		}
		now := start.Add(2 * lossSpread)
		s.Search(now, idOf(0), Neighbor)
		s.Search(now, idOf(99), Seed)
		all, _ := run(s, now, now.Add(longOutage), Timeout, TimedOut)
		if pause := longestPause(all, idOf(0), now, now.Add(longOutage)); pause > limit {
			t.Errorf("%d dead: the last neighbor is not dialed for %v", dead, pause)
		}
	}
}

func TestBackgroundDialsDoNotStarveTheSearch(t *testing.T) {
	s := newScheduler(1)
	s.SetNeighbors(start, 30)
	s.Search(start, idOf(0), Seed)
	for i := range 100 {
		s.Request(start, idOf(1+i), env.Background)
	}
	end := start.Add(10 * time.Minute)
	all, _ := run(s, start, end, time.Second, TimedOut)
	if pause := longestPause(all, idOf(0), start, end); pause > seedInterval+2*maxRefillInterval {
		t.Errorf("the seed is not dialed for %v", pause)
	}
}

func TestAllOfTooManySeedsGetATurn(t *testing.T) {
	s := newScheduler(1)
	dialed := map[idspace.ID]bool{}
	for now := start; now < start.Add(5*time.Minute); now = now.Add(time.Second) {
		for i := range maxLost + 1 {
			s.Search(now, idOf(i), Seed)
		}
		all, _ := run(s, now, now.Add(time.Second), 0, Refused)
		for _, d := range all {
			dialed[d.To] = true
		}
	}
	if len(dialed) != maxLost+1 {
		t.Errorf("%d of %d seeds were dialed", len(dialed), maxLost+1)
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
		s.SetNeighbors(start, c.neighbors)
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
