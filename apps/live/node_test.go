package live

import (
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// The view has every node's coordinate, and the roots that the page marks are the nodes at which
// the lookups of an absent object end.
func TestViewHasCoordinatesAndRoots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		var n *tapestry.Node
		for range 6 {
			n = o.Add("")
		}
		v, err := Of(t.Context(), n, nil)
		if err != nil || len(v.Nodes) != 6 {
			t.Fatalf("%+v, %v", v, err)
		}
		for _, node := range v.Nodes {
			if node.PlaceMs == nil {
				t.Errorf("%s has no coordinate", node.ID)
			}
		}
		s, err := Explain(t.Context(), n, tapestry.GUIDFromBytes([]byte("absent")), "files")
		roots := rootsOf(s, v.Nodes)
		if err != nil || len(roots) != 4 {
			t.Fatalf("%+v, %v", s, err)
		}
		for i, path := range s.Paths {
			if last := path[len(path)-1].Node; last != roots[i].Node {
				t.Errorf("path %d ends at %s, want %s", i, last, roots[i].Node)
			}
		}
	})
}

func TestInvalidCoordinatesAreDropped(t *testing.T) {
	for _, p := range []*tapestry.Place{nil, {}, {Ms: []float64{1, 2}}, {Ms: []float64{0, 0, 0, -1e300}}} {
		if got := coordinate(p); got != nil {
			t.Errorf("coordinate(%v) = %v, want nil", p, got)
		}
	}
}
