//go:build long

package choice

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

func oneOf[T any](rng *rand.Rand, values ...T) T { return values[rng.IntN(len(values))] }

// isActive reports whether scored calls are still to come.
func (c *caller) isActive() bool {
	return c.Now < time.Duration(c.service.Learning+c.service.Measured)*c.service.Interval
}

// poll makes one long poll after another, and cancels each after 5 to 9 s.
func (c *caller) poll() {
	if !c.isActive() {
		return
	}
	r := c.requestFor(task{work: time.Duration(c.rng.ExpFloat64() * float64(30*time.Second))}, 5*time.Second+time.Duration(c.rng.IntN(4000))*ms)
	r.cancels = true
	r.failed = func() { c.After(10*ms, c.poll) }
	r.served = func(int) { r.failed() }
	c.start(r)
}

// hedge repeats a call that is among the slowest tenth, and cancels the loser.
func hedge(_ *caller, o *operation) {
	var cancels []func()
	isServed := false
	start := func(t task) {
		r := o.scored(t)
		served := r.served
		r.served = func(replica int) {
			isServed = true
			served(replica)
			for _, cancel := range cancels {
				cancel()
			}
		}
		cancels = append(cancels, o.start(r))
	}
	start(o.usualTask())
	o.After(nearRTT+time.Duration(float64(o.median)*math.Exp(1.28*o.sigma)), func() {
		if !isServed {
			start(o.usualTask())
		}
	})
}

// fanOut makes five calls at once. One group in five is canceled, because another branch fails.
func fanOut(_ *caller, o *operation) {
	isCanceled, after := o.rng.IntN(5) == 0, o.usualTask().work
	o.isMeasured = o.isMeasured && !isCanceled
	for range 5 {
		if cancel := o.start(o.scored(o.usualTask())); isCanceled {
			o.After(after, cancel)
		}
	}
}

// A serviceKind changes a service whose calls have log-normal durations.
type serviceKind struct {
	name   string
	change func(s *service, rng *rand.Rand)
}

var serviceKinds = []serviceKind{
	{"constant", func(s *service, _ *rand.Rand) { s.sigma = 0 }},
	{"long tail", func(*service, *rand.Rand) {}},
	{"many replicas", func(s *service, _ *rand.Rand) {
		s.Replicas = append(slices.Repeat(s.Replicas[:1], 20), s.Replicas...)
		s.nearCount += 20
	}},
	{"rare calls", func(s *service, _ *rand.Rand) { s.Interval, s.Learning, s.Measured = 20*time.Second, 0, 200 }},
	{"slow method", func(s *service, _ *rand.Rand) {
		s.operate = func(_ *caller, o *operation) {
			o.call(task{work: logNormal(o.rng, oneOf(o.rng, 5*ms, 5*ms, 5*ms, 5*ms, 500*ms), 0.3)})
		}
	}},
	{"unequal objects", func(s *service, rng *rand.Rand) {
		s.setObjects(oneOf(rng, 20, 250))
		medians := make([]time.Duration, s.Objects)
		for i := range medians {
			medians[i] = logNormal(rng, s.median, 1)
		}
		s.operate = func(_ *caller, o *operation) {
			object := int(math.Pow(float64(s.Objects), o.rng.Float64())) - 1
			o.call(task{object: object, work: logNormal(o.rng, medians[object], 0.2)})
		}
	}},
	{"large payloads", func(s *service, _ *rand.Rand) {
		s.delay = func(_ *caller, replica int, t task) time.Duration {
			if replica >= s.nearCount {
				return 3 * t.work
			}
			return t.work
		}
	}},
	{"batches", func(s *service, rng *rand.Rand) {
		s.addBatches(oneOf(rng, 5, 10), oneOf(rng, 300*ms, 2000*ms), oneOf(rng, 0, 0, 100*ms))
	}},
	{"tight deadlines", func(s *service, rng *rand.Rand) {
		s.median, s.sigma = oneOf(rng, 15*ms, 30*ms), 0
		s.Timeout = s.Replicas[s.nearCount].RTT + s.median - 4*ms
		s.addBatches(oneOf(rng, 3, 5, 20), oneOf(rng, 200*ms, 1000*ms, 3000*ms), oneOf(rng, 0, 0, 100*ms, 1000*ms))
	}},
	{"long polls", func(s *service, _ *rand.Rand) {
		s.background = func(c *caller) {
			for range 4 {
				c.After(10*ms, c.poll)
			}
		}
	}},
	{"hedged calls", func(s *service, _ *rand.Rand) { s.operate = hedge }},
	{"canceled groups", func(s *service, _ *rand.Rand) {
		s.operate, s.Interval, s.Learning, s.Measured = fanOut, 5*s.Interval, 40, 250
	}},
	{"impatient users", func(s *service, _ *rand.Rand) {
		s.operate = func(_ *caller, o *operation) {
			limit := s.median + time.Duration(5*o.rng.ExpFloat64()*float64(s.median))
			o.After(limit, o.start(o.scored(o.usualTask())))
		}
	}},
	{"collector pauses", func(s *service, _ *rand.Rand) {
		s.delay = func(c *caller, replica int, t task) time.Duration {
			sincePause := (c.Now + time.Duration(replica)*3700*ms) % (10 * time.Second)
			return t.work + max(0, 300*ms-sincePause)
		}
	}},
	{"shared database stalls", func(s *service, rng *rand.Rand) {
		s.Timeout = 20*s.median + time.Second
		from, factor := 200*s.Interval, oneOf[time.Duration](rng, 10, 10000)
		s.Learning += 100 + int((20*time.Second+s.Timeout)/s.Interval)
		s.delay = func(c *caller, _ int, t task) time.Duration {
			if c.Now >= from && c.Now < from+20*time.Second {
				return factor * t.work
			}
			return t.work
		}
	}},
	{"recovered replicas", func(s *service, _ *rand.Rand) {
		s.Timeout = 25*s.median + time.Second
		from := 200 * s.Interval
		s.Learning += int(90 * time.Second / s.Interval)
		s.delay = func(c *caller, replica int, t task) time.Duration {
			if replica < s.nearCount && c.Now >= from && c.Now < from+time.Minute {
				return s.Timeout
			}
			return t.work
		}
	}},
	{"expiring caches", func(s *service, rng *rand.Rand) {
		s.addCaches(oneOf(rng, 50, 200), len(s.Replicas), 200*ms, time.Minute)
	}},
	{"cold caches", func(s *service, rng *rand.Rand) {
		keys := oneOf(rng, 30, 100, 200)
		s.addCaches(keys, s.nearCount, oneOf(rng, 100*ms, 300*ms, 600*ms), math.MaxInt64)
		s.Learning = 24 * keys * s.nearCount
	}},
	{"cold code", func(s *service, _ *rand.Rand) {
		s.Learning = 3000
		s.delay = func(c *caller, replica int, t task) time.Duration {
			if replica == 0 && c.calls[0] <= 100 {
				return 10 * t.work
			}
			return t.work
		}
	}},
}

func (k serviceKind) draw(seed uint64) *service {
	rng := rand.New(rand.NewPCG(seed, 4))
	farRTTs := slices.Repeat([]time.Duration{oneOf(rng, 12*ms, 30*ms, 80*ms, 150*ms)}, oneOf(rng, 1, 2))
	s := newService(seed, oneOf(rng, 1, 1, 2, 3), farRTTs...)
	s.median, s.sigma = oneOf(rng, 5*ms, 20*ms, 50*ms, 200*ms), oneOf(rng, 0.5, 1)
	s.Interval = oneOf(rng, 20*ms, 50*ms, 200*ms, 500*ms)
	k.change(s, rng)
	return s
}

// startAtNearest takes the nearest replicas in turn.
func (c *caller) startAtNearest(r request) (cancel func()) {
	replica := slices.Index(c.calls, slices.Min(c.calls[:c.nearCount]))
	delay, _ := r.serve(replica)
	isCanceled := false
	c.After(min(nearRTT+delay, r.timeout), func() {
		switch {
		case isCanceled:
		case nearRTT+delay < r.timeout:
			r.served(replica)
		default:
			r.failed()
		}
	})
	return func() { isCanceled = true }
}

// The choice is compared with a caller that uses only the nearest replicas.
func TestRegretIsRareInHealthyServices(t *testing.T) {
	const perKind = 100
	slow := 0
	for _, kind := range serviceKinds {
		near := 0.0
		for _, seed := range sizetest.Seeds(sizetest.Shift(t, 0), perKind) {
			s := kind.draw(seed)
			got := s.choose(t)
			var want outcome
			synctest.Test(t, func(*testing.T) { want = s.play((*caller).startAtNearest) })
			near += got.share(got.near) / perKind
			switch {
			case got.share(got.lost) > want.share(want.lost)+0.01:
				t.Errorf("%s, seed %d, %v: %v; at the nearest: %v", kind.name, seed, s, got, want)
			case got.mean() > want.mean()*5/4+5*ms:
				slow++
				t.Logf("%s, seed %d, %v: %v; at the nearest: %v", kind.name, seed, s, got, want)
			}
		}
		t.Logf("%s: %.1f%% served nearby", kind.name, 100*near)
		if near < 0.9 {
			t.Errorf("%s: want at least 90%%", kind.name)
		}
	}
	services := perKind * len(serviceKinds)
	t.Logf("%d of %d services are slow", slow, services)
	if slow > services/40 {
		t.Error("want at most 2.5%")
	}
}
