//go:build long

package sim

import (
	"testing"
	"time"
)

// TestRecoveryReactiveCongestsUplinks compares reactive with periodic recovery ([4]) when 30 % of
// the nodes crash together. Nodes that exchange tables whenever these change send most when the
// uplinks are already full, and so complete fewer lookups. The traffic stays bounded, because a
// congested link is rarely mistaken for a failure.
//
// The traffic ratio varies: over 45 runs its minimum was 2.3 and its mean 2.9. So the test compares
// means over several seeds.
func TestRecoveryReactiveCongestsUplinks(t *testing.T) {
	t.Parallel()
	const seeds = 9
	var sent, answered struct{ periodic, reactive float64 }
	for seed := range uint64(seeds) {
		c := trusting(small(100)) // the defenses against malicious nodes would blur the difference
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
