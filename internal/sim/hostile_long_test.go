//go:build long

package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// amongTheHostile runs a scenario in which honest nodes look up objects that have one server each.
// change adds the malicious nodes.
func amongTheHostile(t *testing.T, change func(*Config)) report.Report {
	t.Helper()
	c := small(300)
	c.Fast, c.LookupEvery, c.PublishEvery, c.LocateEvery = true, 0, 0, 10*time.Millisecond
	c.Objects, c.Replicas = 200, 1
	change(&c)
	r := played(t, c)
	t.Logf("%d locates, %.2f %% found, %d wrongly absent, %d unknown; %.1f %% of %d publishes placed", r.Locates.Total,
		100*r.Locates.FoundRatio, r.Locates.WrongAbsent, r.Locates.Unknown, 100*r.Publish.PlacedRatio, r.Publish.Total)
	return r
}

// A tenth of the nodes replies "not found" to every lookup.
func TestHostileNodesDenyObjects(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(0, 3), func(t *testing.T, seed uint64) {
		r := amongTheHostile(t, func(c *Config) { c.Deny, c.Seed = 0.1, seed })
		if l := r.Locates; l.Total < 1900 || l.FoundRatio < 0.995 || l.WrongAbsent > l.Total/1000 || r.Publish.PlacedRatio < 1 {
			t.Errorf("%+v", l)
		}
		r = amongTheHostile(t, func(c *Config) { c.Deny, c.Seed = 0.9, seed })
		if r.Locates.FoundRatio > 0.9 || r.Locates.WrongAbsent == 0 {
			t.Errorf("control: lookups succeed although 90 %% of the nodes deny: %+v", r.Locates)
		}
	})
}

// A tenth of the nodes discards publishes and lookups. A publish succeeds only if three of its four
// paths avoid such nodes.
func TestHostileNodesDropRequests(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 3), amongDroppingNodes)
}

func amongDroppingNodes(t *testing.T, seed uint64) {
	r := amongTheHostile(t, func(c *Config) { c.DropObjects, c.Seed = 0.1, seed })
	if l := r.Locates; l.Total < 1700 || l.FoundRatio < 0.99 || l.WrongAbsent > 0 || r.Publish.PlacedRatio < 0.85 {
		t.Errorf("%+v, %+v", l, r.Publish)
	}
	if r.Detector.FalseSuspicions > 0 {
		t.Errorf("%d suspicions of nodes that acknowledge what they drop", r.Detector.FalseSuspicions)
	}
	if r := amongTheHostile(t, func(c *Config) { c.DropObjects, c.Seed = 0.6, seed }); r.Publish.PlacedRatio > 0.5 {
		t.Errorf("control: publishes succeed although 60 %% of the nodes drop: %+v", r.Publish)
	}
}

// A quarter of the nodes colludes, using all attacks. The control is the same scenario, with the
// same seed, without the defenses. Even there a miss is nearly always unknown, so only the control
// of TestHostileNodesDenyObjects shows that a wrong report of absence is counted.
func TestHostileNodesCollude(t *testing.T) {
	t.Parallel()
	play := func(seed uint64, without ...string) report.Report {
		return amongTheHostile(t, func(c *Config) {
			c.Seed, c.Nodes, c.Hostile, c.Without = seed, 1000, Hostile{0.25, hostile.All}, without
			c.Warmup, c.Duration, c.JoinEvery, c.LocateEvery = 20*time.Second, 40*time.Second, time.Second, 20*time.Millisecond
		})
	}
	for _, seed := range sizetest.Seeds(1, 5) {
		r := play(seed)
		if l := r.Locates; l.Total < 1700 || l.LocatedRatio < 0.995 || l.DeliveredRatio < 0.98 || l.WrongAbsent > 0 || r.Publish.PlacedRatio < 0.9 {
			t.Errorf("seed %d: %+v, %+v", seed, l, r.Publish)
		}
		if j := r.Joins; j.Watched < 5 || j.RealRatio < 0.9 {
			t.Errorf("seed %d: %+v", seed, j)
		}
		control := play(seed, "walks", "surveys", "straight").Locates
		if control.FoundRatio > 0.8 {
			t.Errorf("seed %d, without defenses: %+v", seed, control)
		}
	}
}

// Malicious nodes acknowledge their part of a batch and discard it. The server must detect the
// missing pointers.
func TestHostileNodesDropBatches(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 5), func(t *testing.T, seed uint64) {
		for _, size := range []int{500, 20} {
			r := amongTheHostile(t, func(c *Config) {
				c.Hostile, c.Seed, c.Nodes = Hostile{0.25, hostile.All}, seed, 1000
				c.Objects, c.Batch, c.Servers = 1000, size, 1000/size
				c.Warmup, c.Duration, c.LocateEvery = 30*time.Second, 30*time.Second, 15*time.Millisecond
			})
			if l := r.Locates; l.Total < 1700 || l.FoundRatio < 0.995 || l.WrongAbsent > 0 {
				t.Errorf("batches of %d: %+v", size, l)
			}
		}
	})
}
