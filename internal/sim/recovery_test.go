//go:build long

package sim

import (
	"testing"
	"time"
)

// TestRepairThatReactsFillsTheLinks: if nodes exchange tables because these have changed, they send
// more when there is least room for it, and answer fewer requests ([4], on reactive recovery). When
// three in ten crash at once, all others react to the same deaths. The traffic does not grow
// without end, because a full link is no longer taken for a death that needs repair.
//
// One run shows little: of 45 runs the least had 2.3 times the bytes, and the mean was 2.9. So
// several runs are judged together.
func TestRepairThatReactsFillsTheLinks(t *testing.T) {
	t.Parallel()
	const seeds = 9
	var sent, answered struct{ periodic, reactive float64 }
	for seed := range uint64(seeds) {
		c := trusting(small(100)) // what nodes do against liars blurs the difference
		c.Seed, c.Transport, c.Bandwidth, c.SessionMedian = seed, "datagram", 33e3, 10*time.Minute
		c.Kill = Moments{{0.3, 5 * time.Second}}
		c.Objects, c.LocateEvery, c.PublishEvery, c.LookupEvery = 0, 0, 0, time.Second
		c.Warmup, c.Duration, c.Fast = 20*time.Second, 40*time.Second, true
		periodic := played(t, c)
		c.Recovery = "reactive"
		reactive := played(t, c)
		sent.periodic += periodic.Traffic.BytesPerNodeS / seeds
		sent.reactive += reactive.Traffic.BytesPerNodeS / seeds
		answered.periodic += periodic.Lookups.CompletedRatio / seeds
		answered.reactive += reactive.Lookups.CompletedRatio / seeds
		if a := periodic.Lookups.CompletedRatio; a < 0.85 {
			t.Errorf("seed %d: %.3f of lookups answered", seed, a)
		}
		if a, b := periodic.Detector.FalseDeaths, reactive.Detector.FalseDeaths; a > maxFalseDeaths || b > maxFalseDeaths {
			t.Errorf("seed %d: %d false deaths, %d with reactions", seed, a, b)
		}
		if periodic.Recovery != "periodic" || reactive.Recovery != "reactive" {
			t.Errorf("reports of %q and %q", periodic.Recovery, reactive.Recovery)
		}
	}
	t.Logf("%.0f bytes per node and second, %.0f with reactions; %.3f of lookups answered, %.3f with reactions",
		sent.periodic, sent.reactive, answered.periodic, answered.reactive)
	if sent.reactive < 2.5*sent.periodic {
		t.Error("reactions send too little to tell")
	}
	if answered.reactive > 0.8*answered.periodic {
		t.Error("reactions answer as well")
	}
}
