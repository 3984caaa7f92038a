package links_test

import (
	"bytes"
	"encoding/json"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"pgregory.net/rapid"
)

// plane is a simulated network whose nodes lie in a square with sides of 200 ms. The RTT between
// two nodes is their distance plus each node's access link delay.
type plane struct {
	rng    *rand.Rand
	x, y   []float64
	access []float64
	nodes  []*links.Table
}

func newPlane(nodes int, seed uint64) *plane {
	p := &plane{rng: rand.New(rand.NewPCG(seed, 1))}
	for range nodes {
		p.x, p.y = append(p.x, 0.2*p.rng.Float64()), append(p.y, 0.2*p.rng.Float64())
		p.access = append(p.access, 0.005*p.rng.Float64())
		table := links.New(links.Config{}.WithDefaults())
		table.Begin(p.rng)
		p.nodes = append(p.nodes, table)
	}
	return p
}

func (p *plane) rtt(a, b int) time.Duration {
	d := math.Hypot(p.x[a]-p.x[b], p.y[a]-p.y[b]) + p.access[a] + p.access[b]
	return time.Duration(d * float64(time.Second))
}

// run performs the given number of rounds. In each round, every node measures the RTT to one of its
// 32 peers and updates its own coordinate. claims returns the coordinate that a peer reports.
func (p *plane) run(rounds int, claims func(node int) wire.Coord) {
	for range rounds {
		for i, n := range p.nodes {
			j := (i + 1 + 7*p.rng.IntN(32)) % len(p.nodes)
			n.Observe(claims(j), p.rtt(i, j))
		}
	}
}

func (p *plane) honest(node int) wire.Coord { return wire.CoordIn(p.nodes[node].Coord()) }

// medianError returns the median relative error of the RTT estimates among the first n nodes.
func (p *plane) medianError(n int) float64 {
	var all []float64
	for a := range n {
		for b := range a {
			if far, ok := p.nodes[a].Estimate(p.honest(b)); ok {
				all = append(all, math.Abs(float64(far-p.rtt(a, b)))/float64(p.rtt(a, b)))
			}
		}
	}
	slices.Sort(all)
	if len(all) < n*(n-1)/4 {
		return math.Inf(1) // most coordinates have not converged
	}
	return all[len(all)/2]
}

func TestCoordinatesPredictRoundTrips(t *testing.T) {
	p := newPlane(100, 1)
	p.run(40, p.honest)
	if got := p.medianError(100); got > 0.3 {
		t.Errorf("after 40 samples the median estimate is off by %.0f %%, want at most 30", 100*got)
	}
	p.run(260, p.honest)
	if got := p.medianError(100); got > 0.05 {
		t.Errorf("after 300 samples the median estimate is off by %.0f %%, want at most 5", 100*got)
	}
}

// Twenty samples are enough for a new node if the other nodes' coordinates have converged.
func TestCoordinateOfNewNodeConvergesQuickly(t *testing.T) {
	p := newPlane(100, 2)
	p.run(300, p.honest)
	late := links.New(links.Config{}.WithDefaults())
	late.Begin(p.rng)
	if _, ok := late.Estimate(p.honest(5)); ok {
		t.Error("a node that has measured nothing estimates a distance")
	}
	for j := 1; j <= 20; j++ {
		late.Observe(p.honest(j), p.rtt(0, j))
	}
	var relErrors []float64
	for j := 21; j < 100; j++ {
		far, ok := late.Estimate(p.honest(j))
		if !ok {
			t.Fatalf("coordinate has not converged: error %.2f", late.Place().Error)
		}
		relErrors = append(relErrors, math.Abs(float64(far-p.rtt(0, j)))/float64(p.rtt(0, j)))
	}
	slices.Sort(relErrors)
	if got := relErrors[len(relErrors)/2]; got > 0.25 {
		t.Errorf("the median estimate is off by %.0f %%, want at most 25", 100*got)
	}
}

// One node in ten reports a distant, changing coordinate with a tiny error. The estimates among the
// honest nodes must stay accurate.
func TestCoordinatesTolerateMaliciousNodes(t *testing.T) {
	p := newPlane(100, 3)
	lie := func(node int) wire.Coord {
		if node < 90 {
			return p.honest(node)
		}
		far := wire.Point{Error: 1e-4, Height: p.rng.Float64()}
		for i := range far.Vec {
			far.Vec[i] = 0.65 * float64(1-2*p.rng.IntN(2))
		}
		return far.Pack()
	}
	p.run(300, p.honest)
	p.run(300, lie)
	if got := p.medianError(90); got > 0.25 {
		t.Errorf("the median estimate among honest nodes is off by %.0f %%, want at most 25", 100*got)
	}
}

// For any reported coordinate and RTT, one update changes position and height by at most 20 ms
// each, raises the error by at most 0.1, and leaves all values finite.
func TestCoordinateUpdateIsBounded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		table := links.New(links.Config{}.WithDefaults())
		table.Begin(rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 1)))
		for range rapid.IntRange(1, 30).Draw(t, "samples") {
			var c wire.Coord
			copy(c[:], rapid.SliceOfN(rapid.Byte(), wire.CoordSize, wire.CoordSize).Draw(t, "claim"))
			if rapid.Bool().Draw(t, "right here") {
				c = wire.CoordIn(table.Coord())
			}
			before := table.Place()
			table.Observe(c, time.Duration(rapid.Int64Range(-1, int64(20*time.Second)).Draw(t, "rtt")))
			after := table.Place()
			moved := 0.0
			for i := range after.Vec {
				moved += (after.Vec[i] - before.Vec[i]) * (after.Vec[i] - before.Vec[i])
			}
			const most = 0.0201 // maxMove plus a margin for gravity
			if !(math.Sqrt(moved) <= most) || !(math.Abs(after.Height-before.Height) <= most) || !(after.Error <= before.Error+0.1001) {
				t.Fatalf("moved from %v to %v", before, after)
			}
			if after.Height <= 0 || after.Error <= 0 || !wire.CoordIn(table.Coord()).Known() {
				t.Fatalf("invalid coordinate %v", after)
			}
		}
	})
}

// Observe ignores distances and RTTs over two seconds, negative RTTs, and unknown coordinates.
func TestCoordinateIgnoresImplausibleInput(t *testing.T) {
	table := links.New(links.Config{}.WithDefaults())
	table.Observe(wire.Point{Error: 1}.Pack(), time.Millisecond)
	if table.Coord() != nil {
		t.Error("Observe set a coordinate before Begin")
	}
	table.Begin(rand.New(rand.NewPCG(1, 1)))
	before := table.Place()
	table.Observe(wire.Coord{}, 100*time.Millisecond)
	table.Observe(wire.Point{Vec: [wire.CoordDims]float64{0.6, 0.6, 0.6, 0.6}, Height: 1.3, Error: 0.1}.Pack(), 100*time.Millisecond)
	table.Observe(wire.Point{Error: 0.1}.Pack(), 3*time.Second)
	table.Observe(wire.Point{Error: 0.1}.Pack(), -time.Second)
	if table.Place() != before {
		t.Errorf("moved from %v to %v", before, table.Place())
	}
}

// Updates are deterministic for a given random seed, even when two nodes are at the same point and
// the direction between them is undefined.
func TestCoordinateIsDeterministic(t *testing.T) {
	run := func() (where []wire.Point) {
		table := links.New(links.Config{}.WithDefaults())
		table.Begin(rand.New(rand.NewPCG(7, 7)))
		for i := range 200 {
			here := wire.CoordIn(table.Coord())
			if i%2 == 0 {
				here = wire.Point{Error: 0.2}.Pack() // the origin, towards which gravity pulls
			}
			table.Observe(here, 40*time.Microsecond)
			where = append(where, table.Place())
		}
		return where
	}
	if a, b := run(), run(); !slices.Equal(a, b) {
		t.Error("two runs of one seed differ")
	}
}

// Before the first RTT sample, the timeout is three times the coordinate estimate, clamped to
// between 0.3 and 1 s.
func TestTimeoutEstimatedBeforeFirstSample(t *testing.T) {
	table := links.New(links.Config{}.WithDefaults())
	table.Begin(rand.New(rand.NewPCG(1, 1)))
	middle := wire.Point{Error: 0.1}.Pack()
	for range 60 {
		table.Observe(middle, 2*time.Millisecond)
	}
	at := func(x float64) wire.Coord {
		return wire.Point{Vec: [wire.CoordDims]float64{x}, Error: 0.1}.Pack()
	}
	for i, c := range []struct {
		claim    wire.Coord
		from, to time.Duration
	}{
		{wire.Coord{}, 500 * time.Millisecond, 500 * time.Millisecond},
		{at(0.005), 300 * time.Millisecond, 300 * time.Millisecond},
		{at(0.2), 585 * time.Millisecond, 620 * time.Millisecond},
		{at(0.6), time.Second, time.Second},
		{wire.Point{Error: 1.5}.Pack(), 500 * time.Millisecond, 500 * time.Millisecond},
	} {
		who := id(byte(i))
		table.Open(who).Theirs = wire.Use_USE_SPARE
		table.SetCoord(who, c.claim)
		if got := table.Timeout(who); got < c.from || got > c.to {
			t.Errorf("case %d: timeout %v, want %v to %v", i, got, c.from, c.to)
		}
		table.BackOff(who)
		if got := table.Timeout(who); got < 2*c.from || got > 2*c.to {
			t.Errorf("case %d: timeout after a loss %v, want it doubled", i, got)
		}
		table.Sample(who, 100*time.Millisecond)
		if got := table.Timeout(who); got != 410*time.Millisecond {
			t.Errorf("case %d: timeout after a sample %v, want 410ms", i, got)
		}
	}
}

// A coordinate update must give the same result as serf/coordinate, which uses the same constants.
// The test vectors are random inputs with the results of Client.Update in serf v0.11.0, without
// gravity, adjustment and latency filter. Serf's points had an extra dimension with the value 1, to
// keep them away from the origin, where it picks a random direction.
func TestCoordinateUpdateMatchesSerf(t *testing.T) {
	vectors, err := os.ReadFile("testdata/serf.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	for line := range bytes.SplitSeq(bytes.TrimSpace(vectors), []byte("\n")) {
		var v struct {
			Own, Other, Want wire.Point
			RTT              time.Duration
		}
		if err := json.Unmarshal(line, &v); err != nil {
			t.Fatal(err)
		}
		got := links.Pulled(v.Own, v.Other, v.RTT.Seconds())
		off := math.Abs(got.Height-v.Want.Height) + math.Abs(got.Error-v.Want.Error)
		for i, x := range got.Vec {
			off += math.Abs(x - v.Want.Vec[i])
		}
		if math.IsNaN(off) || off > 1e-9 {
			t.Errorf("got %v for %s", got, line)
		}
	}
}
