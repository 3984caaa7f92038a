package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// amongTheHostile runs an overlay with hostile nodes. The others search for objects that have one
// server each.
func amongTheHostile(t *testing.T, change func(*Config)) report.Report {
	t.Helper()
	c := small(sizetest.Of(100, 120, 300))
	c.Fast, c.LookupEvery, c.PublishEvery, c.LocateEvery = true, 0, 0, 10*time.Millisecond
	c.Objects, c.Replicas = 200, 1
	change(&c)
	r := played(t, c)
	t.Logf("%d locates, %.2f %% found, %d wrongly absent, %d unknown; %.1f %% of %d publishes placed", r.Locates.Total,
		100*r.Locates.FoundRatio, r.Locates.WrongAbsent, r.Locates.Unknown, 100*r.Publish.PlacedRatio, r.Publish.Total)
	return r
}

// TestObjectsAreFoundAmongNodesThatDeny: a tenth of the nodes answers every search with "there is
// nothing".
func TestObjectsAreFoundAmongNodesThatDeny(t *testing.T) {
	t.Parallel()
	for seed := range runs(2) {
		r := amongTheHostile(t, func(c *Config) { c.Deny, c.Seed = 0.1, seed })
		if l := r.Locates; l.Total < 1900 || l.FoundRatio < 0.995 || l.WrongAbsent > l.Total/1000 || r.Publish.PlacedRatio < 1 {
			t.Errorf("%+v", l)
		}
	}
	if r := amongTheHostile(t, func(c *Config) { c.Deny = 0.9 }); r.Locates.FoundRatio > 0.9 || r.Locates.WrongAbsent == 0 {
		t.Errorf("nine in ten deny, and yet: %+v", r.Locates)
	}
}

// TestObjectsAreFoundAmongNodesThatDropThem: a tenth of the nodes ignores publishes and searches. A
// publish succeeds only if three of its four paths have no such node.
func TestObjectsAreFoundAmongNodesThatDropThem(t *testing.T) {
	t.Parallel()
	r := amongTheHostile(t, func(c *Config) { c.DropObjects = 0.1 })
	if l := r.Locates; l.Total < 1700 || l.FoundRatio < 0.99 || l.WrongAbsent > 0 || r.Publish.PlacedRatio < 0.85 {
		t.Errorf("%+v, %+v", l, r.Publish)
	}
	if r.Detector.FalseSuspicions > 0 {
		t.Errorf("%d suspicions of nodes that acknowledge what they drop", r.Detector.FalseSuspicions)
	}
	if r := amongTheHostile(t, func(c *Config) { c.DropObjects = 0.6 }); r.Publish.PlacedRatio > 0.5 {
		t.Errorf("six in ten drop everything, and yet: %+v", r.Publish)
	}
}

// TestObjectsAreReachedAmongNodesThatLieTogether: a quarter of the nodes lies in every way. Without
// the defenses most objects are lost.
func TestObjectsAreReachedAmongNodesThatLieTogether(t *testing.T) {
	t.Parallel()
	lies := func(c *Config) {
		c.Hostile = Hostile{0.25, hostile.All}
		c.Warmup, c.Duration, c.JoinEvery, c.LocateEvery = 20*time.Second, 40*time.Second, time.Second, 20*time.Millisecond
	}
	for seed := range uint64(sizetest.Of(1, 1, 5)) {
		r := amongTheHostile(t, func(c *Config) {
			lies(c)
			c.Seed, c.Nodes = seed+1, sizetest.Of(60, 100, 1000)
		})
		if l := r.Locates; l.Total < 1700 || l.LocatedRatio < 0.995 || l.DeliveredRatio < 0.98 || l.WrongAbsent > 0 || r.Publish.PlacedRatio < 0.9 {
			t.Errorf("%+v, %+v", l, r.Publish)
		}
		if j := r.Joins; j.Watched < 5 || j.RealRatio < 0.9 {
			t.Errorf("%+v", j)
		}
	}
	if r := amongTheHostile(t, func(c *Config) {
		lies(c)
		c.Seed = 2 // with others, few of the liars are where they can call an object absent
		c.Without = Without{"walks", "surveys", "straight"}
	}); r.Locates.FoundRatio > 0.8 || r.Locates.WrongAbsent == 0 {
		t.Errorf("without defenses %+v", r.Locates)
	}
}

// TestBatchesAreFoundAmongNodesThatLieTogether: liars drop their part of a batch, and acknowledge
// it. Its server finds out what is missing.
func TestBatchesAreFoundAmongNodesThatLieTogether(t *testing.T) {
	t.Parallel()
	for seed := range uint64(sizetest.Of(1, 1, 5)) {
		for _, size := range []int{500, 20}[:sizetest.Of(1, 2, 2)] {
			r := amongTheHostile(t, func(c *Config) {
				c.Hostile, c.Seed, c.Nodes = Hostile{0.25, hostile.All}, seed+1, sizetest.Of(60, 100, 1000)
				c.Objects, c.Batch, c.Servers = 1000, size, 1000/size
				c.Warmup, c.Duration, c.LocateEvery = 30*time.Second, 30*time.Second, 15*time.Millisecond
			})
			if l := r.Locates; l.Total < 1700 || l.FoundRatio < 0.995 || l.WrongAbsent > 0 {
				t.Errorf("batches of %d: %+v", size, l)
			}
		}
	}
}

// TestAllNewcomersAreFoundAmongTheHonestIfNobodyLies: so many join that leaf sets soon have no room
// for those that were neighbors before. That is no failed join.
func TestAllNewcomersAreFoundAmongTheHonestIfNobodyLies(t *testing.T) {
	t.Parallel()
	c := small(30)
	c.Hostile = Hostile{1e-9, hostile.Drop} // joins are looked at only if somebody may lie
	c.Fast, c.Objects, c.LookupEvery, c.PublishEvery, c.LocateEvery = true, 1, 0, 0, 0
	c.Warmup, c.Duration, c.JoinEvery = time.Second, 35*time.Second, 300*time.Millisecond
	if j := played(t, c).Joins; j.Watched < 10 || j.RealRatio < 1 {
		t.Errorf("%d newcomers, %.1f %% among the honest", j.Watched, 100*j.RealRatio)
	}
}
