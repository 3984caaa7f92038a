package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// reconciling returns a scenario with pointer tracking in which 10 % more nodes join. Callers add
// the departures.
func reconciling(nodes int) Config {
	c := small(nodes)
	c.Fast, c.Reconcile, c.Objects, c.Replicas, c.Duration = true, true, 2*nodes, 1, 100*time.Second
	c.LookupEvery, c.LocateEvery, c.PublishEvery = 0, 0, 0
	c.Join = Moments{{0.1, 5 * time.Second}}
	return c
}

// TestReconcileReportsMissingPointers drops all deposits after nodes are replaced. The report must
// show pointers that were never repaired.
func TestReconcileReportsMissingPointers(t *testing.T) {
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
