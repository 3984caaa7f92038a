package explore

import (
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

func TestRandomScenariosPass(t *testing.T) {
	told, runs := 0, sizetest.Of(1, 3, 3)
	r, err := Run(Options{Runs: runs, Seed: 1, Progress: func(Progress) { told++ }})
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range r.Failures {
		t.Errorf("%s: %s\n%s", f.Oracle, f.Command, strings.Join(f.Violations, "\n"))
	}
	if told != runs || r.Events == 0 {
		t.Errorf("told of %d scenarios, %d events", told, r.Events)
	}
}

func TestDrawingIsRepeatableAndReachesEveryFault(t *testing.T) {
	seen := map[string]bool{}
	for i := range 300 {
		s := draw(7, i)
		if !reflect.DeepEqual(s, draw(7, i)) {
			t.Fatalf("scenario %d is drawn in two ways", i)
		}
		cfg, err := s.Config()
		if err != nil {
			t.Fatalf("%s: %v", s.Command(), err)
		}
		if err := cfg.Validate(); err != nil {
			t.Fatalf("%s: %v", s.Command(), err)
		}
		for _, label := range s.labels() {
			seen[label] = true
		}
	}
	for _, label := range []string{"small-batch", "large-batch"} {
		if !seen[label] {
			t.Errorf("%s was never drawn", label)
		}
	}
	for _, k := range faults {
		if !seen[k.name] {
			t.Errorf("%s was never drawn", k.name)
		}
	}
	if reflect.DeepEqual(draw(7, 0), draw(8, 0)) {
		t.Error("two seeds draw the same")
	}
}

// TestShrinkFindsMinimalScenario uses a fake oracle that fails for every scenario with a kill and
// at least 13 nodes. Shrinking must reach the smallest such scenario.
func TestShrinkFindsMinimalScenario(t *testing.T) {
	killed := func(s Scenario) bool {
		return slices.ContainsFunc(s.Faults, func(f Fault) bool { return f.Name == "kill" })
	}
	broken := func(s Scenario) (v outcome, err error) {
		if s.Nodes >= 13 && killed(s) {
			v.oracles = []string{"one_root"}
		}
		return v, nil
	}
	r, err := run(Options{Runs: 60, Seed: 3}, broken)
	if err != nil || len(r.Failures) == 0 {
		t.Fatalf("%+v, %v", r, err)
	}
	for _, f := range r.Failures {
		if !strings.Contains(f.Command, "--nodes=13 --duration=5s") || !strings.Contains(f.Command, "--objects=0 --warm=always --kill=") ||
			strings.Count(f.Command, "--") != 7 {
			t.Errorf("%s, after %d tries, is left of %s", f.Command, f.Tries, f.Drawn)
		}
	}
}

// TestViolationIncludesCommand runs a network that loses enough messages to violate an oracle.
func TestViolationIncludesCommand(t *testing.T) {
	s := Scenario{Seed: 1, Nodes: 20, Seconds: 90, Objects: 5, Faults: []Fault{
		{"loss", []Flag{{"transport", "datagram"}, {"loss", "0.6"}}},
	}}
	v, err := simulate(s)
	if err != nil || len(v.oracles) == 0 || !strings.Contains(strings.Join(v.texts, "\n"), s.Command()) {
		t.Errorf("%+v, %v", v, err)
	}
}

func TestShrinkKeepsNecessaryBatch(t *testing.T) {
	broken := func(s Scenario) (v outcome, err error) {
		if min(s.Batch, s.Objects) >= sim.MinRun {
			v.oracles = []string{"placement"}
		}
		return v, nil
	}
	drawn := Scenario{Seed: 1, Nodes: 20, Seconds: 60, Objects: 2 * sim.MinRun, Batch: 2 * sim.MinRun}
	s := shrinker{oracle: "placement", try: broken, best: drawn, progress: func() {}}
	s.shrink()
	const want = "tapestry sim --check --nodes=2 --duration=5s --seed=1 --objects=1000 --warm=always --batch=1000"
	if got := s.best.Command(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestBudgetLimitsRuns(t *testing.T) {
	for budget, want := range map[time.Duration]int{0: 5, 1: 1, time.Second: 1, time.Second + 1: 2, time.Hour: 5} {
		synctest.Test(t, func(t *testing.T) {
			ran := 0
			r, err := run(Options{Runs: 5, Seed: 7, Budget: budget}, func(s Scenario) (outcome, error) {
				if !s.same(draw(7, ran)) {
					t.Errorf("budget %v changes scenario %d", budget, ran)
				}
				ran++
				time.Sleep(time.Second)
				return outcome{}, nil
			})
			if err != nil || ran != want || r.Runs != want {
				t.Errorf("budget %v: ran %d scenarios and reported %d, want %d; error %v", budget, ran, r.Runs, want, err)
			}
		})
	}
}

// With the full 10 ms per event, the nodes of this regression seed are too far behind to detect the
// crashes in time.
func TestBusyNodesAreNotSaturated(t *testing.T) {
	s := Scenario{Seed: 25, Nodes: 10, Seconds: 140, Objects: 20, Grown: true, Faults: []Fault{
		{"busy", busy(10*time.Millisecond, 10)}, {"stall", one("stall", "1:300ms-500ms")}, {"kill", one("kill", "0.3@9s")},
	}}
	if v, err := simulate(s); err != nil || len(v.oracles) > 0 {
		t.Errorf("%+v, %v", v, err)
	}
}
