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
//
// The traffic is judged by its mean. It depends on which nodes are replaced, because a pointer can
// move twice while the tables converge.
func TestReconcileAfterChurn(t *testing.T) {
	t.Parallel()
	seeds := sizetest.Seeds(1, 10)
	moment := Moments{{0.1, 5 * time.Second}}
	for name, x := range map[string]struct {
		arrange func(c *Config)
		// tables bounds the p99 time in seconds until the routing tables on a path converge. Beacons are
		// up to 60 s apart, and some are lost.
		tables float64
		whole  float64 // bound in seconds from convergence until the pointer is whole
		bytes  float64 // bound on the mean of BytesRatio over all seeds; goal: 1.3
	}{
		"crashes":    {func(c *Config) { c.Kill = moment }, 60, 1, 1.3},
		"departures": {func(c *Config) { c.Leave = moment }, 4, 1, 1.35},
		"losses":     {func(c *Config) { c.Kill, c.Transport, c.Loss = moment, "datagram", 0.05 }, 90, 60, 1.6},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			bytesRatio := 0.0
			for _, seed := range seeds {
				c := reconciling(100)
				c.Seed = seed
				x.arrange(&c)
				r := played(t, c).Reconciliation
				t.Logf("seed %d: %+v", seed, *r)
				if r.Broken < c.Nodes/2 || r.Unmended > 0 || r.WholeS.P99 > x.whole || r.TablesS.P99 > x.tables {
					t.Errorf("seed %d: %d times broken, %d never repaired; tables converged after %+v s, whole %+v s later", seed, r.Broken, r.Unmended, r.TablesS, r.WholeS)
				}
				if r.Moved < 2*c.Nodes {
					t.Errorf("seed %d: only %d pointers moved", seed, r.Moved)
				}
				if parts := r.MovedBytes + r.PassingBytes + r.AgainBytes; parts > r.DepositBytes+1 || parts < 0.95*r.DepositBytes {
					t.Errorf("seed %d: of %.0f bytes %.0f are accounted for", seed, r.DepositBytes, parts)
				}
				bytesRatio += r.BytesRatio / float64(len(seeds))
			}
			t.Logf("mean BytesRatio %.2f", bytesRatio)
			if bytesRatio > x.bytes {
				t.Errorf("sent %.2f times the bytes of the moved pointers, want at most %.2f", bytesRatio, x.bytes)
			}
		})
	}
}
