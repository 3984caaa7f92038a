package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// On slow links, a hand-over takes long enough for its sender to let the join proceed without it.
func TestJoinAwaitsHandOverOnlyOnLegacyNodes(t *testing.T) {
	t.Parallel()
	for legacy, features := range map[float64]wire.Feature{0: wire.Features, 1: 0} {
		c := small(10)
		c.Legacy, c.Objects, c.Replicas, c.Bandwidth = legacy, 300, 1, 300_000
		c.Join, c.Duration, c.LookupEvery = Moments{{0.5, time.Second}}, 15*time.Second, 0
		r := prepared(t, c)
		notices := 0
		r.world.Hooks.Arrived = func(_, _ *world.Host, m wire.Message) {
			if refresh, ok := m.(*wire.Refresh); ok && refresh.HandingOver {
				notices++
			}
		}
		if _, err := r.play(); err != nil {
			t.Fatal(err)
		}
		if (notices > 0) != (legacy == 0) {
			t.Errorf("--legacy %v: %d notices of an unfinished hand-over", legacy, notices)
		}
		for _, h := range r.world.Hosts() {
			if h.Features() != features {
				t.Errorf("--legacy %v: %v has the features %b, want %b", legacy, h, h.Features(), features)
			}
		}
	}
}
