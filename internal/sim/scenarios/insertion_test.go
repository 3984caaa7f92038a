package scenarios_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// demandFlawless fails unless every lookup completed and was true, every object was found, and no
// oracle found a violation.
func demandFlawless(t *testing.T, r report.Report) {
	t.Helper()
	demandNoViolation(t, r)
	for _, w := range r.Timeline {
		if (w.LookupSuccess < 1 && w.Lookups > 0) || (w.LocateSuccess < 1 && w.Locates > 0) {
			t.Errorf("from %v s: lookups %v, locates %v", w.FromS, w.LookupSuccess, w.LocateSuccess)
		}
	}
	if r.Locates.WrongAbsent > 0 {
		t.Errorf("%d wrong answers of absent", r.Locates.WrongAbsent)
	}
}

// TestJoinOneByOne grows an overlay from one node, by one node per second, under request load.
func TestJoinOneByOne(t *testing.T) {
	t.Parallel()
	c := small(1)
	c.Warm, c.Check, c.Objects, c.Replicas = "never", true, 20, 1
	seconds := sizetest.Of(30, 60, 100)
	c.JoinEvery, c.Duration = time.Second, time.Duration(seconds)*time.Second
	r := played(t, c)
	demandFlawless(t, r)
	if r.Joins.Total < seconds-5 || r.Joins.Failed > 0 {
		t.Errorf("joins %+v", r.Joins)
	}
}

// TestJoinBurst is the hardest case of JSAC Fig. 18: 30 % more nodes join within one second.
func TestJoinBurst(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(30, 60, 200))
	c.Check, c.Duration = true, 70*time.Second
	c.Join = sim.Moments{{Share: 0.3, At: 5 * time.Second}}
	r := played(t, c)
	demandFlawless(t, r)
	if r.Joins.Total != 3*c.Nodes/10 || r.Joins.Failed > 0 || r.Joins.Ms.P50 > 2000 {
		t.Errorf("joins %+v", r.Joins)
	}
}

// A member that should learn of a joining node but cannot reach it must not block the join. The run
// fails if the overlay does not form.
func TestJoinWithNontransitiveNetwork(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(0, sizetest.Of(1, 2, 12)), func(t *testing.T, seed uint64) {
		c := small(sizetest.Of(30, 60, 80))
		c.Seed, c.Warm, c.Fast, c.Nontransitive = seed, "never", true, 0.023
		c.Objects, c.LocateEvery, c.PublishEvery, c.LookupEvery, c.Duration = 0, 0, 0, 100*time.Millisecond, 10*time.Second
		if l := played(t, c).Lookups; l.CompletedRatio < 1 || l.TrueRatio < 0.999 {
			t.Errorf("seed %d: %+v", seed, l)
		}
	})
}

// TestJoinManyThroughOneSeed grows an overlay from one node to 30 to 60 within one second. Entire
// slots then contain only joining nodes, whose joins must not wait for each other. In these
// regression seeds, lookups once ended at a wrong root: either several joining nodes had passed
// them on, or two nodes that joined within a millisecond had not learned of each other.
func TestJoinManyThroughOneSeed(t *testing.T) {
	t.Parallel()
	type scenario struct {
		joining int
		seed    uint64
	}
	for _, s := range sizetest.Regressions([]scenario{{30, 8}, {59, 6}, {59, 7}, {59, 16}, {59, 18}, {45, 9}}...) {
		c := small(1)
		c.Seed, c.Warm, c.Check, c.Objects, c.Replicas = s.seed, "never", true, 20, 1
		c.Join, c.Duration = sim.Moments{{Share: float64(s.joining), At: 5 * time.Second}}, 40*time.Second
		r := played(t, c)
		demandFlawless(t, r)
		if r.Joins.Total != s.joining || r.Joins.Failed > 0 || r.Joins.Ms.P99 > 6000 {
			t.Errorf("seed %d: joins %+v", s.seed, r.Joins)
		}
	}
}

// TestLeaveOneByOne makes one node leave per second, until one is left.
func TestLeaveOneByOne(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(20, 40, 60))
	c.Check, c.LeaveEvery, c.Duration = true, time.Second, time.Duration(c.Nodes+10)*time.Second
	r := played(t, c)
	demandFlawless(t, r)
	if live := r.Timeline[len(r.Timeline)-1].Live; live != 1 {
		t.Errorf("%d nodes are left", live)
	}
}

// So many nodes join that former ring neighbors soon drop out of each other's leaf sets. watchJoin
// must not count that as a failed join.
func TestJoinWatchHasNoFalseAlarms(t *testing.T) {
	t.Parallel()
	c := small(30)
	c.Hostile = sim.Hostile{Share: 1e-9, Kinds: hostile.Drop} // joins are watched only if the fraction is above 0
	c.Fast, c.Objects, c.LookupEvery, c.PublishEvery, c.LocateEvery = true, 1, 0, 0, 0
	c.Warmup, c.Duration, c.JoinEvery = time.Second, 35*time.Second, 300*time.Millisecond
	if j := played(t, c).Joins; j.Watched < 10 || j.RealRatio < 1 {
		t.Errorf("%d newcomers, %.1f %% among the honest", j.Watched, 100*j.RealRatio)
	}
}
