package explore

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
)

// draw generates the i-th random scenario for a seed.
func draw(seed uint64, i int) Scenario {
	rng := rand.New(rand.NewPCG(seed, uint64(i)))
	s := Scenario{
		Seed: rng.Uint64N(1_000_000), Nodes: 10 + rng.IntN(51), Seconds: 30 + rng.IntN(121),
		Objects: 5 + rng.IntN(26), Grown: rng.IntN(3) > 0,
	}
	kinds := slices.Clone(faults)
	rng.Shuffle(len(kinds), func(a, b int) { kinds[a], kinds[b] = kinds[b], kinds[a] })
	for _, k := range kinds[:rng.IntN(4)] {
		f := Fault{Name: k.name, Flags: k.flags(rng, &s)}
		s.Faults = append(s.Faults, f)
	}
	s.Batch = batchSize(rng)
	s.Objects += s.Batch // at least one batch is full
	return s
}

// batchSize returns 0 for half of the scenarios. Half of the others get batches that become runs.
func batchSize(rng *rand.Rand) int {
	switch rng.IntN(8) {
	case 0:
		return 2 + rng.IntN(20)
	case 1:
		return 2 + rng.IntN(sim.MinRun-2)
	case 2, 3:
		return sim.MinRun + rng.IntN(sim.MinRun/2)
	}
	return 0
}

// kind is a type of fault, with a generator for its flags. Faults are scheduled early enough for
// their effects to show within the run.
type kind struct {
	name  string
	flags func(*rand.Rand, *Scenario) []Flag
}

var faults = []kind{
	{"loss", func(rng *rand.Rand, _ *Scenario) []Flag { return one("loss", share(rng, 1, 5)) }},
	{"jitter", func(rng *rand.Rand, _ *Scenario) []Flag { return one("jitter", share(rng, 10, 80)) }},
	{"reorder", func(rng *rand.Rand, _ *Scenario) []Flag {
		return []Flag{{"transport", "datagram"}, {"reorder", share(rng, 1, 30)}}
	}},
	{"duplicate", func(rng *rand.Rand, _ *Scenario) []Flag {
		return []Flag{{"transport", "datagram"}, {"duplicate", share(rng, 1, 30)}}
	}},
	{"kill", func(rng *rand.Rand, s *Scenario) []Flag { return one("kill", moment(rng, s, 30)) }},
	{"join", func(rng *rand.Rand, s *Scenario) []Flag { return one("join", moment(rng, s, 100)) }},
	{"leave", func(rng *rand.Rand, s *Scenario) []Flag { return one("leave", moment(rng, s, 30)) }},
	{"stall", func(rng *rand.Rand, s *Scenario) []Flag {
		low := 50 + rng.IntN(350)
		return one("stall", fmt.Sprintf("%s:%dms-%dms", share(rng, 5, 100), low, min(low+rng.IntN(200), 500)))
	}},
	{"busy", func(rng *rand.Rand, s *Scenario) []Flag {
		return busy(time.Duration(1+rng.IntN(10))*time.Millisecond, s.Nodes)
	}},
	{"churn", func(rng *rand.Rand, _ *Scenario) []Flag {
		return one("session-median", fmt.Sprintf("%ds", 60+rng.IntN(60)))
	}},
	{"partition", func(rng *rand.Rand, s *Scenario) []Flag { return one("partition", span(rng, s)) }},
	{"shuffle", func(rng *rand.Rand, _ *Scenario) []Flag {
		return one("shuffle-every", fmt.Sprintf("%dms", 100+rng.IntN(900)))
	}},
}

// maxBusyPerNode, times the number of nodes, limits the processing time of an event. Overlays of
// all sizes get the same load, which would saturate a few slow nodes. Their queues would grow
// throughout the run, and no repair could meet the oracles' deadlines.
const maxBusyPerNode = 200 * time.Microsecond

func busy(perEvent time.Duration, nodes int) []Flag {
	return one("busy", min(perEvent, time.Duration(nodes)*maxBusyPerNode).String())
}

func one(name, value string) []Flag { return []Flag{{name, value}} }

func share(rng *rand.Rand, low, high int) string {
	return fmt.Sprintf("%.2f", float64(low+rng.IntN(high-low+1))/100)
}

func moment(rng *rand.Rand, s *Scenario, most int) string {
	return fmt.Sprintf("%s@%ds", share(rng, 5, most), 1+rng.IntN(s.Seconds/2))
}

// span generates a --partition value that lasts up to 30 s. The overlay may take two minutes to
// merge afterwards (mergeTime in package sim), so span extends the run to cover that.
func span(rng *rand.Rand, s *Scenario) string {
	from := 1 + rng.IntN(s.Seconds/2)
	to := from + 1 + rng.IntN(30)
	s.Seconds = max(s.Seconds, to+150)
	return fmt.Sprintf("%s@%ds-%ds", share(rng, 10, 50), from, to)
}
