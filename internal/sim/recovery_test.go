//go:build long

package sim

import (
	"testing"
	"time"
)

// TestRecoveryReactiveCongestsUplinks compares reactive with periodic recovery ([4]) when 30 % of
// the nodes crash together. Nodes that exchange tables whenever these change send most when the
// uplinks are already full, and so complete fewer lookups.
//
// With reactive recovery, false deaths are rare on average but come in bursts. A node whose uplink
// drops packets for seconds looks like a crashed one, and each of its neighbors may declare it
// dead. The traffic ratio varies too, so the test compares means.
func TestRecoveryReactiveCongestsUplinks(t *testing.T) {
	t.Parallel()
	const seeds, maxMeanFalseDeaths = 16, 5
	var sent, answered, falseDeaths struct{ periodic, reactive float64 }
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
		if n := periodic.Detector.FalseDeaths; n > maxFalseDeaths {
			t.Errorf("seed %d: %d false deaths with periodic recovery, want at most %d", seed, n, maxFalseDeaths)
		}
		falseDeaths.periodic += float64(periodic.Detector.FalseDeaths) / seeds
		falseDeaths.reactive += float64(reactive.Detector.FalseDeaths) / seeds
		t.Logf("seed %d: %d false deaths, %d with reactive recovery", seed, periodic.Detector.FalseDeaths, reactive.Detector.FalseDeaths)
		if periodic.Recovery != "periodic" || reactive.Recovery != "reactive" {
			t.Errorf("reports of %q and %q", periodic.Recovery, reactive.Recovery)
		}
	}
	t.Logf("{periodic reactive}: %.0f B/s per node, %.3f of lookups completed, %.1f false deaths", sent, answered, falseDeaths)
	if max(falseDeaths.periodic, falseDeaths.reactive) > maxMeanFalseDeaths {
		t.Errorf("want at most %d false deaths per run on average", maxMeanFalseDeaths)
	}
	if sent.reactive < 2.5*sent.periodic {
		t.Error("want at least 2.5 times the traffic with reactive recovery")
	}
	if answered.reactive > 0.8*answered.periodic {
		t.Error("want at most 0.8 times the completed lookups with reactive recovery")
	}
}
