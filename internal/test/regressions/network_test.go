//go:build long

package regressions

import (
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

var zones = []string{"near", "region", "far"}

// noiseInterval is how often the round-trip times may change.
const noiseInterval = 200 * ms

// A noisyNetwork varies the round-trip times between the zones.
type noisyNetwork struct {
	overlay *tapestrytest.Overlay
	rand    *rand.Rand

	mu     sync.Mutex
	routes []*route
}

// A route connects two zones, or the nodes of one.
type route struct {
	a, b      string
	rtt       time.Duration // without noise
	extra     time.Duration
	extraEnds time.Time
}

// noises change a route, and are called once per noiseInterval.
var noises = map[string]func(*noisyNetwork, *route){
	"none": func(*noisyNetwork, *route) {},
	"spikes": func(n *noisyNetwork, r *route) {
		if n.happensEvery(30 * time.Second) {
			r.extra = n.between(100*ms, 2*time.Second)
			r.extraEnds = time.Now().Add(n.between(noiseInterval, time.Second))
		}
	},
	"jitter": func(n *noisyNetwork, r *route) {
		if n.happensEvery(4 * noiseInterval) {
			r.extra = time.Duration(n.rand.ExpFloat64() * float64(60*ms))
			r.extraEnds = time.Now().Add(noiseInterval)
		}
	},
	"reroutes": func(n *noisyNetwork, r *route) {
		if n.happensEvery(2 * time.Minute) {
			r.rtt = n.between(2*ms, 120*ms)
		}
	},
}

func newNetwork(o *tapestrytest.Overlay, seed int64, variant int) *noisyNetwork {
	n := &noisyNetwork{overlay: o, rand: rand.New(rand.NewPCG(uint64(seed), uint64(variant))), routes: []*route{
		{a: "near", b: "region", rtt: 20 * ms},
		{a: "near", b: "far", rtt: 80 * ms},
		{a: "region", b: "far", rtt: 70 * ms},
	}}
	for _, zone := range zones {
		n.routes = append(n.routes, &route{a: zone, b: zone, rtt: 2 * ms})
	}
	n.apply(noises["none"])
	return n
}

// disturb applies noise for the given time.
func (n *noisyNetwork) disturb(noise func(*noisyNetwork, *route), duration time.Duration) {
	for range duration / noiseInterval {
		n.apply(noise)
		time.Sleep(noiseInterval) // bubble: called by run
	}
	for _, r := range n.routes {
		n.overlay.SetRTT(r.a, r.b, r.rtt)
	}
}

func (n *noisyNetwork) apply(noise func(*noisyNetwork, *route)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.routes {
		if !time.Now().Before(r.extraEnds) {
			r.extra = 0
		}
		noise(n, r)
		n.overlay.SetRTT(r.a, r.b, r.rtt+r.extra)
	}
}

// distance returns the current round-trip time between two zones, without transient delays.
func (n *noisyNetwork) distance(a, b string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, r := range n.routes {
		if (r.a == a && r.b == b) || (r.a == b && r.b == a) {
			return r.rtt
		}
	}
	panic("no route from " + a + " to " + b)
}

// happensEvery returns true once per mean, on average, if it is called once per noiseInterval.
func (n *noisyNetwork) happensEvery(mean time.Duration) bool {
	return n.between(0, mean) < noiseInterval
}

func (n *noisyNetwork) between(low, high time.Duration) time.Duration {
	return low + time.Duration(n.rand.Int64N(int64(high-low)))
}
