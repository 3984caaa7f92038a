package links

import (
	"math"
	"math/rand/v2"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Network coordinates (Vivaldi) are points that nodes choose so that the distance between two of
// them is about their round trip. Every answered beacon moves this node a little towards the other
// one, or away from it. Coordinates rank candidates before a probe is spent on them, and give a
// timeout before the first sample. They admit no node into a table.
//
// Others could claim wrong coordinates, and a claim to be very certain would move this node far.
// So a claim counts only together with a round trip that this node has measured, and the constants
// below bound its effect.
const (
	startRadius    = 0.005 // seconds: how far from the middle a node begins, at most
	leastTrusted   = 0.1   // another node's error counts as at least this
	maxMove        = 0.020 // seconds: how far one update moves this node, and how much higher
	maxErrorStep   = 0.1   // the most that one update adds to this node's error
	maxUsableError = 0.75  // a node with a larger error has hardly begun to find its place

	// maxDistance is the longest round trip, and distance of two points, that is believed.
	maxDistance = 2 * time.Second
	// minApart is the least distance, in seconds, of two points. If they are closer, one is moved
	// aside, since there would be no direction between them.
	minApart = 10e-6
	// gravity pulls every node slowly to the middle, so that they do not all drift away together
	// (Ledlie et al.).
	gravity = 1 / (150.0 * 150.0)

	// These constants are those of serf/coordinate.
	errorShare = 0.25  // how much one observation counts for the error
	placeShare = 0.25  // how much it counts for the place
	maxError   = 1.5   // the largest error, that of a node that knows nothing
	minHeight  = 10e-6 // seconds
)

// place is this node's coordinate.
type place struct {
	point  wire.Point
	packed []byte // as it is sent; nil before Begin; never changed, only replaced
}

// Begin puts this node at a random point near the middle.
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

// Coord returns this node's coordinate as it is sent, nil before Begin. The caller must not change
// it.
func (t *Table) Coord() []byte { return t.place.packed }

// Place returns this node's coordinate as a point to compute with.
func (t *Table) Place() wire.Point { return t.place.point }

// SetCoord notes the coordinate that the neighbor id has sent.
func (t *Table) SetCoord(id idspace.ID, c wire.Coord) {
	if l := t.Link(id); l != nil && c.Known() {
		l.Coord = c
	}
}

// ObserveAnswer takes a node's answer to a beacon: its coordinate, and how long the answer took. A
// round trip far longer than those before it is noise, so it counts as no longer than their mean.
func (t *Table) ObserveAnswer(id idspace.ID, c wire.Coord, rtt time.Duration) {
	t.SetCoord(id, c)
	if smooth, ok := t.RTT(id); ok {
		rtt = min(rtt, smooth)
	}
	t.Observe(c, rtt)
}

// Observe moves this node according to a round trip that it has measured to a node at c.
func (t *Table) Observe(c wire.Coord, rtt time.Duration) {
	if t.place.packed == nil || !c.Known() || rtt < 0 || rtt > maxDistance {
		return
	}
	other, own := c.Point(), t.place.point
	if own.Distance(other) > maxDistance {
		return
	}
	other.Error = max(other.Error, leastTrusted)
	if flatDistance(own, other) < minApart {
		other.Vec[0] += 2 * minApart
	}
	t.moveTo(step(own, pulled(own, other, max(rtt, time.Microsecond).Seconds())))
}

// pulled returns the point to which a round trip, in seconds, to other pulls a node at own. It
// lies on the line between them, and farther away the smaller the error of other is compared to
// its own (Vivaldi, with heights).
func pulled(own, other wire.Point, rtt float64) wire.Point {
	flat := flatDistance(own, other)
	far := time.Duration((flat + own.Height + other.Height) * float64(time.Second)).Seconds() // rounded to ns
	weight := own.Error / (own.Error + other.Error)
	wrong := math.Abs(far-rtt) / rtt
	own.Error = min(errorShare*weight*wrong+own.Error*(1-errorShare*weight), maxError)
	force := placeShare * weight * (rtt - far)
	for i := range own.Vec {
		own.Vec[i] += (own.Vec[i] - other.Vec[i]) * (1 / flat) * force
	}
	own.Height = max((own.Height+other.Height)*force/flat+own.Height, minHeight)
	return own
}

// step returns the point that a node at from moves to when it is pulled to to: no farther than the
// bounds allow, and a little towards the middle.
func step(from, to wire.Point) wire.Point {
	share := 1.0
	if far := flatDistance(from, to); far > maxMove {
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

// flatDistance returns the distance of two points in seconds, without their heights.
func flatDistance(a, b wire.Point) float64 {
	sum := 0.0
	for i := range a.Vec {
		sum += (a.Vec[i] - b.Vec[i]) * (a.Vec[i] - b.Vec[i])
	}
	return math.Sqrt(sum)
}

// Estimate returns the round trip to a node at c as the coordinates have it. ok is false if either
// node has hardly found its place.
func (t *Table) Estimate(c wire.Coord) (rtt time.Duration, ok bool) {
	if t.place.packed == nil || !c.Known() || t.place.point.Error > maxUsableError {
		return 0, false
	}
	p := c.Point()
	return t.place.point.Distance(p), p.Error <= maxUsableError
}

// Apart returns the round trip between two nodes as their coordinates have it. ok is false if
// either has hardly found its place.
func Apart(a, b wire.Coord) (rtt time.Duration, ok bool) {
	if !a.Known() || !b.Known() {
		return 0, false
	}
	p, q := a.Point(), b.Point()
	return p.Distance(q), p.Error <= maxUsableError && q.Error <= maxUsableError
}

// Where returns the coordinate that the neighbor id has sent, if it has.
func (t *Table) Where(id idspace.ID) (c wire.Coord) {
	if l := t.Link(id); l != nil {
		c = l.Coord
	}
	return c
}

// estimatedTimeout is the timeout of a neighbor that was never measured: three times the round
// trip that the coordinates estimate, within GuessMin and GuessMax, or FirstTimeout without an
// estimate.
func (t *Table) estimatedTimeout(l *Link) time.Duration {
	if far, ok := t.Estimate(l.Coord); ok {
		return min(max(3*far, t.cfg.GuessMin), t.cfg.GuessMax)
	}
	return t.cfg.FirstTimeout
}
