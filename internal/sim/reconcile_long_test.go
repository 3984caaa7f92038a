//go:build long

package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// TestPointersComeToWhereTheyShouldBe replaces a tenth of the nodes. Once the nodes on a path know
// where it leads now, its pointers are there within a second, or within two periods if messages are
// lost. Little more is sent than the pointers that have moved.
func TestPointersComeToWhereTheyShouldBe(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 3), reconcilePointers)
}

func reconcilePointers(t *testing.T, seed uint64) {
	moment := Moments{{0.1, 5 * time.Second}}
	for name, x := range map[string]struct {
		arrange func(c *Config)
		// tables is the time in seconds (p99) until the nodes on a path know where it leads. Beacons are
		// up to 60 s apart, and some are lost.
		tables float64
		whole  float64 // seconds from then until all of them have the pointer
		bytes  float64 // wanted: 1.3
	}{
		"crashes":    {func(c *Config) { c.Kill = moment }, 60, 1, 1.3},
		"departures": {func(c *Config) { c.Leave = moment }, 4, 1, 1.35},
		"losses":     {func(c *Config) { c.Kill, c.Transport, c.Loss = moment, "datagram", 0.05 }, 90, 60, 1.6},
	} {
		c := reconciling(100)
		c.Seed = seed
		x.arrange(&c)
		r := played(t, c).Reconciliation
		t.Logf("%s: %+v", name, *r)
		if r.Broken < c.Nodes/2 || r.Unmended > 0 || r.WholeS.P99 > x.whole || r.TablesS.P99 > x.tables {
			t.Errorf("%s: %d times not whole, %d for good; tables right after %+v s, whole %+v s later", name, r.Broken, r.Unmended, r.TablesS, r.WholeS)
		}
		if r.Moved < 2*c.Nodes || r.BytesRatio > x.bytes {
			t.Errorf("%s: %d pointers moved, %.2f times their bytes were sent", name, r.Moved, r.BytesRatio)
		}
		if parts := r.MovedBytes + r.PassingBytes + r.AgainBytes; parts > r.DepositBytes+1 || parts < 0.95*r.DepositBytes {
			t.Errorf("%s: of %.0f bytes %.0f are accounted for", name, r.DepositBytes, parts)
		}
	}
}
