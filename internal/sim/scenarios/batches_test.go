package scenarios_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// TestBatchPublish checks that all objects of a batch are placed and found, and that larger batches
// cost fewer bytes per object.
func TestBatchPublish(t *testing.T) {
	t.Parallel()
	cost := make(map[int]float64)
	for _, size := range []int{50, 800} {
		c := sim.Default()
		c.Nodes, c.Objects, c.Batch, c.Replicas, c.Warm, c.Check = sizetest.Of(40, 100, 150), 800, size, 1, "always", true
		c.LocateEvery, c.LookupEvery, c.PublishEvery, c.Duration = 20*time.Millisecond, 0, 0, 10*time.Second
		r := played(t, c)
		b := r.Publish.Batches
		t.Logf("batches of %d: %+v", size, *b)
		if b.PlacedRatio != 1 || r.Locates.FoundRatio != 1 || len(r.Violations) > 0 {
			t.Errorf("batches of %d: %.3f placed, %.3f found, %v", size, b.PlacedRatio, r.Locates.FoundRatio, r.Violations)
		}
		cost[size] = b.PathBytes
	}
	if cost[800] >= cost[50] {
		t.Errorf("bytes on paths by size: %v", cost)
	}
}

// TestBatchCostDoesNotGrowWithSequence has one server publish several batches in a row, with more
// pointers in total than may be in flight at once. The messages per object must not increase.
func TestBatchCostDoesNotGrowWithSequence(t *testing.T) {
	t.Parallel()
	cost := make(map[int]float64)
	few := sizetest.Of(500, 2_000, 5_000)
	for _, objects := range []int{few, 4 * few} {
		c := sim.Default()
		c.Nodes, c.Objects, c.Batch, c.Replicas, c.Servers, c.Warm, c.Fast = sizetest.Of(50, 100, 150), objects, few, 1, 1, "always", true
		c.LocateEvery, c.LookupEvery, c.PublishEvery, c.Duration = 0, 0, 0, time.Second
		cost[objects] = played(t, c).Publish.Batches.PathMessages
	}
	if cost[4*few] > cost[few] {
		t.Errorf("messages on paths by objects: %v", cost)
	}
}

// In this regression seed, nodes that have just joined publish objects of other servers' runs
// individually, and one root lacks such a pointer for about a minute. An individual publish
// promises only a quorum of the roots.
func TestPlacementOracleIgnoresIndividualPointers(t *testing.T) {
	t.Parallel()
	c := sim.Default()
	c.Seed, c.Nodes, c.Check, c.Fast = 14, 14, true, true
	c.Objects, c.Batch, c.Duration = sim.MinRun+10, sim.MinRun, 75*time.Second
	c.ShuffleEvery, c.LookupEvery = 100*time.Millisecond, 0
	c.Transport, c.Loss = "datagram", 0.05
	c.Join, c.Leave = sim.Moments{{Share: 1, At: 10 * time.Second}}, sim.Moments{{Share: 0.3, At: 11 * time.Second}}
	if r := played(t, c); len(r.Violations) > 0 {
		t.Errorf("%v: %v", r.Oracles, r.Violations)
	}
}
