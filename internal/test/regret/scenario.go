// Package regret searches for services in which the choice of replicas does much worse than an
// oracle. Draw generates a Scenario, a Player runs its calls against a World, and Check compares
// the result with that of an oracle that knows every fault and queue, but not the chance events.
package regret

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// A Fault is the behavior of a replica during one phase.
type Fault string

// The values of Fault. Those for one object affect the first that the replica serves.
const (
	Works       Fault = "works"
	Hangs       Fault = "hangs"
	Flaky       Fault = "flaky" // hangs for flakyShare of the calls
	Slow        Fault = "slow"  // takes slowdown times as long
	Declines    Fault = "declines"
	Queues      Fault = "queues" // has the capacity for half of all calls, and queues the rest
	Sheds       Fault = "sheds"  // likewise, but declines the rest
	HangsOne    Fault = "hangs for one object"
	FlakyOne    Fault = "flaky for one object"
	DeclinesOne Fault = "declines one object"
)

const (
	flakyShare = 0.3
	slowdown   = 12
)

// A Replica is a server of some objects.
type Replica struct {
	RTT          time.Duration
	WeightOffset int // see Weight
	Objects      []int
	Faults       []Fault // by phase
}

// Weight returns the replica's weight.
func (r Replica) Weight() int { return 100 + r.WeightOffset }

// Zone returns the replica's zone, which depends on its distance.
func (r Replica) Zone() string { return zones[r.RTT] }

// A Scenario is a service, its faults, and one caller.
type Scenario struct {
	Seed     uint64
	Replicas []Replica
	Objects  int
	Work     time.Duration // of one call
	Tail     float64       // share of the calls that hang on every replica

	// Faults change between phases. In each, the caller may learn from some calls before others are
	// measured.
	Phases, Learning, Measured int

	Interval time.Duration // mean time between calls
	Burst    int           // calls that start together
	Timeout  time.Duration // after which the caller gives up a try
	Cancels  bool          // it then cancels the try, and sets no deadline
	Tries    int
	Prefer   string // a zone, or empty
}

// RTTs are the distances of the replicas that Draw returns.
var RTTs = []time.Duration{2 * ms, 20 * ms, 50 * ms, 160 * ms}

var zones = map[time.Duration]string{RTTs[0]: "home", RTTs[1]: "near", RTTs[2]: "far", RTTs[3]: "remote"}

const ms = time.Millisecond

func oneOf[T any](rng *rand.Rand, values ...T) T { return values[rng.IntN(len(values))] }

// Draw returns the scenario of a seed, with up to maxReplicas replicas.
func Draw(seed uint64, maxReplicas int) Scenario {
	rng := rand.New(rand.NewPCG(seed, 0))
	s := Scenario{
		Seed: seed, Objects: oneOf(rng, 1, 3, 12), Work: oneOf(rng, ms, 10*ms, 30*ms), Tail: oneOf(rng, 0, 0.01, 0.03),
		Phases: oneOf(rng, 1, 1, 2, 3), Learning: 1000, Measured: 1000,
		Interval: oneOf(rng, 5*ms, 20*ms, 100*ms, 500*ms), Burst: oneOf(rng, 1, 1, 1, 10),
		Timeout: oneOf(rng, 100*ms, 300*ms, 2000*ms), Cancels: rng.IntN(4) == 0, Tries: oneOf(rng, 1, 1, 3),
	}
	s.Learning = max(s.Learning, int(15*time.Second/s.Interval)) // A busy caller needs time too.
	s.drawReplicas(rng, 2+rng.IntN(min(oneOf(rng, 6, 6, 6, 6, 16, 40), maxReplicas)-1))
	for range s.Phases {
		s.drawFaults(rng)
	}
	if rng.IntN(5) == 0 {
		s.Prefer = oneOf(rng, s.Replicas...).Zone()
	}
	return s
}

// WithDetours returns a copy of s in which the caller has no zone, and some replicas are up to 45%
// farther than others that were as near. Half of the copies also have no replica at home.
func (s Scenario) WithDetours() Scenario {
	rng := rand.New(rand.NewPCG(s.Seed, 4))
	next := s.clone()
	next.Prefer = ""
	least := oneOf(rng, RTTs[0], RTTs[2])
	for i, r := range s.Replicas {
		next.Replicas[i].RTT = max(r.RTT, least) * oneOf[time.Duration](rng, 100, 100, 130, 145) / 100
	}
	next.Timeout = max(s.Timeout, 6*least)
	next.makeFair()
	return next
}

// WithWeights returns a copy of s in which about half of the replicas have other weights.
func (s Scenario) WithWeights() Scenario {
	rng := rand.New(rand.NewPCG(s.Seed, 5))
	next := s.clone()
	for i := range next.Replicas {
		next.Replicas[i].WeightOffset = oneOf(rng, 0, 1, 10, 100, 100, 100, 100, 1000) - 100
	}
	return next
}

// WithoutFaults returns a copy of s with one phase, in which all calls succeed.
func (s Scenario) WithoutFaults() Scenario {
	next := s.clone()
	next.Phases, next.Tail = 1, 0
	for i := range next.Replicas {
		next.Replicas[i].Faults = []Fault{Works}
	}
	return next
}

func (s *Scenario) drawReplicas(rng *rand.Rand, count int) {
	nearShare := oneOf(rng, 0.2, 0.2, 0.8)
	for i := range count {
		r := Replica{RTT: oneOf(rng, RTTs...)}
		if i == 0 || rng.Float64() < nearShare {
			r.RTT = RTTs[0]
		}
		s.Replicas = append(s.Replicas, r)
	}
	for object := range s.Objects {
		for _, i := range rng.Perm(count)[:oneOf(rng, count, 1+rng.IntN(count))] {
			s.Replicas[i].Objects = append(s.Replicas[i].Objects, object)
		}
	}
}

// drawFaults adds a phase. Its faults are independent, or hit the nearest zone as a whole.
func (s *Scenario) drawFaults(rng *rand.Rand) {
	zoneFault := oneOf(rng, Hangs, Flaky, Declines, HangsOne, DeclinesOne)
	hitsZone := rng.IntN(4) == 0
	for i := range s.Replicas {
		r, fault := &s.Replicas[i], Works
		if hitsZone && r.RTT == RTTs[0] {
			fault = zoneFault
		} else if rng.IntN(5) < 2 {
			fault = oneOf(rng, Hangs, Flaky, Slow, Declines, Queues, Sheds, HangsOne, FlakyOne, DeclinesOne)
		}
		r.Faults = append(r.Faults, fault)
	}
	s.makeFair()
}

func (s *Scenario) makeFair() {
	for i, r := range s.Replicas {
		for phase := range r.Faults {
			if !s.isFairAt(i, phase) {
				r.Faults[phase] = Slow
			}
		}
	}
}

// isFairAt reports whether a replica of limited capacity has a good alternative for each of its
// objects. Otherwise the oracle would win by seeing the queue, and by not sending calls at all.
func (s Scenario) isFairAt(replica, phase int) bool {
	r := s.Replicas[replica]
	lacksAlternative := func(object int) bool {
		return !slices.ContainsFunc(s.Replicas, func(other Replica) bool {
			return other.Faults[phase] == Works && other.Serves(object) && other.RTT+s.Work < s.Timeout
		})
	}
	return (r.Faults[phase] != Queues && r.Faults[phase] != Sheds) || !slices.ContainsFunc(r.Objects, lacksAlternative)
}

func (s Scenario) isFair() bool {
	for replica := range s.Replicas {
		for phase := range s.Phases {
			if !s.isFairAt(replica, phase) {
				return false
			}
		}
	}
	return true
}

// A Call is one call of a scenario.
type Call struct {
	Number int
	At     time.Duration // since the first call
	Object int
}

// Calls returns the calls in the order of their start.
func (s Scenario) Calls() []Call {
	rng := rand.New(rand.NewPCG(s.Seed, 1))
	calls := make([]Call, s.Phases*(s.Learning+s.Measured))
	for i := range calls {
		calls[i] = Call{Number: i, At: time.Duration(i-i%s.Burst) * s.Interval, Object: rng.IntN(s.Objects)}
	}
	return calls
}

// Serves reports whether the replica has an object.
func (r Replica) Serves(object int) bool { return slices.Contains(r.Objects, object) }

func (s Scenario) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d objects, work %v, tail %v; %d calls every %v, timeout %v, cancels %v, %d tries, prefers %q",
		s.Objects, s.Work, s.Tail, s.Burst, time.Duration(s.Burst)*s.Interval, s.Timeout, s.Cancels, s.Tries, s.Prefer)
	for _, r := range s.Replicas {
		fmt.Fprintf(&b, "\n\t%5v away, weight %d, objects %v: %q", r.RTT, r.Weight(), r.Objects, r.Faults)
	}
	return b.String()
}
