package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// strayToday is how long a pointer may stay at a node through which no path of its server leads any
// more. It expires there.
const strayToday = lease.Life + sweep

// TestPointersAreTidyAfterNodesWereReplaced crashes nodes and starts as many new ones. After the
// life of a pointer, none is left that points to a dead server or is on no path.
func TestPointersAreTidyAfterNodesWereReplaced(t *testing.T) {
	t.Parallel()
	for _, share := range []float64{0.1, 0.01}[:sizetest.Of(1, 1, 2)] {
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

// TestNothingIsAstrayInACalmOverlay also checks that a stray pointer made on purpose is found.
func TestNothingIsAstrayInACalmOverlay(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(60, 100, 150))
	c.Check, c.Fast = true, true
	if l := played(t, c).Litter; l.Stale+l.Stray > 0 || l.Pointers == 0 {
		t.Errorf("%+v", l)
	}
	r := started(t, c)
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
