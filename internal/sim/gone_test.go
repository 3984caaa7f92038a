package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// Bounds for crashed servers of objects that also have living servers. A holder that nobody asks
// does not check its servers. So the first node that asks may be told of a dead one, as long as a
// pointer lives.
const (
	lateToday   = 0.001              // of answers name a dead server first, after more than 15 s; wanted: 0
	namedToday  = lease.Life + sweep // the longest that a dead server is named; wanted: 2 min
	livingToday = 0.99               // of answers name a living server; wanted: 1
)

// TestACrashedServerIsForgotten crashes one of the four servers of each object, one after another,
// while nodes go on searching.
func TestACrashedServerIsForgotten(t *testing.T) {
	t.Parallel()
	for seed := range runs(2) {
		c := small(sizetest.Of(60, 100, 300))
		c.Seed, c.Fast, c.LookupEvery, c.PublishEvery, c.LocateEvery = seed, true, 0, 0, sizetest.Of[time.Duration](30_000, 15_000, 7_500)*time.Microsecond
		c.Objects, c.Duration = 15, 110*time.Second
		r, err := prepare(c)
		if err != nil {
			t.Fatal(err)
		}
		if err := r.begin(); err != nil {
			t.Fatal(err)
		}
		r.publishAll()
		for i, o := range r.objects {
			r.world.After(time.Duration(1+i)*time.Second, func() { r.crash(o.servers[0].member) })
		}
		r.warmUp()
		r.measure()
		s, g := r.stats, r.stats.leftover
		t.Logf("named first for up to %v, %d times after more than %v, at all for up to %v; in %d of %d answers, of which %d name one that lives, %d before all others; of %d messages %d came through",
			g.first, g.late, tolerated, g.named, g.answers, s.asks, s.living, s.livingFirst, s.searched-s.asks, s.found-s.asks)
		if g.answers == 0 || float64(g.late) > 3+lateToday*float64(s.asks) || g.first > namedToday || g.named > namedToday {
			t.Errorf("%+v", g)
		}
		if ratio(s.living, s.asks) < livingToday || s.asks < int(c.Duration/c.LocateEvery)/2 {
			t.Errorf("%d of %d answers name a server that lives", s.living, s.asks)
		}
	}
}

// strayToday is how long a pointer may stay at a node through which no path of its server leads any
// more. It expires there.
const strayToday = lease.Life + sweep

// TestPointersAreTidyAfterNodesWereReplaced crashes nodes and starts as many new ones. After the
// life of a pointer, none is left that points to a dead server or is on no path.
func TestPointersAreTidyAfterNodesWereReplaced(t *testing.T) {
	t.Parallel()
	for _, share := range []float64{0.1, 0.01}[:runs(2)] {
		c := small(sizetest.Of(30, 80, 300))
		c.Fast, c.Check, c.LookupEvery, c.PublishEvery, c.LocateEvery = true, true, 0, time.Second, 0
		c.Objects, c.Duration = sizetest.Of(40, 80, 150), 110*time.Second
		c.Kill, c.Join = Moments{{share, 5 * time.Second}}, Moments{{share, 6 * time.Second}}
		r := played(t, c)
		for _, oracle := range []string{outlived, historic} {
			if n := r.Oracles[oracle]; n > 0 {
				t.Errorf("%d violations of %s: %q", n, oracle, r.Violations)
			}
		}
		t.Logf("%v replaced: %+v", share, r.Litter)
		if l := r.Litter; l.Stale > 0 || l.StrayMaxS > strayToday.Seconds() || l.StrayMaxS == 0 || l.Pointers < 15*c.Objects {
			t.Errorf("%+v", l)
		}
	}
}

// TestTokensAreSeldomWhereAllServeAndHardlyAnybodyDies: refreshing then costs little, and the
// pointers to the few servers that do die are still gone in time.
func TestTokensAreSeldomWhereAllServeAndHardlyAnybodyDies(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(30, 40, 130))
	c.Fast, c.Warmup, c.Duration = true, 7*time.Minute, 11*time.Minute
	c.Replicas, c.Servers, c.Batch, c.Objects = 1, c.Nodes, 30, 30*c.Nodes
	c.LookupEvery, c.PublishEvery, c.LocateEvery = 0, 0, 0
	c.Kill = Moments{{0.03, time.Second}}
	r := played(t, c)
	demandNoViolation(t, r)
	messages := r.Traffic.MessagesByKind["refresh"] * lease.Period.Seconds()
	t.Logf("%.0f refreshes per node and period, %.0f bytes/s; %+v", messages, r.Traffic.ByKind["refresh"], r.Litter)
	if messages > sizetest.Of(40.0, 40, 25) || r.Litter.Stale > 0 {
		t.Errorf("%.0f refreshes, too many; %+v", messages, r.Litter)
	}
}

// TestNothingIsAstrayInACalmOverlay also checks that a stray pointer made on purpose is found.
func TestNothingIsAstrayInACalmOverlay(t *testing.T) {
	c := small(sizetest.Of(60, 100, 150))
	c.Check, c.Fast = true, true
	if l := played(t, c).Litter; l.Stale+l.Stray > 0 || l.Pointers == 0 {
		t.Errorf("%+v", l)
	}
	r, err := prepare(c)
	if err != nil {
		t.Fatal(err)
	}
	if err := r.begin(); err != nil {
		t.Fatal(err)
	}
	r.publishAll()
	for _, m := range r.some(50) {
		r.crash(m)
	}
	for range 60 {
		if r.world.Run(time.Second); r.litter.Stray == 0 {
			r.litter.look(r)
		}
	}
	t.Logf("%+v", r.litter.Litter)
	if r.litter.Stray == 0 {
		t.Errorf("nodes of the ways are gone: %+v", r.litter.Litter)
	}
	r.world.Hooks.Mute = func(_ *world.Host, k env.TimerKey) bool { return k.Machine == env.Placement }
	r.world.Run(lease.Life + 2*sweep)
	if r.litter.look(r); r.litter.Stale == 0 {
		t.Errorf("nothing expires: %+v", r.litter.Litter)
	}
}
