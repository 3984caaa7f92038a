package scenarios_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// TestChurnKeepsTablesCorrect uses ten-minute sessions, and tables so full that nodes refuse links.
// False holes and dead leaf set entries must be repaired within the grace period.
func TestChurnKeepsTablesCorrect(t *testing.T) {
	t.Parallel()
	sizetest.EachTopology(t, tablesUnderChurn)
}

func tablesUnderChurn(t *testing.T, matrix string) {
	c := sim.Default()
	c.RTTMatrix, c.Seed, c.Nodes, c.Transport, c.Loss = matrix, 2, sizetest.Of(40, 120, 400), "datagram", 0.02
	c.Fast, c.Check, c.SessionMedian, c.Warmup, c.Duration = true, true, 10*time.Minute, time.Minute, 4*time.Minute
	c.Objects, c.PublishEvery, c.LocateEvery, c.LookupEvery = 0, 0, 0, 200*time.Millisecond
	for oracle, found := range played(t, c).Oracles {
		if found > 0 {
			t.Errorf("%d violations of %s", found, oracle)
		}
	}
}

// A small group that is cut off under churn must merge again, although real deaths lengthen the
// lists of lost nodes on both sides. These regression seeds were found by tapestry sim explore.
func TestPartitionUnderChurnMerges(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Regressions[uint64](155879, 155885, 155887), func(t *testing.T, seed uint64) {
		c := small(15)
		c.Seed, c.Check, c.Objects, c.SessionMedian, c.Duration = seed, true, 12, 115*time.Second, 200*time.Second
		c.Partition = sim.Spans{{Share: 0.27, From: time.Second, To: 6 * time.Second}}
		demandNoViolation(t, played(t, c))
	})
}
