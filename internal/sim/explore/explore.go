package explore

import (
	"fmt"
	"maps"
	"runtime/debug"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
)

// Options configures an exploration.
type Options struct {
	Runs int    // maximum number of scenarios
	Seed uint64 // determines all scenarios
	// Budget is the real time after which no further scenario starts. The current one is completed,
	// and shrunk if it fails. 0 means no limit.
	Budget time.Duration
	// Progress is called before each scenario runs, including during shrinking. It may be nil.
	Progress func(Progress)
}

// Progress reports the state of a running exploration.
type Progress struct {
	Done, Runs int
	Shrinking  bool
}

// Result summarizes an exploration.
type Result struct {
	Seed     uint64         `json:"seed"`
	Runs     int            `json:"runs"`   // scenarios 0 to Runs-1 of the seed were run
	Events   uint64         `json:"events"` // messages and timers in all measurement phases
	Faults   map[string]int `json:"faults"` // how many scenarios had each fault or batches
	Failures []Failure      `json:"failures"`
}

// Failure is a scenario that violates an oracle.
type Failure struct {
	Run        int      `json:"run"`
	Oracle     string   `json:"oracle"`
	Command    string   `json:"command"`    // reproduces the shrunk scenario
	Drawn      string   `json:"drawn"`      // reproduces the original scenario
	Tries      int      `json:"tries"`      // scenarios run during shrinking
	Violations []string `json:"violations"` // in the shrunk scenario
}

// outcome is the result of running one scenario.
type outcome struct {
	oracles []string // names of the violated oracles, sorted
	texts   []string
	events  uint64
}

func (v outcome) breaks(oracle string) bool { return slices.Contains(v.oracles, oracle) }

// runFunc runs one scenario. Tests substitute a fake.
type runFunc func(Scenario) (outcome, error)

// Run generates scenarios and runs them. It returns an error only if a scenario cannot be run;
// violations are reported in the Result.
func Run(o Options) (Result, error) { return run(o, simulate) }

func run(o Options, try runFunc) (Result, error) {
	r := Result{Seed: o.Seed, Faults: map[string]int{}, Failures: []Failure{}}
	began := time.Now()
	for i := range o.Runs {
		if o.Budget > 0 && time.Since(began) >= o.Budget {
			break
		}
		s := draw(o.Seed, i)
		o.progress(Progress{Done: i, Runs: o.Runs})
		v, err := try(s)
		if err != nil {
			return r, fmt.Errorf("scenario %d: %s: %w", i, s.Command(), err)
		}
		r.Runs++
		r.Events += v.events
		for _, label := range s.labels() {
			r.Faults[label]++
		}
		if len(v.oracles) == 0 {
			continue
		}
		small := shrinker{oracle: v.oracles[0], try: try, best: s, outcome: v, progress: func() {
			o.progress(Progress{Done: i, Runs: o.Runs, Shrinking: true})
		}}
		small.shrink()
		r.Failures = append(r.Failures, Failure{
			Run: i, Oracle: small.oracle, Command: small.best.Command(), Drawn: s.Command(),
			Tries: small.tries, Violations: small.outcome.texts,
		})
	}
	return r, nil
}

func (o *Options) progress(p Progress) {
	if o.Progress != nil {
		o.Progress(p)
	}
}

// simulate runs a scenario in the simulator. A panic in a node is reported as a violation of the
// "panic" oracle.
func simulate(s Scenario) (v outcome, err error) {
	cfg, err := s.Config()
	if err == nil {
		err = cfg.Validate()
	}
	if err != nil {
		return v, err
	}
	defer func() {
		if why := recover(); why != nil {
			v = outcome{oracles: []string{panicked}, texts: []string{fmt.Sprintf("panic: %v\n%s", why, debug.Stack())}}
		}
	}()
	r, err := sim.Run(cfg)
	if err != nil {
		return outcome{oracles: []string{growth}, texts: []string{err.Error()}}, nil
	}
	v.texts, v.events = r.Violations, r.Events
	for _, oracle := range slices.Sorted(maps.Keys(r.Oracles)) {
		if r.Oracles[oracle] > 0 {
			v.oracles = append(v.oracles, oracle)
		}
	}
	return v, nil
}

// The oracles of this package, besides those of sim.
const (
	panicked = "panic"  // a node panicked
	growth   = "growth" // the overlay did not form
)
