package placement_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A root copies a pointer to two successors in different IP networks, if the first four successors
// include such a pair.
func TestSuccessorsSpanIPNetworks(t *testing.T) {
	const none, one, two = "", "198.51", "203.0"
	for name, c := range map[string]struct {
		networks [4]string // IP networks of the first four successors, in order
		want     [2]int
	}{
		"unknown networks": {[4]string{none, none, two, two}, [2]int{0, 1}},
		"one network":      {[4]string{one, one, one, one}, [2]int{0, 1}},
		"already diverse":  {[4]string{one, two, two, two}, [2]int{0, 1}},
		"fourth differs":   {[4]string{one, one, one, two}, [2]int{0, 3}},
		"third differs":    {[4]string{one, one, two, none}, [2]int{0, 2}},
	} {
		var near []idspace.ID
		s := newHarness(t, pointers.Limits{}, placement.Config{}, func(d *placement.Deps) {
			d.Network = func(id idspace.ID) string { return c.networks[slices.Index(near, id)] }
		})
		for _, n := range []string{"a", "b", "c", "d"} {
			s.addNeighbor(s.ID(n), 10*time.Millisecond)
		}
		key := s.Self
		near = s.tables.Heirs(key, 4)
		if len(near) != 4 {
			t.Fatal(near)
		}
		if got, want := s.placer.PlanFor(key).To(wire.Copy_COPY_HEIR), []idspace.ID{near[c.want[0]], near[c.want[1]]}; !slices.Equal(got, want) {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}
