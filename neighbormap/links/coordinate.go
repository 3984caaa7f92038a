package links

import (
	"math"
	"math/rand/v2"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Network coordinates (Vivaldi) place each node at a point such that the distance between two
// points approximates the RTT between the nodes. A point also has a height, which models the node's
// access link, and an error, which says how unreliable the point is. Every beacon response moves
// this node slightly towards or away from the responder. Coordinates decide which candidates for
// the routing tables are probed first, and give a timeout before the first RTT sample. They never
// admit a node to a table.
//
// A malicious peer can report a false coordinate with a tiny error, which would move this node far.
// So a peer's coordinate moves this node only together with an RTT that this node measured, and the
// constants below limit the move.
const (
	startRadius    = 0.005 // maximum initial distance from the origin, in seconds
	minPeerError   = 0.1   // lower limit applied to a peer's reported error
	maxMove        = 0.020 // maximum change of position or height per update, in seconds
	maxErrorStep   = 0.1   // maximum increase of this node's error per update
	maxUsableError = 0.75  // a coordinate with a larger error has not converged enough to use

	// maxDistance is the largest plausible RTT or coordinate distance. Larger ones are ignored.
	maxDistance = 2 * time.Second
	// minApart is the minimum distance between two points, in seconds. Closer points are moved apart,
	// so that the direction between them is defined.
	minApart = 10e-6
	// gravity pulls every node slowly towards the origin, so that the coordinates do not drift as a
	// whole (Ledlie et al.).
	gravity = 1 / (150.0 * 150.0)

	// The remaining constants are taken from serf/coordinate.
	errorWeight    = 0.25  // weight of one observation in the error
	positionWeight = 0.25  // weight of one observation in the position
	maxError       = 1.5   // maximum error, which is also the initial error
	minHeight      = 10e-6 // minimum height, in seconds
)

// place is this node's network coordinate.
type place struct {
	point  wire.Point
	packed []byte // wire encoding of point; nil before Begin; replaced, never modified
}

// Begin initializes this node's coordinate to a random point near the origin.
func (t *Table) Begin(rng *rand.Rand) {
	p := wire.Point{Height: minHeight, Error: maxError}
	for i := range p.Vec {
		p.Vec[i] = (2*rng.Float64() - 1) * startRadius / 2
	}
	t.moveTo(p)
}

func (t *Table) moveTo(p wire.Point) {
	packed := p.Pack()
	t.place.point, t.place.packed = p, packed[:]
}

// Coord returns this node's coordinate in wire format, or nil before Begin. The caller must not
// modify it.
func (t *Table) Coord() []byte { return t.place.packed }

// Place returns this node's coordinate as a decoded point.
func (t *Table) Place() wire.Point { return t.place.point }

// SetCoord stores the coordinate that neighbor id has sent.
func (t *Table) SetCoord(id idspace.ID, c wire.Coord) {
	if l := t.Link(id); l != nil && c.Known() {
		l.Coord = c
	}
}

// Observe updates this node's coordinate from its measured distance to a node at coordinate c.
func (t *Table) Observe(c wire.Coord, rtt time.Duration) {
	if t.place.packed == nil || !c.Known() || rtt < 0 || rtt > maxDistance {
		return
	}
	other, own := c.Point(), t.place.point
	if own.Distance(other) > maxDistance {
		return
	}
	other.Error = max(other.Error, minPeerError)
	if own.FlatDistance(other) < minApart {
		other.Vec[0] += 2 * minApart
	}
	t.moveTo(step(own, pulled(own, other, max(rtt, time.Microsecond).Seconds())))
}

// pulled performs one Vivaldi update (with heights) and returns the new coordinate. The node at own
// has measured an RTT of rtt seconds to the node at other, and moves along the line between the two
// points. The larger own.Error is compared with other.Error, the farther it moves.
func pulled(own, other wire.Point, rtt float64) wire.Point {
	flat := own.FlatDistance(other)
	far := time.Duration((flat + own.Height + other.Height) * float64(time.Second)).Seconds() // rounded to ns
	weight := own.Error / (own.Error + other.Error)
	relativeError := math.Abs(far-rtt) / rtt
	own.Error = min(errorWeight*weight*relativeError+own.Error*(1-errorWeight*weight), maxError)
	force := positionWeight * weight * (rtt - far)
	for i := range own.Vec {
		own.Vec[i] += (own.Vec[i] - other.Vec[i]) * (1 / flat) * force
	}
	own.Height = max((own.Height+other.Height)*force/flat+own.Height, minHeight)
	return own
}

// step limits one update of this node's coordinate, given the old point (from) and the proposed
// point (to). It caps the move at maxMove and the increase in error at maxErrorStep, applies
// gravity, and returns the resulting point.
func step(from, to wire.Point) wire.Point {
	share := 1.0
	if far := from.FlatDistance(to); far > maxMove {
		share = maxMove / far
	}
	far := 0.0
	for i := range to.Vec {
		to.Vec[i] = from.Vec[i] + share*(to.Vec[i]-from.Vec[i])
		far += to.Vec[i] * to.Vec[i]
	}
	for i := range to.Vec {
		to.Vec[i] -= to.Vec[i] * min(1, math.Sqrt(far)*gravity)
	}
	to.Height = min(max(to.Height, from.Height-maxMove, minHeight), from.Height+maxMove)
	to.Error = min(to.Error, from.Error+maxErrorStep)
	return to
}

// Estimate returns the RTT to a node at c as predicted by the coordinates. ok is false if either
// coordinate is unknown or has not converged.
func (t *Table) Estimate(c wire.Coord) (rtt time.Duration, ok bool) {
	if t.place.packed == nil || !c.Known() || t.place.point.Error > maxUsableError {
		return 0, false
	}
	p := c.Point()
	return t.place.point.Distance(p), p.Error <= maxUsableError
}

// Apart returns the RTT between nodes at a and b as predicted by the coordinates. ok is false if
// either coordinate is unknown or has not converged.
func Apart(a, b wire.Coord) (rtt time.Duration, ok bool) {
	if !a.Known() || !b.Known() {
		return 0, false
	}
	p, q := a.Point(), b.Point()
	return p.Distance(q), p.Error <= maxUsableError && q.Error <= maxUsableError
}

// Where returns the coordinate that neighbor id has sent, or the zero Coord if it has sent none.
func (t *Table) Where(id idspace.ID) (c wire.Coord) {
	if l := t.Link(id); l != nil {
		c = l.Coord
	}
	return c
}

// estimatedTimeout returns the timeout for a neighbor without an RTT sample: three times the RTT
// predicted by the coordinates, clamped to GuessMin and GuessMax. Without a prediction it returns
// FirstTimeout.
func (t *Table) estimatedTimeout(l *Link) time.Duration {
	if far, ok := t.Estimate(l.Coord); ok {
		return min(max(3*far, GuessMin), GuessMax)
	}
	return FirstTimeout
}
