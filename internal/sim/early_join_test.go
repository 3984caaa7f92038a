package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// On slow links, a hand-over takes long enough for its sender to let the join proceed without it.
func TestJoinDoesNotAwaitHandOver(t *testing.T) {
	t.Parallel()
	c := small(10)
	c.Objects, c.Replicas, c.Bandwidth = 300, 1, 300_000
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
	if notices == 0 {
		t.Error("no notice of an unfinished hand-over")
	}
}
