//go:build long

package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// maxFalseDeaths is how often, in one run with full uplinks, a neighbor may declare a live node
// dead. More would mean that false deaths cause repair traffic that causes further false deaths.
const maxFalseDeaths = 10

// narrow configures an overlay whose nodes have uplinks of 50 kbit/s, with lookups but no objects.
func narrow(nodes int) Config {
	c := small(nodes)
	c.Warm, c.Transport, c.Loss, c.Bandwidth, c.Fast = "always", "datagram", 0.02, 50e3, true
	c.Objects, c.LocateEvery, c.PublishEvery, c.LookupEvery = 0, 0, 0, 400*time.Millisecond
	return c
}

// capacity returns how many lookups per second all uplinks can carry together, if all are equally
// full. It measures the cost of lookups, and of everything else, on links without a limit.
func capacity(t *testing.T, c Config) float64 {
	t.Helper()
	limit, nodes := c.Bandwidth/8, float64(c.Nodes)
	c.Bandwidth, c.Duration = 0, 20*time.Second
	calm := played(t, c)
	c.LookupEvery /= 20
	busy := played(t, c)
	rate := func(r report.Report) float64 { return float64(r.Lookups.Total) / r.VirtualS / nodes }
	cost := (busy.Traffic.BytesPerNodeS - calm.Traffic.BytesPerNodeS) / (rate(busy) - rate(calm))
	return nodes * (limit - calm.Traffic.BytesPerNodeS + cost*rate(calm)) / cost
}

// goodput returns the rate of correct responses to the lookups that started between from and to.
func goodput(r report.Report, from, to time.Duration) (perSecond float64) {
	for _, w := range r.Timeline {
		if w.FromS >= from.Seconds() && w.FromS < to.Seconds() {
			perSecond += w.LookupSuccess * float64(w.Lookups) / (to - from).Seconds()
		}
	}
	return perSecond
}

// TestOverloadAtTwiceCapacity overloads the uplinks for five minutes. Goodput does not
// collapse, no lookup ends at a wrong root, and the excess is refused rather than lost. Ten seconds
// after the overload, every lookup succeeds again. Goodput stays below the total capacity, because
// the busiest uplinks are full long before the others.
//
// The overlay does not prevent all loss: a full uplink drops replies and probe acknowledgements. So
// up to 4 % of the lookups time out, and now and then a neighbor declares a live node dead.
func TestOverloadAtTwiceCapacity(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 5), overload)
}

func overload(t *testing.T, seed uint64) {
	c := narrow(80)
	c.Seed = seed
	most := capacity(t, c)
	calm := 10 / c.LookupEvery.Seconds()
	from, to := 10*time.Second, 310*time.Second
	c.Duration = to + 20*time.Second
	c.Surge = Surges{{2 * most / calm, from, to}}
	twice := played(t, c)
	c.Duration, c.Surge = time.Minute, Surges{{most / calm, from, time.Minute}}
	once := played(t, c)
	l, through, half := twice.Lookups, goodput(twice, from, to), goodput(once, from, time.Minute)
	t.Logf("capacity %.0f lookups/s; goodput %.0f at twice that load, %.0f at that load; %.3f refused, %.4f lost, %d false deaths",
		most, through, half, l.RefusedRatio, l.LostRatio, twice.Detector.FalseDeaths)
	if through < 0.5*most || through < 0.8*half {
		t.Error("goodput collapsed")
	}
	if l.TrueRatio < 1 {
		t.Errorf("only %v of the completed lookups ended at the root", l.TrueRatio)
	}
	if l.LostRatio > 0.04 || 10*l.LostRatio > l.RefusedRatio {
		t.Error("want at most 4 % of the lookups lost, and ten refused for each that is lost")
	}
	if n := twice.Detector.FalseDeaths; n > maxFalseDeaths {
		t.Errorf("%d false deaths, want at most %d", n, maxFalseDeaths)
	}
	for _, w := range twice.Timeline {
		if w.FromS >= to.Seconds()+10 && w.LookupSuccess < 1 {
			t.Errorf("%v s after: %.3f of lookups answered, %.3f refused", w.FromS-to.Seconds(), w.LookupSuccess, w.LookupRefused)
		}
	}
}

// TestLoadBelowCapacityCompletes checks that retransmissions of late messages do not fill slow
// uplinks throughout the overlay (Bamboo: no positive feedback). Ten concurrent lookups of one key
// need longer than a round trip to leave their root.
//
// The completion rate is judged over all seeds. The load takes up to half of the busiest uplink,
// and in about one run in four, retransmitted and rerouted requests congest an uplink, so that up
// to 2 % of the lookups fail.
func TestLoadBelowCapacityCompletes(t *testing.T) {
	t.Parallel()
	seeds, completed := sizetest.Seeds(1, 40), 0.0
	for _, seed := range seeds {
		c := small(100)
		c.Seed, c.Transport, c.Loss, c.Bandwidth, c.Duration = seed, "datagram", 0.02, 50e3, time.Minute
		c.Objects, c.LocateEvery, c.PublishEvery, c.LookupEvery = 0, 0, 0, 80*time.Millisecond
		r := played(t, c)
		l, sent := r.Lookups, r.Traffic.BytesPerNodeS
		t.Logf("seed %d: %.2f %% completed, %.0f B/s per node", seed, 100*l.CompletedRatio, sent)
		if l.TrueRatio < 1 || sent > c.Bandwidth/8/2 {
			t.Errorf("seed %d: %v ended at the root, %.0f B/s per node; want all, and at most half of the uplink", seed, l.TrueRatio, sent)
		}
		completed += l.CompletedRatio / float64(len(seeds))
	}
	if completed < 0.995 {
		t.Errorf("%.2f %% of all lookups completed, want at least 99.5 %%", 100*completed)
	}
}
