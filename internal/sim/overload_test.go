//go:build long

package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// narrow is an overlay whose nodes have uplinks of 50 kbit/s. There are lookups, but no objects.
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

// goodput returns how many true answers per second there were to lookups that began in a given
// time.
func goodput(r report.Report, from, to time.Duration) (perSecond float64) {
	for _, w := range r.Timeline {
		if w.FromS >= from.Seconds() && w.FromS < to.Seconds() {
			perSecond += w.LookupSuccess * float64(w.Lookups) / (to - from).Seconds()
		}
	}
	return perSecond
}

// TestTwiceTheTrafficThatTheLinksCarry lasts five minutes. No node is taken for dead. Hardly any
// lookup is lost without a refusal. As many lookups succeed as with half the traffic. Ten seconds
// later everything is as before. Fewer succeed than the mean of the uplinks could carry, because
// the busiest uplinks are full long before the others.
func TestTwiceTheTrafficThatTheLinksCarry(t *testing.T) {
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
	t.Logf("the mean uplink carries %.0f lookups/s; of twice as many %.0f came through, of as many %.0f; %.3f refused, %.4f lost",
		most, through, half, l.RefusedRatio, l.LostRatio)
	if d := twice.Detector; d.FalseDeaths > 0 {
		t.Errorf("%d false deaths", d.FalseDeaths)
	}
	if through < 0.5*most || through < 0.8*half || l.LostRatio > 0.02 || l.TrueRatio < 1 {
		t.Errorf("lookups %+v", l)
	}
	for _, w := range twice.Timeline {
		if w.FromS >= to.Seconds()+10 && w.LookupSuccess < 1 {
			t.Errorf("%v s after: %.3f of lookups answered, %.3f refused", w.FromS-to.Seconds(), w.LookupSuccess, w.LookupRefused)
		}
	}
}

// TestALoadThatFitsIsCarried: messages that are late on slow links must not be sent again and again
// until the links are full of them (Bamboo: no positive feedback). Ten lookups of one key at once
// need longer than a round trip to leave their root.
func TestALoadThatFitsIsCarried(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, 10), loadThatFits)
}

func loadThatFits(t *testing.T, seed uint64) {
	cfg := small(100)
	cfg.Seed = seed
	cfg.Warm, cfg.Transport, cfg.Loss, cfg.Bandwidth = "always", "datagram", 0.02, 50e3
	cfg.Objects, cfg.LocateEvery, cfg.PublishEvery, cfg.LookupEvery = 0, 0, 0, 80*time.Millisecond
	cfg.Duration = time.Minute
	r := played(t, cfg)
	if r.Lookups.CompletedRatio < 0.99 || r.Lookups.TrueRatio < 1 || r.Traffic.BytesPerNodeS > cfg.Bandwidth/8/2 {
		t.Errorf("lookups %+v\ndetector %+v\n%.0f bytes per node and second", r.Lookups, r.Detector, r.Traffic.BytesPerNodeS)
	}
	t.Logf("%.2f %% completed, %.0f bytes per node and second", 100*r.Lookups.CompletedRatio, r.Traffic.BytesPerNodeS)
}
