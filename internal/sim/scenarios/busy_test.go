package scenarios_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
)

// A processing delay per event makes joins slower, but all nodes still join.
func TestJoinWithBusyNodes(t *testing.T) {
	t.Parallel()
	joins := func(busy time.Duration) float64 {
		c := sim.Default()
		c.Nodes, c.Duration, c.Objects, c.Busy = 10, 20*time.Second, 5, busy
		c.LookupEvery, c.LocateEvery, c.PublishEvery = 0, 0, 0
		if err := c.Join.Set("1@1s"); err != nil {
			t.Fatal(err)
		}
		r := played(t, c)
		if r.Joins.Total != 10 {
			t.Errorf("%v: %d of 10 joined", busy, r.Joins.Total)
		}
		return r.Joins.Ms.P50
	}
	if idle, busy := joins(0), joins(20*time.Millisecond); busy < idle+100 {
		t.Errorf("joins take %.0f ms, and %.0f ms where each event takes 20 ms", idle, busy)
	}
}
