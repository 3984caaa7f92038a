package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// TestBatchPublish checks that all objects of a batch are placed and found, and that larger batches
// cost fewer bytes per object.
func TestBatchPublish(t *testing.T) {
	t.Parallel()
	cost := make(map[int]float64)
	for _, size := range []int{50, 800} {
		c := Default()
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
		c := Default()
		c.Nodes, c.Objects, c.Batch, c.Replicas, c.Servers, c.Warm, c.Fast = sizetest.Of(50, 100, 150), objects, few, 1, 1, "always", true
		c.LocateEvery, c.LookupEvery, c.PublishEvery, c.Duration = 0, 0, 0, time.Second
		cost[objects] = played(t, c).Publish.Batches.PathMessages
	}
	if cost[4*few] > cost[few] {
		t.Errorf("messages on paths by objects: %v", cost)
	}
}
