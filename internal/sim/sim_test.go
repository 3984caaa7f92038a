package sim

import (
	"flag"
	"os"
	"runtime/debug"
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
	sizetest.SuggestTrace(t)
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

func demandNoViolation(t *testing.T, r report.Report) {
	t.Helper()
	for _, text := range r.Violations {
		t.Error(text)
	}
}

var whole = flag.Bool("whole", false, "have BenchmarkRun play scenarios that take minutes and gigabytes, too")

// BenchmarkRun measures the speeds that docs/measurements/simulator.md states: 1 000 settled nodes
// under the default load, with and without the codec; ten times as many; nodes that stay for two
// minutes; and ten thousand lookups in a very large overlay.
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
