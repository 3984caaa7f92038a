//go:build long

package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/stat"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
)

// Bounds on stale results for objects that have both crashed and live servers. A holder checks its
// servers only when it is queried, so the first requester may get a dead server at any time within
// the pointer TTL.
const (
	maxLateRatio = 0.001                  // results led by a server dead for over 15 s; goal: 0
	maxStaleTime = lease.TTL + sweepDelay // how long a dead server may be listed; goal: 2 min
	minLiveRatio = 0.99                   // results that include a live server; goal: 1
)

// TestCrashedServerLeavesResults crashes one of the four servers of each object, one per second,
// while lookups continue.
func TestCrashedServerLeavesResults(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(0, 3), func(t *testing.T, seed uint64) {
		c := small(300)
		c.Seed, c.Fast, c.LookupEvery, c.PublishEvery, c.LocateEvery = seed, true, 0, 0, 7500*time.Microsecond
		c.Objects, c.Duration = 15, 110*time.Second
		r := started(t, c)
		r.publishAll()
		for i, o := range r.objects {
			r.world.After(time.Duration(1+i)*time.Second, func() { r.crash(o.servers[0].member) })
		}
		r.warmUp()
		r.measure()
		s, g := r.stats, r.stats.leftover
		t.Logf("named first for up to %.1f s, %d times after more than %v, at all for up to %.1f s; in %d of %d answers, of which %d name one that lives, %d before all others; of %d messages %d came through",
			g.FirstMaxS, g.FirstLate, staleLimit, g.NamedMaxS, g.Answers, s.Asks, s.Living, s.livingFirst, s.Searched-s.Asks, s.Found-s.Asks)
		if g.Answers == 0 || g.FirstMaxS > maxStaleTime.Seconds() || g.NamedMaxS > maxStaleTime.Seconds() {
			t.Errorf("%+v", g)
		}
		if stat.Ratio(g.FirstLate, s.Asks) > maxLateRatio {
			t.Errorf("%d of %d answers list a server first that has been dead for more than %v", g.FirstLate, s.Asks, staleLimit)
		}
		if stat.Ratio(s.Living, s.Asks) < minLiveRatio || s.Asks < int(c.Duration/c.LocateEvery)/2 {
			t.Errorf("%d of %d answers name a server that lives", s.Living, s.Asks)
		}
	})
}

// When all nodes are servers and few die, lease tokens are sent at the slow rate. Refresh traffic
// must then be low, and the pointers of the dead servers must still expire in time.
func TestLeaseSlowRateInStableOverlay(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 2), rareTokens)
}

func rareTokens(t *testing.T, seed uint64) {
	c := small(130)
	c.Seed = seed
	c.Fast, c.Warmup, c.Duration = true, 7*time.Minute, 11*time.Minute
	c.Replicas, c.Servers, c.Batch, c.Objects = 1, c.Nodes, 30, 30*c.Nodes
	c.LookupEvery, c.PublishEvery, c.LocateEvery = 0, 0, 0
	c.Kill = Moments{{0.03, time.Second}}
	r := played(t, c)
	demandNoViolation(t, r)
	messages := r.Traffic.MessagesByKind["refresh"] * lease.Period.Seconds()
	t.Logf("%.0f refreshes per node and period, %.0f bytes/s; %+v", messages, r.Traffic.ByKind["refresh"], r.Litter)
	if messages > 25 || r.Litter.Stale > 0 {
		t.Errorf("%.0f refreshes, too many; %+v", messages, r.Litter)
	}
}
