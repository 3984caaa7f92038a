package scenarios_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

func TestStableOverlayIsCorrect(t *testing.T) {
	t.Parallel()
	for _, warm := range []string{"always", "never"} {
		c := small(sizetest.Of(40, 100, 150))
		c.Warm, c.Check = warm, true
		r := played(t, c)
		demandNoViolation(t, r)
		if l := r.Lookups; l.Total < 900 || l.CompletedRatio != 1 || l.TrueRatio != 1 || l.ConsistentRatio != 1 || l.HopsMean > 2.8 {
			t.Errorf("warm %s: lookups %+v", warm, l)
		}
		if l := r.Locates; l.Total < 150 || l.FoundRatio != 1 || l.WrongAbsent != 0 || l.NearestMeasuredRatio < 0.85 {
			t.Errorf("warm %s: locates %+v", warm, l)
		}
		if r.State.LinksMax > 160 || r.Detector.FalseDeaths > 0 {
			t.Errorf("warm %s: state %+v, detector %+v", warm, r.State, r.Detector)
		}
	}
}

func TestSameSeedSameReport(t *testing.T) {
	text := func(seed uint64, threads int) string {
		defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(threads))
		c := small(sizetest.Of(20, 40, 60))
		c.Seed, c.SessionMedian, c.Check, c.Loss = seed, 40*time.Second, true, 0.01
		r := played(t, c)
		r.WallS, r.SettleWallS, r.State.HeapBytesPerNode = 0, 0, 0
		b, err := json.Marshal(r)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	first := text(1, 1)
	if again := text(1, 4); first != again {
		t.Errorf("two runs of one seed differ:\n%s\n%s", first, again)
	}
	if first == text(2, 1) {
		t.Error("runs of two seeds do not differ")
	}
}

// TestEveryDisturbanceRuns runs a scenario for each kind of fault. The report must show the fault's
// effect, and the overlay must survive it.
func TestEveryDisturbanceRuns(t *testing.T) {
	t.Parallel()
	trace := filepath.Join(t.TempDir(), "churn.csv")
	var lines strings.Builder
	lines.WriteString("node,start_s,end_s\n")
	for node := range 40 {
		fmt.Fprintf(&lines, "%d,0,%d\n%d,%d,1000\n", node, 50+20*node, node, 60+20*node)
	}
	if err := os.WriteFile(trace, []byte(lines.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		what   string
		change func(*sim.Config)
		holds  func(report.Report) bool
	}{
		{"sessions", func(c *sim.Config) { c.SessionMedian = 60 * time.Second },
			func(r report.Report) bool { return r.Detector.Deaths > 3 && r.Detector.DetectionS.P50 > 0 }},
		{"trace", func(c *sim.Config) { c.ChurnTrace, c.ChurnSpeedup = trace, 20 },
			func(r report.Report) bool { return r.Detector.Deaths > 10 && r.Timeline[3].Live > 30 }},
		{"kill", func(c *sim.Config) { c.Kill = sim.Moments{{Share: 0.25, At: 5 * time.Second}} },
			func(r report.Report) bool { return r.Detector.Deaths == 10 && r.Timeline[3].Live == 30 }},
		{"leave", func(c *sim.Config) { c.Leave = sim.Moments{{Share: 0.25, At: 5 * time.Second}} },
			func(r report.Report) bool { return r.Detector.Deaths == 0 && r.Timeline[3].Live == 30 }},
		{"join", func(c *sim.Config) { c.Join = sim.Moments{{Share: 0.5, At: 5 * time.Second}} },
			func(r report.Report) bool { return r.Timeline[3].Live == 60 }},
		{"partition", func(c *sim.Config) {
			c.Partition = sim.Spans{{Share: 0.5, From: 5 * time.Second, To: 15 * time.Second}}
		},
			func(r report.Report) bool { return r.Timeline[2].LookupSuccess < 0.9 }},
		{"stall", func(c *sim.Config) { c.Stall = sim.Stall{Share: 0.2, Min: 2 * time.Second, Max: 4 * time.Second} },
			func(r report.Report) bool { return r.Lookups.CompletedRatio < 1 || r.Lookups.LatencyMs.P99 > 500 }},
		{"bandwidth", func(c *sim.Config) { c.Bandwidth = 80e3 },
			// Beacons delayed on saturated links look like node failures. The reaction to them must not add
			// load, or the overlay collapses, as the designs of 2003 did. Here all objects are published at
			// once, which saturates the links for a few seconds.
			func(r report.Report) bool { return r.Lookups.LatencyMs.P50 > 500 && r.Lookups.TrueRatio > 0.9 }},
		{"starved", func(c *sim.Config) { c.Bandwidth = 20e3 },
			// The request load alone exceeds the link capacity. Few lookups complete, but some must still
			// reach the true root. (Without a congestion window for pushes, a quarter completed, nearly all
			// at a wrong root.)
			func(r report.Report) bool { return r.Lookups.TrueRatio*r.Lookups.CompletedRatio > 0.04 }},
		{"nontransitive", func(c *sim.Config) { c.Nontransitive, c.Warm = 0.02, "never" },
			func(r report.Report) bool { return r.Lookups.CompletedRatio > 0.9 }},
	} {
		t.Run(c.what, func(t *testing.T) {
			cfg := small(40)
			c.change(&cfg)
			r := played(t, cfg)
			if !c.holds(r) || (r.Lookups.CompletedRatio < 0.3 && c.what != "starved") {
				t.Errorf("lookups %+v\ndetector %+v\ntimeline %+v", r.Lookups, r.Detector, r.Timeline)
			}
		})
	}
}
