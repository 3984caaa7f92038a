//go:build long

package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// TestReconcileAfterChurn replaces a tenth of the nodes. Once the routing tables on a path have
// converged, its pointers must arrive within a second, or within two refresh periods under loss.
// The traffic must be little more than the size of the pointers that moved.
func TestReconcileAfterChurn(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 3), reconcilePointers)
}

func reconcilePointers(t *testing.T, seed uint64) {
	moment := Moments{{0.1, 5 * time.Second}}
	for name, x := range map[string]struct {
		arrange func(c *Config)
		// tables bounds the p99 time in seconds until the routing tables on a path converge. Beacons are
		// up to 60 s apart, and some are lost.
		tables float64
		whole  float64 // bound in seconds from convergence until the pointer is whole
		bytes  float64 // bound on BytesRatio; goal: 1.3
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
			t.Errorf("%s: %d times broken, %d never repaired; tables converged after %+v s, whole %+v s later", name, r.Broken, r.Unmended, r.TablesS, r.WholeS)
		}
		if r.Moved < 2*c.Nodes || r.BytesRatio > x.bytes {
			t.Errorf("%s: %d pointers moved, %.2f times their bytes were sent", name, r.Moved, r.BytesRatio)
		}
		if parts := r.MovedBytes + r.PassingBytes + r.AgainBytes; parts > r.DepositBytes+1 || parts < 0.95*r.DepositBytes {
			t.Errorf("%s: of %.0f bytes %.0f are accounted for", name, r.DepositBytes, parts)
		}
	}
}
