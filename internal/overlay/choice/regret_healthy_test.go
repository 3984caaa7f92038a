package choice

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/regret"
)

// In a healthy service, the duration of a call depends on the call, or on a state that only calls
// change. The calls should then go to the nearest replicas.

const (
	ms      = time.Millisecond
	nearRTT = 2 * ms
)

// A service is a set of healthy replicas, and one caller.
type service struct {
	regret.Scenario // its replicas, objects, calls and timeout; the nearest replicas come first

	nearCount int
	median    time.Duration // of the work of a call
	sigma     float64       // of its logarithm

	// operate makes one scored operation. background, if set, starts calls that are not scored.
	operate    func(c *caller, o *operation)
	background func(c *caller)
	// delay returns how long a replica takes for a task.
	delay func(c *caller, replica int, t task) time.Duration
}

// A task is the content of a call.
type task struct {
	object, key int
	work        time.Duration
}

// A caller plays a service once, and holds the state of its replicas.
type caller struct {
	*service
	*player
	start   func(request) (cancel func())
	rng     *rand.Rand
	calls   []int                    // by replica
	loaded  map[[2]int]time.Duration // when each replica has loaded each key
	outcome outcome
}

// An outcome sums up the measured operations.
type outcome struct {
	lost, near int
	took       []time.Duration
}

// An operation consists of one or more calls.
type operation struct {
	*caller
	rng        *rand.Rand // the same for each way of choosing
	began      time.Duration
	isMeasured bool
}

func logNormal(rng *rand.Rand, median time.Duration, sigma float64) time.Duration {
	return time.Duration(float64(median) * math.Exp(sigma*min(max(rng.NormFloat64(), -3), 3)))
}

// newService returns a service whose calls take the same time at each replica.
func newService(seed uint64, nearCount int, farRTTs ...time.Duration) *service {
	s := &service{nearCount: nearCount}
	s.Scenario = regret.Scenario{Seed: seed, Phases: 1, Learning: 200, Measured: 1000, Burst: 1, Timeout: defaultTimeout}
	for _, rtt := range append(slices.Repeat([]time.Duration{nearRTT}, nearCount), farRTTs...) {
		s.Replicas = append(s.Replicas, regret.Replica{RTT: rtt})
	}
	s.setObjects(1)
	s.operate = func(_ *caller, o *operation) { o.call(o.usualTask()) }
	s.delay = func(_ *caller, _ int, t task) time.Duration { return t.work }
	return s
}

func (s *service) setObjects(count int) {
	s.Objects = count
	all := make([]int, count)
	for i := range all {
		all[i] = i
	}
	for i := range s.Replicas {
		s.Replicas[i].Objects = all
	}
}

func (o *operation) usualTask() task { return task{work: logNormal(o.rng, o.median, o.sigma)} }

// requestFor returns an unscored request.
func (c *caller) requestFor(t task, timeout time.Duration) request {
	serve := func(replica int) (time.Duration, bool) {
		c.calls[replica]++
		return c.delay(c, replica, t), false
	}
	return request{object: t.object, timeout: timeout, serve: serve, served: func(int) {}, failed: func() {}}
}

// scored returns a request whose result counts.
func (o *operation) scored(t task) request {
	r := o.requestFor(t, o.service.Timeout)
	r.cancels = o.service.Cancels
	if !o.isMeasured {
		return r
	}
	r.failed = func() { o.outcome.lost++ }
	r.served = func(replica int) {
		o.outcome.took = append(o.outcome.took, o.Now-o.began)
		if replica < o.nearCount {
			o.outcome.near++
		}
	}
	return r
}

func (o *operation) call(t task) { o.start(o.scored(t)) }

// play makes the calls with start, which is like player.start.
func (s *service) play(start func(*caller, request) (cancel func())) outcome {
	c := &caller{service: s, player: newPlayer(s.Scenario), rng: rand.New(rand.NewPCG(s.Seed, 3))}
	c.calls, c.loaded = make([]int, len(s.Replicas)), map[[2]int]time.Duration{}
	c.start = func(r request) func() { return start(c, r) }
	if s.background != nil {
		s.background(c)
	}
	calls, at := s.Calls(), time.Duration(0)
	for i := range calls {
		calls[i].At = at
		at += time.Duration(c.rng.ExpFloat64() * float64(s.Interval))
	}
	c.Run(calls, func(call regret.Call) {
		rng := rand.New(rand.NewPCG(s.Seed, uint64(call.Number+1)*0x9e3779b97f4a7c15))
		s.operate(c, &operation{caller: c, rng: rng, began: c.Now, isMeasured: call.Number >= s.Learning})
	}, time.Sleep) // bubble: see player
	return c.outcome
}

// addCaches gives each replica a cache. Those from firstWarm on have all keys from the start.
func (s *service) addCaches(keys, firstWarm int, miss, ttl time.Duration) {
	s.operate = func(_ *caller, o *operation) { o.call(task{key: o.rng.IntN(keys)}) }
	s.delay = func(c *caller, replica int, t task) time.Duration {
		at, ok := c.loaded[[2]int{replica, t.key}]
		if replica >= firstWarm || (ok && c.Now-at < ttl) {
			return ms
		}
		c.loaded[[2]int{replica, t.key}] = c.Now
		return miss
	}
}

// addBatches makes slow calls with a generous deadline, spaced by gap, once in 300 scored calls.
func (s *service) addBatches(size int, work, gap time.Duration) {
	s.background = func(c *caller) {
		for first := 50; first < s.Learning+s.Measured; first += 300 {
			for i := range size {
				c.After(time.Duration(first)*s.Interval+time.Duration(i)*gap, func() { c.start(c.requestFor(task{work: work}, defaultTimeout)) })
			}
		}
	}
}

func (s *service) String() string {
	far := s.Replicas[s.nearCount:]
	return fmt.Sprintf("%d near, %d at %v, work %v with sigma %v, a call every %v, timeout %v", s.nearCount, len(far), far[0].RTT, s.median, s.sigma, s.Interval, s.Timeout)
}

func (o outcome) share(count int) float64 { return float64(count) / float64(o.lost+len(o.took)) }

func (o outcome) mean() (mean time.Duration) {
	for _, d := range o.took {
		mean += d / time.Duration(len(o.took))
	}
	return mean
}

func (o outcome) String() string {
	return fmt.Sprintf("%.1f%% lost, %.1f%% served nearby, mean %v", 100*o.share(o.lost), 100*o.share(o.near), o.mean().Round(ms))
}

// choose returns the outcome with a Chooser.
func (s *service) choose(t *testing.T) (o outcome) {
	synctest.Test(t, func(*testing.T) { o = s.play(func(c *caller, r request) func() { return c.player.start(r) }) })
	return o
}

func TestRegretColdCacheWarmsUp(t *testing.T) {
	for _, c := range []struct {
		keys                int
		miss, far, interval time.Duration
	}{{100, 300 * ms, 50 * ms, 100 * ms}, {50, 600 * ms, 30 * ms, 500 * ms}, {200, 150 * ms, 12 * ms, 20 * ms}} {
		s := newService(0, 1, c.far)
		s.Interval, s.Learning, s.Measured = c.interval, 24*c.keys, 600
		s.addCaches(c.keys, 1, c.miss, math.MaxInt64)
		if got := s.choose(t); got.share(got.near) < 0.95 {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

// The far replica is within the deadline of the quick calls, but not with their work.
func TestRegretQuickCallsAfterSlowOnes(t *testing.T) {
	for _, c := range []struct {
		gap     time.Duration
		cancels bool
	}{{0, false}, {0, true}, {30 * ms, false}, {time.Second, false}} {
		s := newService(0, 1, 80*ms, 80*ms)
		s.median, s.Timeout, s.Cancels = 30*ms, 100*ms, c.cancels
		s.Interval, s.Learning, s.Measured = 500*ms, 20, 300
		s.addBatches(5, time.Second, c.gap)
		if got := s.choose(t); got.share(got.lost) > 0.01 {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestRegretSlowReplicaDelaysFewCalls(t *testing.T) {
	for work, limit := range map[time.Duration]float64{200 * ms: 0.05, 5 * time.Second: 0.01} {
		s := newService(0, 3, 20*ms)
		s.Interval = 100 * ms
		s.delay = func(_ *caller, replica int, _ task) time.Duration {
			if replica < s.nearCount {
				return work
			}
			return ms
		}
		if got := s.choose(t); got.share(got.near) > limit {
			t.Errorf("replicas that take %v: %v", work, got)
		}
	}
}

// Trials that keep failing end up too rare to set the 99th percentile, however many objects there
// are.
func TestRegretSlowReplicaSparesTheTail(t *testing.T) {
	for _, c := range []struct {
		objects int
		work    time.Duration
		sigma   float64
		limit   float64
	}{
		{1, 100 * ms, 0, 0.01},
		{1, 400 * ms, 0, 0.01},
		{20, 400 * ms, 0, 0.01},
		{1, 400 * ms, 0.2, 0.01},
		{1, 400 * ms, 0.5, 0.02}, // Some trials pass by chance, and further calls follow.
	} {
		s := newService(0, 1, 20*ms)
		s.setObjects(c.objects)
		s.median, s.sigma = c.work, c.sigma
		s.Interval, s.Learning, s.Measured = 100*ms, 6000, 3000
		s.operate = func(_ *caller, o *operation) {
			o.call(task{object: o.rng.IntN(c.objects), work: o.usualTask().work})
		}
		s.delay = func(_ *caller, replica int, t task) time.Duration {
			if replica < s.nearCount {
				return t.work
			}
			return 5 * ms
		}
		if got := s.choose(t); got.share(got.near) >= c.limit {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

// The near replica's queue is full: it responds to half of the calls just in time, and lets the
// others time out. The far replica would be too late with such a queue, but it is idle.
func TestRegretFullQueueSpillsToIdleReplica(t *testing.T) {
	for _, fullFrom := range []time.Duration{0, 4 * time.Second} {
		s := newService(0, 1, 50*ms)
		s.Interval, s.Timeout = 20*ms, 100*ms
		s.Learning = int(fullFrom / s.Interval)
		s.delay = func(c *caller, replica int, _ task) time.Duration {
			switch {
			case replica >= s.nearCount || c.Now < fullFrom:
				return 10 * ms
			case c.calls[replica]%2 == 0:
				return s.Timeout
			}
			return 60 * ms
		}
		if got := s.choose(t); got.share(got.lost) > 0.1 {
			t.Errorf("full after %v: %v", fullFrom, got)
		}
	}
}
