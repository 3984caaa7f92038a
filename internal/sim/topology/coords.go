package topology

import (
	"math"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/input"
)

// Coords is a network of points in a plane. The one-way delay between two hosts is their distance,
// and the round trip is twice that. The triangle inequality always holds, so proximity routing
// looks a little better than with measured delays.
type Coords struct {
	points []point
}

type point struct{ x, y float32 } // in ms

func (p point) distance(q point) float64 {
	return math.Hypot(float64(p.x-q.x), float64(p.y-q.y))
}

// LoadCoords reads a table with the columns node, x_ms and y_ms; nodes count from 0.
func LoadCoords(path string) (*Coords, error) {
	t, err := readTable(path, "coordinates", "node", "x_ms", "y_ms")
	if err != nil {
		return nil, err
	}
	c := &Coords{}
	for row, err := range t.Rows() {
		if err == nil {
			err = c.host(row)
		}
		if err != nil {
			return nil, err
		}
	}
	if len(c.points) < 2 {
		return nil, t.End().Errorf("ends after %d hosts, want at least 2", len(c.points))
	}
	return c, nil
}

func (c *Coords) host(row Row) error {
	next := float64(len(c.points))
	if node, err := row.Number(0, 0, math.MaxInt32); err != nil {
		return err
	} else if node != next {
		return row.Errorf("node is %s, want %g: nodes count up from 0", input.Excerpt(row.Cells[0]), next)
	}
	x, err := row.Number(1, -maxRTT, maxRTT)
	if err != nil {
		return err
	}
	y, err := row.Number(2, -maxRTT, maxRTT)
	c.points = append(c.points, point{float32(x), float32(y)})
	return err
}

// Hosts returns the number of coordinates.
func (c *Coords) Hosts() int { return len(c.points) }

// OneWay returns the distance between two hosts.
func (c *Coords) OneWay(a, b int) time.Duration {
	return milliseconds(c.points[a].distance(c.points[b]))
}
