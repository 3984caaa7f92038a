package scenarios_test

import (
	"os"
	"runtime/debug"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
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
func small(nodes int) sim.Config {
	c := sim.Default()
	c.Nodes, c.Duration, c.Objects, c.Warm = nodes, 20*time.Second, 30, "always"
	c.Command = "tapestry sim"
	return c
}

// played runs a scenario and returns its report. Its seed is shifted by sizetest.Shift.
func played(t testing.TB, c sim.Config) report.Report {
	t.Helper()
	sizetest.SuggestTrace(t)
	c.Seed = sizetest.Shift(t, c.Seed)
	r, err := sim.Run(c)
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
