package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// withRuns returns a checked scenario in which three servers publish one run each.
func withRuns(seed uint64) Config {
	c := small(sizetest.Of(20, 24, 60))
	c.Seed, c.Check = seed, true
	c.Objects, c.Batch, c.Replicas = 3*MinRun, MinRun, 1
	c.LookupEvery, c.PublishEvery, c.LocateEvery = 0, 0, 200*time.Millisecond
	return c
}

func eachRunScenario(t *testing.T, test func(*testing.T, Config)) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, sizetest.Of(1, 1, 3)), func(t *testing.T, seed uint64) { test(t, withRuns(seed)) })
}

// wantFound fails the test unless all objects are placed, lookups find them, and no oracle objects.
func wantFound(t *testing.T, r report.Report) {
	t.Helper()
	l := r.Locates
	t.Logf("%d deaths, %d joins, %d lookups, %.4f found, %+v", r.Detector.Deaths, r.Joins.Total, l.Total, l.FoundRatio, r.Litter)
	if placed := r.Publish.Batches.PlacedRatio; placed < 1 || l.FoundRatio < 0.99 || len(r.Violations) > 0 {
		t.Errorf("%.4f placed, %.4f found, %v: %v", placed, l.FoundRatio, r.Oracles, r.Violations)
	}
}

// churn adds crashes, joins, leaves and withdrawals, and enough time for the grace period to end.
func churn(c *Config) {
	c.Kill = Moments{{0.1, 5 * time.Second}}
	c.Join = Moments{{0.2, 10 * time.Second}}
	c.Leave = Moments{{0.1, 15 * time.Second}}
	c.ShuffleEvery, c.Duration = 2*time.Second, 40*time.Second+graceTime
}

func TestRunsUnderChurn(t *testing.T) {
	eachRunScenario(t, func(t *testing.T, c Config) {
		churn(&c)
		c.Objects, c.Batch, c.Replicas = 16*MinRun, 16*MinRun, 2 // half of the digits get their own run
		wantFound(t, played(t, c))
	})
}

func TestRunsWithFullStores(t *testing.T) {
	eachRunScenario(t, func(t *testing.T, c Config) {
		churn(&c)
		c.MaxPointers = 6 * MinRun / c.Nodes // 1.5 times the share of the average root
		r := played(t, c)
		if placed := r.Publish.Batches.PlacedRatio; placed == 0 || placed == 1 || len(r.Violations) > 0 {
			t.Errorf("%.4f placed, want only a part; %v: %v", placed, r.Oracles, r.Violations)
		}
	})
}

// The bounds are those of TestHostileNodesDropBatches.
func TestRunsAmongHostileNodes(t *testing.T) {
	eachRunScenario(t, func(t *testing.T, c Config) {
		c.Nodes, c.Hostile = 2*c.Nodes, Hostile{0.25, hostile.All}
		c.Warmup, c.LocateEvery = 30*time.Second, 50*time.Millisecond
		r := played(t, c)
		if l := r.Locates; l.FoundRatio < 0.995 || l.WrongAbsent+r.Oracles[bounded] > 0 {
			t.Errorf("%.4f found, %v", l.FoundRatio, r.Oracles)
		}
	})
}

func TestPlacementOracleDetectsLostSlices(t *testing.T) {
	t.Parallel()
	r := prepared(t, withRuns(1))
	r.world.Hooks.Lose = func(_, to *world.Host, m wire.Message) bool { return to.Number() < 2 && m.Kind() == wire.KindSlice }
	if out, err := r.play(); err != nil || out.Oracles[placement] == 0 {
		t.Errorf("violations %v, error %v", out.Oracles, err)
	}
}
