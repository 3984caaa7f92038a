package sim

import (
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/sim/topology"
)

func TestNoiseOfTheStartDelaysTheFirstPackets(t *testing.T) {
	c := small(2)
	c.Noise = topology.Noise{"start"}
	if noisy, quiet := prepared(t, c).places.OneWay(0, 1), prepared(t, small(2)).places.OneWay(0, 1); noisy <= quiet {
		t.Errorf("a packet takes %v with the noise, and %v without", noisy, quiet)
	}
}
