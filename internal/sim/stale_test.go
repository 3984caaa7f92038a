package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
)

// maxStrayTime is how long a pointer may remain at a node that is no longer on its publish path.
// Such a pointer is removed by expiry.
const maxStrayTime = lease.TTL + sweepDelay

// TestStalePointersExpireAfterChurn crashes nodes and starts as many new ones. No stale or stray
// pointer may last longer than the pointer TTL.
func TestStalePointersExpireAfterChurn(t *testing.T) {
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
		if l := r.Litter; l.Stale > 0 || l.StrayMaxS > maxStrayTime.Seconds() || l.StrayMaxS == 0 || l.Pointers < 15*c.Objects {
			t.Errorf("%+v", l)
		}
	}
}

// A stable overlay has no stale or stray pointers. As a control, the test then causes both kinds
// and checks that they are counted.
func TestStrayPointerCount(t *testing.T) {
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
		r.world.Run(time.Second)
		if r.litter.Stray == 0 {
			r.litter.update(r)
		}
	}
	t.Logf("%+v", r.litter.Litter)
	if r.litter.Stray == 0 {
		t.Errorf("no stray pointers after nodes on their paths crashed: %+v", r.litter.Litter)
	}
	r.world.Hooks.Mute = func(_ *world.Host, k env.TimerKey) bool { return k.Machine == env.Placement }
	r.world.Run(lease.TTL + 2*sweepDelay)
	r.litter.update(r)
	if r.litter.Stale == 0 {
		t.Errorf("no stale pointers although expiry is disabled: %+v", r.litter.Litter)
	}
}
