package replicas

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// A server fails a share of its calls.
type server struct {
	State
	id, got int
	fails   float64
}

// A client makes calls at regular intervals.
type client struct {
	Picker[*server]
	rng       *rand.Rand
	now       time.Time
	interval  time.Duration
	failAfter time.Duration // a success takes 20 ms
	open      []openCall
}

type openCall struct {
	to          *server
	began, ends time.Time
	fails       bool
}

// newClient returns a client of servers with the given failure rates. The first near are nearest.
func newClient(seed uint64, interval time.Duration, near int, rates ...float64) *client {
	c := &client{rng: rand.New(rand.NewPCG(seed, 1)), now: time.Unix(0, 0), interval: interval, failAfter: time.Millisecond}
	c.Policy = Policy{NearFactor: 1.5, MinBackoff: 100 * time.Millisecond, MaxBackoff: 5 * time.Second}
	for id, rate := range rates {
		c.Replicas = append(c.Replicas, &server{id: id, fails: rate, Latency: time.Duration(min(id/near, 1))})
	}
	return c
}

func anyServer(*server) bool { return true }

// run makes calls, and returns the share that fails.
func (c *client) run(calls int) (failed float64) {
	for _, s := range c.Replicas {
		s.got = 0
	}
	for range calls {
		c.now = c.now.Add(c.interval)
		c.open = slices.DeleteFunc(c.open, c.finish)
		s, _ := c.Pick(Call{Now: c.now}, c.rng, anyServer)
		s.got++
		call := openCall{to: s, began: c.now, ends: c.now.Add(20 * time.Millisecond)}
		if c.rng.Float64() < s.fails {
			call = openCall{s, c.now, c.now.Add(c.failAfter), true}
			failed++
		}
		c.open = append(c.open, call)
	}
	return failed / float64(calls)
}

func (c *client) finish(call openCall) bool {
	switch {
	case call.ends.After(c.now):
		return false
	case call.fails:
		c.Failed(call.to, call.began, call.ends)
	default:
		c.Succeeded(call.to, call.ends)
	}
	call.to.Done()
	return true
}

// eachClient runs test with several seeds, call rates and numbers of near servers.
func eachClient(t *testing.T, rates []float64, test func(*client) (got, limit float64)) {
	t.Helper()
	for _, interval := range []time.Duration{time.Millisecond, 20 * time.Millisecond, time.Second} {
		for _, near := range []int{1, len(rates)} {
			for seed := range uint64(10) {
				if got, limit := test(newClient(seed, interval, near, rates...)); got >= limit {
					t.Errorf("rates %v, %d near, a call every %v, seed %d: got %.3f, want under %.3f", rates, near, interval, seed, got, limit)
					break
				}
			}
		}
	}
}

func TestOutliersFailFewCalls(t *testing.T) {
	for _, rates := range [][]float64{{1, 0}, {1, 0, 0}, {0.5, 0, 0}, {0.2, 0, 0}, {0.05, 0, 0}} {
		eachClient(t, rates, func(c *client) (got, limit float64) { return c.run(1000), 0.02 })
	}
}

// A majority takes longer to tell from errors that are common to all.
func TestFailingMajorityIsEjected(t *testing.T) {
	for _, rates := range [][]float64{{1, 1, 0}, {0.5, 0.5, 0}, {1, 1, 1, 1, 0}} {
		eachClient(t, rates, func(c *client) (got, limit float64) {
			c.run(500)
			return c.run(1500), 0.02
		})
	}
}

func TestOutlierIsFoundAmongCommonErrors(t *testing.T) {
	eachClient(t, []float64{1, 0.2, 0.2}, func(c *client) (got, limit float64) {
		c.run(5000)
		return float64(c.Replicas[0].got) / 5000, 0.02
	})
}

func TestSlowFailuresCostOneCallPerTrial(t *testing.T) {
	c := newClient(0, 20*time.Millisecond, 1, 1, 0)
	c.failAfter = 30 * time.Second
	c.run(6000)
	if c.run(6000); c.Replicas[0].got > 4 {
		t.Errorf("%d calls failed in two minutes", c.Replicas[0].got)
	}
}

func TestCommonErrorsMoveFewCalls(t *testing.T) {
	for _, rate := range []float64{0.02, 0.1, 0.5, 0.9, 1} {
		eachClient(t, []float64{rate, rate, rate}, func(c *client) (got, limit float64) {
			c.run(2000)
			c.run(5000)
			share := float64(c.Replicas[0].got) / 5000
			if c.Replicas[1].Latency == 0 {
				return 1.0/3 - share, 0.1
			}
			return 1 - share, 0.15
		})
	}
}

func TestOutlierIsFoundAfterCommonOutage(t *testing.T) {
	eachClient(t, []float64{1, 1, 1}, func(c *client) (got, limit float64) {
		c.run(500)
		c.Replicas[2].fails = 0
		c.run(200 + int(c.MaxBackoff/c.interval))
		return c.run(1000), 0.02
	})
}

func TestOutlierReturns(t *testing.T) {
	for interval, within := range map[time.Duration]time.Duration{10 * time.Millisecond: 5 * time.Second, time.Minute: maxTrialInterval} {
		c := newClient(0, interval, 1, 1, 0)
		c.run(3000)
		c.Replicas[0].fails = 0
		c.run(int(within/interval) + 3)
		if c.run(100); c.Replicas[0].got != 100 {
			t.Errorf("with a call every %v, it got %d of 100 calls after %v", interval, c.Replicas[0].got, within)
		}
	}
}

func TestRandomResultsKeepInvariants(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 200) {
		c := newClient(seed, 0, 1, make([]float64, 1+seed%5)...)
		c.Affinity = seed%2 == 0
		var open []openCall
		var last *server
		failures := map[*server]int{}
		for step := range 500 {
			check := func(property string, holds bool) {
				if !holds {
					t.Fatalf("seed %d, step %d: violated: %s", seed, step, property)
				}
			}
			c.now = c.now.Add(time.Duration(c.rng.IntN(100)) * time.Millisecond)
			if c.rng.IntN(10) == 0 {
				s := c.Replicas[c.rng.IntN(len(c.Replicas))]
				s.fails = float64(c.rng.IntN(3)) / 2
				s.Latency = time.Duration(c.rng.IntN(5))
				s.Down = c.rng.IntN(5) == 0
			}
			c.Rank(c.now, func(a, b *server) int { return a.id - b.id })
			healthy := Healthy(c.Replicas, c.now)
			isUp := slices.ContainsFunc(c.Replicas, func(s *server) bool { return !s.Down })
			check("a healthy server remains", (len(healthy) > 0) == isUp)
			for _, s := range c.Replicas {
				check("it takes a failure to be avoided", s.Down || s.Healthy(c.now) || failures[s] > 0)
				check("affinity ends after three", s.Down || s.Healthy(c.now) || failures[s] >= 3 || !c.Affinity)
			}
			stays := c.Affinity && last != nil && last.InFlight() > 0 && !last.Down && last.own.failures < 3
			s, among := c.Pick(Call{Now: c.now}, c.rng, anyServer)
			check("a call starts if a server is up", (among > 0) == isUp)
			check("only trials go to failing servers", !isUp || slices.Contains(healthy, s) || s.own.trial != "" || (c.Affinity && s.own.onProbation))
			check("affinity follows open calls", !stays || s == last)
			if among > 0 {
				last = s
				open = append(open, openCall{to: s, began: c.now})
			}
			for len(open) > 0 && c.rng.IntN(3) > 0 {
				i := c.rng.IntN(len(open))
				call := open[i]
				open = slices.Delete(open, i, i+1)
				call.ends, call.fails = c.now, c.rng.Float64() < call.to.fails
				if call.fails {
					failures[call.to]++
				}
				c.finish(call)
				loss := call.to.own.loss.value()
				check("a loss rate is a probability", loss > 0 && loss < 1)
			}
		}
	}
}

// A connection has no result until it is closed.
func TestTrialThatStaysOpenRestoresAReplica(t *testing.T) {
	c := newClient(0, 10*time.Millisecond, 1, 1, 0)
	c.run(3000)
	var last *server
	for range 30 {
		c.now = c.now.Add(time.Second)
		last, _ = c.Pick(Call{Now: c.now}, c.rng, anyServer)
	}
	if near := c.Replicas[0]; last != near || near.IsPoor() {
		t.Errorf("the last call went to %d, and the loss of the near replica is %.2f", last.id, near.own.loss.value())
	}
}
