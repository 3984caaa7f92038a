package sim

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// TestMain makes garbage collections rare, because these overlays are small and leave little
// garbage.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	os.Exit(m.Run())
}

// small is a scenario that takes about a second.
func small(nodes int) Config {
	c := Default()
	c.Nodes, c.Duration, c.Objects, c.Warm = nodes, 20*time.Second, 30, "always"
	c.Command = "tapestry sim"
	return c
}

// trusting disables the defenses against malicious nodes.
func trusting(c Config) Config {
	c.Without = Without{"walks", "surveys", "straight", "drawn"}
	return c
}

// prepared returns the network of a scenario, without nodes. Its seed is shifted by sizetest.Shift.
func prepared(t testing.TB, c Config) *run {
	t.Helper()
	c.Seed = sizetest.Shift(t, c.Seed)
	r, err := prepare(c)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// started returns the overlay of a scenario, before any object is published.
func started(t testing.TB, c Config) *run {
	t.Helper()
	r := prepared(t, c)
	if err := r.begin(); err != nil {
		t.Fatal(err)
	}
	return r
}

// played runs a whole scenario and returns its report. Unlike Run it does not measure the heap,
// which forces garbage collections and is meaningless while other tests run in parallel.
func played(t testing.TB, c Config) report.Report {
	t.Helper()
	if err := c.Validate(); err != nil {
		t.Fatal(err)
	}
	r, err := prepared(t, c).play()
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// eachTopology runs test in parallel subtests: on a generated topology, and also on the round-trip
// times measured on PlanetLab if $TAPESTRY_DATA names the directory that holds them. matrix is the
// value for Config.RTTMatrix.
func eachTopology(t *testing.T, test func(t *testing.T, matrix string)) {
	t.Helper()
	run := func(name, matrix string) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, matrix)
		})
	}
	run("generated", "")
	if dir := os.Getenv("TAPESTRY_DATA"); dir != "" {
		run("planetlab", filepath.Join(dir, "planetlab-490.rtt.csv.gz"))
	}
}

func demandNoViolation(t *testing.T, r report.Report) {
	t.Helper()
	for _, text := range r.Violations {
		t.Error(text)
	}
}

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
		r.WallS, r.SettleWallS = 0, 0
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

var whole = flag.Bool("whole", false, "have BenchmarkRun play scenarios that take minutes and gigabytes, too")

// BenchmarkRun measures the speeds that docs/simulation.md states: 1 000 settled nodes under the
// default load, with and without the codec; ten times as many; nodes that stay for two minutes; and
// ten thousand lookups in a very large overlay.
func BenchmarkRun(b *testing.B) {
	for _, s := range []struct {
		name   string
		change func(*Config)
		long   bool
	}{
		{"fast", func(c *Config) { c.Fast = true }, false},
		{"codec", func(*Config) {}, false},
		{"large", func(c *Config) { c.Fast, c.Nodes, c.Duration = true, 10_000, time.Minute }, true},
		{"churn", func(c *Config) { c.SessionMedian, c.Duration = 84*time.Second, 10*time.Minute }, true},
		{"huge", func(c *Config) {
			c.Fast, c.Nodes, c.Duration, c.LookupEvery = true, 100_000, time.Second, time.Millisecond
			c.Objects, c.LocateEvery, c.PublishEvery = 0, 0, 0
		}, true},
	} {
		if s.long && !*whole {
			continue
		}
		b.Run(s.name, func(b *testing.B) {
			for b.Loop() {
				c := Default()
				c.Nodes, c.Duration, c.Warm = 1000, 200*time.Second, "always"
				s.change(&c)
				debug.SetGCPercent(c.GCPercent())
				r, err := Run(c)
				if err != nil {
					b.Fatal(err)
				}
				b.ReportMetric(float64(r.Events)/r.WallS, "events/s")
				b.ReportMetric(r.VirtualS/r.WallS, "virtual-s/s")
				b.ReportMetric(r.State.HeapBytesPerNode, "B/node")
			}
		})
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
		change func(*Config)
		holds  func(report.Report) bool
	}{
		{"sessions", func(c *Config) { c.SessionMedian = 60 * time.Second },
			func(r report.Report) bool { return r.Detector.Deaths > 3 && r.Detector.DetectionS.P50 > 0 }},
		{"trace", func(c *Config) { c.ChurnTrace, c.ChurnSpeedup = trace, 20 },
			func(r report.Report) bool { return r.Detector.Deaths > 10 && r.Timeline[3].Live > 30 }},
		{"kill", func(c *Config) { c.Kill = Moments{{0.25, 5 * time.Second}} },
			func(r report.Report) bool { return r.Detector.Deaths == 10 && r.Timeline[3].Live == 30 }},
		{"leave", func(c *Config) { c.Leave = Moments{{0.25, 5 * time.Second}} },
			func(r report.Report) bool { return r.Detector.Deaths == 0 && r.Timeline[3].Live == 30 }},
		{"join", func(c *Config) { c.Join = Moments{{0.5, 5 * time.Second}} },
			func(r report.Report) bool { return r.Timeline[3].Live == 60 }},
		{"partition", func(c *Config) { c.Partition = Spans{{0.5, 5 * time.Second, 15 * time.Second}} },
			func(r report.Report) bool { return r.Timeline[2].LookupSuccess < 0.9 }},
		{"stall", func(c *Config) { c.Stall = Stall{0.2, 2 * time.Second, 4 * time.Second} },
			func(r report.Report) bool { return r.Lookups.CompletedRatio < 1 || r.Lookups.LatencyMs.P99 > 500 }},
		{"bandwidth", func(c *Config) { c.Bandwidth = 80e3 },
			// Beacons delayed on saturated links look like node failures. The reaction to them must not add
			// load, or the overlay collapses, as the designs of 2003 did. Here all objects are published at
			// once, which saturates the links for a few seconds.
			func(r report.Report) bool { return r.Lookups.LatencyMs.P50 > 500 && r.Lookups.TrueRatio > 0.9 }},
		{"starved", func(c *Config) { c.Bandwidth = 20e3 },
			// The request load alone exceeds the link capacity. Few lookups complete, but some must still
			// reach the true root. (Without a congestion window for pushes, a quarter completed, nearly all
			// at a wrong root.)
			func(r report.Report) bool { return r.Lookups.TrueRatio*r.Lookups.CompletedRatio > 0.04 }},
		{"nontransitive", func(c *Config) { c.Nontransitive, c.Warm = 0.02, "never" },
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
