//go:build long

package choice

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/regret"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

func TestRegretIsRare(t *testing.T) {
	const scenarios = 3000
	var failed, farBehind atomic.Int32
	t.Run("seeds", func(t *testing.T) {
		sizetest.EachSeed(t, sizetest.Seeds(sizetest.Shift(t, 0), scenarios), func(t *testing.T, seed uint64) {
			r := check(t, seed)
			if r.Loss > regret.WorstLoss {
				t.Errorf("%.1f%% of the calls behind the oracle", 100*r.Loss)
			}
			if r.Loss > 0.15 {
				farBehind.Add(1)
			}
			if r.Failure != "" {
				failed.Add(1)
				t.Log(explain(t, seed))
			}
		})
	})
	t.Logf("%d of %d scenarios exceed a bound, %d by more than 15 points", failed.Load(), scenarios, farBehind.Load())
	if failed.Load() > scenarios/50 || farBehind.Load() > scenarios/500 {
		t.Error("want at most 2% and 0.2%")
	}
}

// Trials of failing replicas add some distance in a few scenarios.
func TestRegretWithDetoursAndWeights(t *testing.T) {
	const scenarios = 1000
	var failed, farther atomic.Int32
	t.Run("seeds", func(t *testing.T) {
		sizetest.EachSeed(t, sizetest.Seeds(sizetest.Shift(t, 0), scenarios), func(t *testing.T, seed uint64) {
			synctest.Test(t, func(t *testing.T) {
				s := regret.Draw(seed, maxReplicas).WithDetours().WithWeights()
				r := regret.Check(s, play)
				if r.Loss > regret.WorstLoss {
					t.Errorf("%.1f%% of the calls behind the oracle; %s", 100*r.Loss, regret.Explain(s, play))
				}
				if r.Failure != "" {
					failed.Add(1)
				}
				if r.Added > 5*time.Millisecond {
					farther.Add(1)
				}
			})
		})
	})
	t.Logf("%d of %d scenarios exceed a bound, and %d add more than 5 ms", failed.Load(), scenarios, farther.Load())
	if failed.Load() > scenarios/50 || farther.Load() > scenarios/20 {
		t.Error("want at most 2% and 5%")
	}
}
