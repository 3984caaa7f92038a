package wire

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"
)

// Coord is the encoded form of a network coordinate, used both on the wire and in memory
// (docs/protocol/membership.md §5.8). It consists of these 16-bit fields:
//   - CoordDims signed components, in units of CoordUnit;
//   - the height, in units of CoordUnit;
//   - the relative error, in units of coordErrorUnit, or 0 if the coordinate is unknown.
//
// Every byte pattern decodes to a finite, bounded point.
type Coord [CoordSize]byte

const (
	// CoordDims is the number of dimensions of a coordinate, not counting the height.
	CoordDims = 4
	// CoordSize is the size of a coordinate in bytes.
	CoordSize = 2*CoordDims + 4
	// CoordUnit is the resolution of the components and the height.
	CoordUnit = 20 * time.Microsecond

	coordErrorUnit = 1.0 / (1 << 14)
)

// Point is a decoded network coordinate. Vec and Height are in seconds of RTT. Error is the
// relative error of the RTT estimates.
type Point struct {
	Vec    [CoordDims]float64
	Height float64
	Error  float64
}

// Pack encodes p. Each value is rounded to the nearest unit and clamped to 16 bits.
func (p Point) Pack() (c Coord) {
	unit := CoordUnit.Seconds()
	for i, x := range p.Vec {
		binary.BigEndian.PutUint16(c[2*i:], uint16(int16(clampRound(x/unit, math.MinInt16, math.MaxInt16))))
	}
	binary.BigEndian.PutUint16(c[2*CoordDims:], uint16(clampRound(p.Height/unit, 0, math.MaxUint16)))
	binary.BigEndian.PutUint16(c[2*CoordDims+2:], uint16(clampRound(p.Error/coordErrorUnit, 1, math.MaxUint16)))
	return c
}

// clampRound clamps x to [low, high] and rounds it. NaN becomes low.
func clampRound(x, low, high float64) float64 {
	if !(x > low) {
		return low
	}
	return math.Round(min(x, high))
}

// Known reports whether c holds a coordinate, that is, whether its error is nonzero.
func (c Coord) Known() bool { return c[2*CoordDims+2]|c[2*CoordDims+3] != 0 }

// Point decodes c.
func (c Coord) Point() (p Point) {
	unit := CoordUnit.Seconds()
	for i := range p.Vec {
		p.Vec[i] = float64(int16(binary.BigEndian.Uint16(c[2*i:]))) * unit
	}
	p.Height = float64(binary.BigEndian.Uint16(c[2*CoordDims:])) * unit
	p.Error = float64(binary.BigEndian.Uint16(c[2*CoordDims+2:])) * coordErrorUnit
	return p
}

// Distance returns the estimated RTT between the nodes at p and q.
func (p Point) Distance(q Point) time.Duration {
	return time.Duration((p.FlatDistance(q) + p.Height + q.Height) * float64(time.Second))
}

// FlatDistance returns the distance between the vectors of p and q, without their heights.
func (p Point) FlatDistance(q Point) float64 {
	sum := 0.0
	for i := range p.Vec {
		sum += (p.Vec[i] - q.Vec[i]) * (p.Vec[i] - q.Vec[i])
	}
	return math.Sqrt(sum)
}

// CoordIn returns the coordinate in a validated field, or the unknown coordinate if the field is
// empty.
func CoordIn(field []byte) (c Coord) {
	copy(c[:], field)
	return c
}

// CoordAt returns the i-th coordinate in a validated field of packed coordinates, or the unknown
// coordinate if the field is empty.
func CoordAt(packed []byte, i int) (c Coord) {
	if at := i * CoordSize; at+CoordSize <= len(packed) {
		copy(c[:], packed[at:])
	}
	return c
}

// Packed returns the bytes of c for an optional message field, or nil if c is unknown.
func (c Coord) Packed() []byte {
	if !c.Known() {
		return nil
	}
	return c[:]
}

func checkCoord(field []byte) error {
	if len(field) != 0 && len(field) != CoordSize {
		return fmt.Errorf("coordinate of %d bytes, want none or %d", len(field), CoordSize)
	}
	return nil
}

// checkCoords checks that packed is empty or has exactly one coordinate per node.
func checkCoords(packed []byte, nodes int) error {
	if len(packed) != 0 && len(packed) != nodes*CoordSize {
		return fmt.Errorf("coordinates of %d bytes for %d nodes of %d", len(packed), nodes, CoordSize)
	}
	return nil
}
