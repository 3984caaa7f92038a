package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// reconciling is an overlay in which a tenth of the nodes is replaced.
func reconciling(nodes int) Config {
	c := small(nodes)
	c.Fast, c.Reconcile, c.Objects, c.Replicas, c.Duration = true, true, 2*nodes, 1, 100*time.Second
	c.LookupEvery, c.LocateEvery, c.PublishEvery = 0, 0, 0
	c.Join = Moments{{0.1, 5 * time.Second}}
	return c
}

// TestWhatIsMissingIsSeen loses all deposits after the nodes were replaced.
func TestWhatIsMissingIsSeen(t *testing.T) {
	t.Parallel()
	c := reconciling(sizetest.Of(20, 30, 60))
	c.Kill, c.Duration = c.Join, 40*time.Second
	r := started(t, c)
	r.publishAll()
	r.world.Hooks.Lose = func(_, _ *world.Host, m wire.Message) bool { return m.Kind() == wire.KindDeposit }
	r.warmUp()
	r.measure()
	got := r.follower.report()
	if got.Unmended < c.Nodes/2 || got.Unmended >= got.Followed || got.Moved > 0 {
		t.Errorf("%+v", *got)
	}
}
