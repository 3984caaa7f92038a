//go:build long

package sim

import (
	"math"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/stat"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// nearness compares an overlay with a perfect one, in which the primary of every slot is the
// nearest node that exists.
type nearness struct {
	*run
	best map[*world.Host]map[slot]*world.Host
}

type slot struct {
	level int
	digit idspace.Digit
}

func newNearness(r *run) *nearness {
	n := &nearness{run: r, best: make(map[*world.Host]map[slot]*world.Host)}
	for _, m := range r.people.active {
		near := make(map[slot]*world.Host)
		for _, o := range r.people.active {
			if o == m {
				continue
			}
			level := idspace.Hex.CommonPrefix(m.host.ID(), o.host.ID())
			s := slot{level, idspace.Hex.Digit(o.host.ID(), level)}
			if b := near[s]; b == nil || r.rtt(m.host, o.host) < r.rtt(m.host, b) {
				near[s] = o.host
			}
		}
		n.best[m.host] = near
	}
	return n
}

// perfect returns the nearest existing node for a slot, and primary returns the slot's actual
// primary.
func (n *nearness) perfect(at *world.Host, s slot) *world.Host { return n.best[at][s] }

func (n *nearness) primary(at *world.Host, s slot) *world.Host {
	if known := at.Node().Tables().Map.Slot(s.level, s.digit); len(known) > 0 {
		return n.world.Host(known[0].ID)
	}
	return nil
}

// primaries returns the mean RTT to all primaries, divided by the mean RTT to the ideal ones.
func (n *nearness) primaries() float64 {
	var have, want time.Duration
	for at, slots := range n.best {
		for s, best := range slots {
			if p := n.primary(at, s); p != nil {
				have += n.rtt(at, p)
				want += n.rtt(at, best)
			}
		}
	}
	return float64(have) / float64(want)
}

// walk returns the sum of the hop RTTs on the route to key, with next choosing each hop.
func (n *nearness) walk(at *world.Host, key idspace.ID, next func(*world.Host, slot) *world.Host) (sum time.Duration) {
	for level := 0; level < idspace.Hex.Digits(); level++ {
		own := idspace.Hex.Digit(at.ID(), level)
		for d := idspace.Hex.Digit(key, level); d != own; d = (d + 1) % idspace.Digit(idspace.Hex.Radix()) {
			if to := next(at, slot{level, d}); to != nil {
				sum += n.rtt(at, to)
				at = to
				break
			}
		}
	}
	return sum
}

// stretch returns the stretch of random routes with the actual neighbor maps and with perfect ones.
// longer is the ratio of their total latencies.
func (n *nearness) stretch(routes int) (real, perfect stat.Samples, longer float64) {
	var ours, best time.Duration
	for i := range routes {
		from, key := n.people.random().host, idspace.Hash([]byte{byte(i), byte(i >> 8)})
		direct := n.rtt(from, n.world.Host(n.people.root(key)))
		if direct == 0 {
			continue
		}
		a, b := n.walk(from, key, n.primary), n.walk(from, key, n.perfect)
		ours, best = ours+a, best+b
		real.Add(float64(a) / float64(direct))
		perfect.Add(float64(b) / float64(direct))
	}
	return real.Sorted(), perfect.Sorted(), float64(ours) / float64(best)
}

// estimates returns the relative errors of the RTTs estimated from network coordinates, for random
// pairs of nodes.
func (n *nearness) estimates(pairs int) (wrong stat.Samples) {
	places := make(map[*world.Host]wire.Point, len(n.people.active))
	for _, m := range n.people.active {
		places[m.host] = m.host.Node().Status(m.host.Now()).Place
	}
	for range pairs {
		a, b := n.people.random().host, n.people.random().host
		if real := n.rtt(a, b); real > 0 {
			wrong.Add(math.Abs(float64(real-places[a].Distance(places[b]))) / float64(real))
		}
	}
	return wrong.Sorted()
}

// TestMapsAreNearlyPerfect grows an overlay and compares its neighbor maps with perfect ones. Five
// minutes after the last join, routes may be at most 10 % longer. This requires accurate network
// coordinates, which determine the candidates that a node learns of.
func TestMapsAreNearlyPerfect(t *testing.T) {
	t.Parallel()
	sizetest.EachTopology(t, func(t *testing.T, matrix string) {
		sizetest.EachSeed(t, sizetest.Seeds(1, 3), func(t *testing.T, seed uint64) { compareMaps(t, matrix, seed) })
	})
}

func compareMaps(t *testing.T, matrix string, seed uint64) {
	const wait = 5 * time.Minute
	c := Default()
	c.RTTMatrix, c.Seed, c.Nodes, c.Objects, c.Warm, c.Fast = matrix, seed, 490, 0, "never", true
	r := started(t, c)
	for _, after := range []time.Duration{0, wait - convergeDelay} {
		r.world.Run(after)
		n := newNearness(r)
		real, perfect, longer := n.stretch(20_000)
		wrong := n.estimates(20_000)
		t.Logf("%v after the last join: primaries %.3f of the perfect round trip, routes %.3f; stretch p50 %.3f of %.3f, mean %.3f of %.3f, p90 %.3f of %.3f; coordinates are off by p50 %.3f, p90 %.3f",
			convergeDelay+after, n.primaries(), longer, real.At(0.5), perfect.At(0.5), real.Mean(), perfect.Mean(), real.At(0.9), perfect.At(0.9),
			wrong.At(0.5), wrong.At(0.9))
		if after == 0 {
			continue
		}
		if n.primaries() > 1.1 || longer > 1.1 || real.At(0.5) > 1.1*perfect.At(0.5) || real.At(0.9) > 1.1*perfect.At(0.9) {
			t.Error("the maps are not within a tenth of perfect ones")
		}
		if wrong.At(0.5) > 0.1 || wrong.At(0.9) > 0.35 {
			t.Error("coordinates are worse than the prototype's, which were off by 8 and 31 %")
		}
	}
}
