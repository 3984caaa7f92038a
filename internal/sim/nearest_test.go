//go:build long

package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// TestNearestReplica searches for objects with four replicas, when the maps have settled. On the
// PlanetLab delays, it compares as follows with a prototype that had perfect maps:
//
//   - first answers that name the nearest replica: 0.78, with perfect maps 0.79;
//   - the same after measuring: 0.99, with perfect maps 0.97;
//   - stretch of raced messages (median/p90): 1.4/2.3, with perfect maps 1.27/2.26;
//   - stretch of other messages (median/p90): 2.7/6.0, with perfect maps 2.2/3.4.
//
// The bounds leave room for chance.
func TestNearestReplica(t *testing.T) {
	t.Parallel()
	sizetest.EachTopology(t, func(t *testing.T, matrix string) {
		sizetest.EachSeed(t, sizetest.Seeds(1, 3), func(t *testing.T, seed uint64) { nearestReplica(t, matrix, seed) })
	})
}

func nearestReplica(t *testing.T, matrix string, seed uint64) {
	c := Default()
	c.RTTMatrix, c.Seed, c.Nodes, c.Objects, c.Replicas, c.Warm, c.Fast = matrix, seed, 490, 300, 4, "never", true
	c.LookupEvery, c.PublishEvery, c.LocateEvery = 0, 0, 20*time.Millisecond
	c.Warmup, c.Duration = 4*time.Minute, 40*time.Second
	l := played(t, c).Locates
	t.Logf("%d searches: nearest %.3f, measured %.3f; raced %.2f/%.2f, at most once %.2f/%.2f; %.1f messages",
		l.Total, l.NearestRatio, l.NearestMeasuredRatio, l.DeliveryStretch.P50, l.DeliveryStretch.P90,
		l.DeliveryStretchOnce.P50, l.DeliveryStretchOnce.P90, l.MessagesMean)
	if l.FoundRatio < 1 || l.NearestRatio < 0.70 || l.NearestMeasuredRatio < 0.94 {
		t.Errorf("found %.3f, nearest %.3f, measured %.3f", l.FoundRatio, l.NearestRatio, l.NearestMeasuredRatio)
	}
	if l.DeliveryStretch.P50 > 1.6 || l.DeliveryStretch.P90 > 3.2 || l.DeliveryStretchOnce.P50 > 3.3 || l.DeliveryStretchOnce.P90 > 6.5 {
		t.Errorf("raced %.2f/%.2f, at most once %.2f/%.2f", l.DeliveryStretch.P50, l.DeliveryStretch.P90,
			l.DeliveryStretchOnce.P50, l.DeliveryStretchOnce.P90)
	}
	if l.MessagesMean > 17 {
		t.Errorf("%.1f messages for each locate", l.MessagesMean)
	}
}
