package topology_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/topology"
)

// Each kind of noise delays the share of the packets that its parameters imply, the same way in
// both directions. Only a changed route changes the true distance.
func TestNoiseDelaysItsShareOfPackets(t *testing.T) {
	const nodes, samples = 200, 100_000
	for kind, want := range map[string]float64{"start": 0.0125, "spikes": 0.046, "queues": 0.16, "bursts": 0.25, "routes": 0.10} {
		var noise topology.Noise
		if err := noise.Set(kind); err != nil {
			t.Fatal(err)
		}
		var now time.Duration
		delays := topology.TransitStub(nodes, 1)
		quiet, noisy := topology.Place(delays, nodes, 1), topology.Place(delays, nodes, 1)
		noisy.Disturb(noise, func() time.Duration { return now })
		delayed := 0
		for i := range samples {
			now += 2 * time.Hour / samples
			a := i % nodes
			b := (a + 1 + i/nodes%(nodes-1)) % nodes
			extra := noisy.OneWay(a, b) - quiet.OneWay(a, b)
			if extra > 0 {
				delayed++
			}
			isFarther := noisy.RTT(a, b) > quiet.RTT(a, b)
			if extra != noisy.OneWay(b, a)-quiet.OneWay(b, a) || isFarther != (extra > 0 && kind == "routes") {
				t.Fatalf("%s at %v: %v more from %d to %d, with an RTT of %v instead of %v", kind, now, extra, a, b, noisy.RTT(a, b), quiet.RTT(a, b))
			}
		}
		if got := float64(delayed) / samples; got < want*0.8 || got > want*1.2 {
			t.Errorf("%s delays %.3f of the packets, want about %.3f", kind, got, want)
		}
	}
}

func TestNoiseRejectsUnknownKinds(t *testing.T) {
	for _, text := range []string{"", "spikes,", "hum"} {
		if err := new(topology.Noise).Set(text); err == nil {
			t.Errorf("%q is accepted", text)
		}
	}
}
