package replicas

import (
	"cmp"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// A model is a replica with the test's own record of its history.
type model struct {
	State
	id, load, ejected int
	back              time.Time
	fatal             bool
}

func (m *model) up() bool { return !m.Down && !m.fatal }

func (m *model) report(now time.Time, o Outcome) (ejection time.Duration) {
	m.fatal = m.fatal || o == Fatal
	if o == Success {
		m.ejected = 0
	}
	if m.up() && !m.back.After(now) && o == Failure {
		ejection = []time.Duration{10, 20, 40, 50}[min(m.ejected, 3)]
		m.back = now.Add(ejection)
		m.ejected++
	}
	return ejection
}

func where(all []*model, keep func(*model) bool) []*model {
	return slices.DeleteFunc(slices.Clone(all), func(m *model) bool { return !keep(m) })
}

// best returns the replicas that no other one beats and, for a call, those that relieve the
// nearest. It does not depend on their order.
func best(all []*model, now time.Time, forCall bool) []*model {
	usable := where(all, func(m *model) bool { return m.up() && !m.back.After(now) })
	if len(usable) == 0 {
		usable = where(all, (*model).up)
	}
	return where(usable, func(m *model) bool {
		factor := map[bool]time.Duration{false: 2, true: 3}[m.Active()]
		beats := func(o *model) bool {
			return o.Match > m.Match || (o.Match == m.Match && m.Latency > factor*o.Latency+1)
		}
		awaited := func(o *model) bool { return o.Match > m.Match && o.Connecting && now.Sub(o.Added) < 5 }
		nearest := slices.MinFunc(usable, func(a, b *model) int {
			return cmp.Or(b.Match-a.Match, int(a.Latency-b.Latency), a.id-b.id)
		})
		relieves := forCall && m.Match == nearest.Match && m.Latency <= nearest.Latency/4*time.Duration(nearest.load)
		return (relieves || !slices.ContainsFunc(usable, beats)) && !slices.ContainsFunc(all, awaited)
	})
}

func TestPickerAgreesWithModel(t *testing.T) {
	for _, seed := range sizetest.Search(t, 0, 200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		p := Picker[*model]{
			NearFactor: 2, NearSlack: 1, Hysteresis: 1, SpillAt: rng.IntN(3), PreferenceTimeout: 5,
			MinBackoff: 10, MaxBackoff: 50,
		}
		for id := range 1 + rng.IntN(8) {
			p.Replicas = append(p.Replicas, &model{id: id})
		}
		now := time.Unix(0, 0)
		for step := range 200 {
			check := func(property string, holds bool) {
				if !holds {
					t.Fatalf("seed %d, step %d: wrong %s", seed, step, property)
				}
			}
			now = now.Add(time.Duration(rng.IntN(4)))
			m := p.Replicas[rng.IntN(len(p.Replicas))]
			o := Outcome(rng.IntN(301) / 150) // rarely Fatal
			check("ejection", p.Report(&m.State, now, o) == m.report(now, o) && m.Banned() == m.fatal)
			for ; m.load > 0; m.load-- {
				m.Done()
			}
			m.Match = rng.IntN(2)
			m.Latency = time.Duration(rng.IntN(12))
			m.Down = rng.IntN(4) == 0
			m.Connecting = m.Down && rng.IntN(2) == 0
			m.Added = now

			active := best(p.Replicas, now, false)
			p.Rank(now, func(a, b *model) int { return a.id - b.id })
			healthy := Healthy(p.Replicas, now)
			check("order of retries", slices.IsSortedFunc(healthy, func(a, b *model) int { return a.back.Compare(b.back) }))
			for _, m := range p.Replicas {
				check("active set", m.Active() == slices.Contains(active, m))
				check("healthy set", slices.Contains(healthy, m) == (m.up() && !m.back.After(now)))
			}

			eligible := func(m *model) bool { return m.id != step%8 }
			want := best(where(p.Replicas, func(m *model) bool {
				return eligible(m) && m.load < p.SpillAt && (m.Healthy(now) || m.Connecting)
			}), now, true)
			if len(want) == 0 {
				want = best(where(p.Replicas, eligible), now, true)
			}
			got, among := p.Pick(Call{Now: now}, rng, eligible)
			check("candidates", among == len(want))
			if among > 0 {
				asLoaded := where(want, func(m *model) bool { return m.load >= got.load })
				check("pick", slices.Contains(want, got) && len(asLoaded) >= min(among, 2))
				got.load++
			}
		}
	}
}

func TestNearMargins(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ best, limit, inUse time.Duration }{
		{2 * ms, 4 * ms, 5 * ms},
		{20 * ms, 24 * ms, 27 * ms},
		{60 * ms, 64 * ms, 67 * ms},
		{200 * ms, 211 * ms, 221 * ms},
	} {
		for active, limit := range map[bool]time.Duration{false: c.limit, true: c.inUse} {
			isNear := func(rtt time.Duration) bool {
				return Default.asNear(&State{Latency: rtt, active: active}, &State{Latency: c.best})
			}
			if !isNear(limit) || isNear(limit+1) {
				t.Errorf("beside %v, active %v: the limit is not %v", c.best, active, limit)
			}
		}
	}
}

func TestBurstSpreadsToSlightlyFartherReplicas(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		near, far, service time.Duration
		earlier            int  // the number of calls that it has served at once
		connections        bool // The calls of the burst wait for no response.
		spreads            bool
	}{
		{20 * ms, 28 * ms, 50 * ms, 10, false, true},
		{100 * ms, 120 * ms, 50 * ms, 10, false, true},
		{100 * ms, 151 * ms, 50 * ms, 10, false, true},
		{100 * ms, 152 * ms, 50 * ms, 10, false, false},
		{110 * ms, 141 * ms, ms, 40, false, false},
		{50 * ms, 65 * ms, 30 * ms, 40, false, false},
		{110 * ms, 141 * ms, ms, 40, true, true},
		{110 * ms, 141 * ms, ms, 1, false, true}, // such as health checks
		{110 * ms, 141 * ms, 0, 0, false, true},
	} {
		p, now, rng := newWeighted(100, 100), time.Unix(1e9, 0), rand.New(rand.NewPCG(1, 0))
		near, far := p.Replicas[0], p.Replicas[1]
		near.Latency, far.Latency = c.near, c.far
		for _, r := range p.Replicas {
			r.inFlight = c.earlier
			for range 10 * c.earlier {
				p.Responded(r, r.Await(now, time.Second), now.Add(r.Latency+c.service), false)
			}
			r.inFlight = 0
		}
		for i := range 40 {
			r, _ := p.Pick(Call{Now: now}, rng, anyModel)
			if r != near && (i == 0 || (i < 4 && c.service <= ms)) {
				t.Errorf("%+v: call %d goes to the farther replica", c, i+1)
			}
			if !c.connections {
				r.Await(now, time.Second)
			}
		}
		if want := map[bool]int{true: 20}[c.spreads]; far.InFlight() < want-1 || far.InFlight() > want {
			t.Errorf("%+v: the farther replica has %d of 40 calls, want %d", c, far.InFlight(), want)
		}
	}
}

// The server may take the last call of a burst first, which then shows no capacity.
func TestQueueEndsKnownCapacity(t *testing.T) {
	const rtt, service = 100 * time.Millisecond, 50 * time.Millisecond
	p, now := newWeighted(100), time.Unix(1e9, 0)
	r := p.Replicas[0]
	r.Latency = rtt
	var waits []Wait
	for range 20 {
		r.inFlight++
		waits = append(waits, r.Await(now, time.Minute))
	}
	slices.Reverse(waits)
	for i, w := range waits {
		p.Responded(r, w, now.Add(rtt+time.Duration(i+1)*service), false)
	}
	if got := r.capacity.at(now); got > 1 {
		t.Errorf("a replica with one worker has capacity %d", got)
	}
}

// Cheap calls say nothing about those for a slower object, or those that come much later.
func TestKnownCapacityIsForSimilarCallsAndLapses(t *testing.T) {
	const ms = time.Millisecond
	cheap, other := new(Evidence), new(Evidence)
	other.times.fastest = 50 * ms
	for _, c := range []struct {
		object  *Evidence
		after   time.Duration
		spreads bool
	}{{cheap, capacityTTL, false}, {cheap, capacityTTL + 1, true}, {other, 0, true}} {
		p, now, rng := newWeighted(100, 100), time.Unix(1e9, 0), rand.New(rand.NewPCG(1, 0))
		near, far := p.Replicas[0], p.Replicas[1]
		near.Latency, far.Latency = 20*ms, 28*ms
		near.Object, near.inFlight = cheap, 40
		p.Responded(near, near.Await(now.Add(-near.Latency), time.Second), now, false)
		near.Object, near.inFlight = c.object, 0
		now = now.Add(c.after)
		for range 40 {
			r, _ := p.Pick(Call{Now: now}, rng, anyModel)
			r.Await(now, time.Second)
		}
		if (far.InFlight() > 0) != c.spreads {
			t.Errorf("after %v, same object %v: the farther replica has %d of 40 calls", c.after, c.object == cheap, far.InFlight())
		}
		*cheap = Evidence{}
	}
}

// newWeighted returns a picker whose replicas are equally near.
func newWeighted(weights ...int) *Picker[*model] {
	p := &Picker[*model]{Policy: Default}
	for id, weight := range weights {
		p.Replicas = append(p.Replicas, &model{id: id})
		p.Replicas[id].SetWeight(weight)
	}
	return p
}

func anyModel(*model) bool { return true }

func TestWeightsHoldUnderLoadAndWithAffinity(t *testing.T) {
	const calls = 20_000
	weights := []int{1, 0, 99, 100, 100, 700}
	rng := rand.New(rand.NewPCG(1, 0))
	busy := newWeighted(weights...) // Its calls never end.
	for name, picker := range map[string]func() *Picker[*model]{
		"load": func() *Picker[*model] { return busy },
		"affinity": func() *Picker[*model] {
			p := newWeighted(weights...)
			p.Affinity = true
			for _, m := range p.Replicas {
				m.Score = rng.Uint64()
			}
			return p
		},
	} {
		rng = rand.New(rand.NewPCG(1, 0))
		got := make([]float64, len(weights))
		for range calls {
			m, _ := picker().Pick(Call{}, rng, anyModel)
			got[m.id]++
		}
		for id, weight := range weights {
			if want := float64(calls*weight) / 1000; math.Abs(got[id]-want) > 5*math.Sqrt(want) {
				t.Errorf("%s: the weight %d has got %v of %d calls", name, weight, got[id], calls)
			}
		}
	}
}

func TestWeightZeroEndsAffinityAndTakesNoSpill(t *testing.T) {
	for _, affinity := range []bool{false, true} {
		p, rng := newWeighted(100, 100), rand.New(rand.NewPCG(1, 0))
		p.Affinity, p.SpillAt = affinity, 1
		first, _ := p.Pick(Call{}, rng, anyModel)
		first.SetWeight(0)
		for range 10 {
			if m, _ := p.Pick(Call{}, rng, anyModel); m == first {
				t.Fatalf("affinity %v: the replica with weight 0 has got a call", affinity)
			}
		}
	}
}
