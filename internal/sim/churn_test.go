package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// TestChurnKeepsTablesCorrect uses ten-minute sessions, and tables so full that nodes refuse links.
// False holes and dead leaf set entries must be repaired within the grace period.
func TestChurnKeepsTablesCorrect(t *testing.T) {
	t.Parallel()
	eachTopology(t, tablesUnderChurn)
}

func tablesUnderChurn(t *testing.T, matrix string) {
	c := Default()
	c.RTTMatrix, c.Seed, c.Nodes, c.Transport, c.Loss = matrix, 2, sizetest.Of(40, 120, 400), "datagram", 0.02
	c.Fast, c.Check, c.SessionMedian, c.Warmup, c.Duration = true, true, 10*time.Minute, time.Minute, 4*time.Minute
	c.Objects, c.PublishEvery, c.LocateEvery, c.LookupEvery = 0, 0, 0, 200*time.Millisecond
	for oracle, found := range played(t, c).Oracles {
		if found > 0 {
			t.Errorf("%d violations of %s", found, oracle)
		}
	}
}
