package records

import (
	"errors"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

func TestInheritNeighbors(t *testing.T) {
	ctx, ds, network := t.Context(), newDatastore(), uniqueNetwork()
	run := func(network string, id byte, at int64, neighbors string) {
		s := NewStore(ds, network, idspace.ID{id})
		_, err := s.NextGeneration(ctx, time.Unix(at, 0), 0)
		if neighbors != "" {
			err = errors.Join(err, s.put(ctx, neighborsKey, []byte(neighbors)))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	run(network, 1, 100, "earlier")
	run(network, 2, 200, "latest")
	run(network, 3, 300, "")
	run(network+"-other", 4, 400, "other network")
	for id, want := range map[byte]string{1: "earlier", 3: "", 5: "latest"} {
		if err := InheritNeighbors(ctx, ds, network, idspace.ID{id}); err != nil {
			t.Fatal(err)
		}
		if got, err := NewStore(ds, network, idspace.ID{id}).get(ctx, neighborsKey); err != nil || string(got) != want {
			t.Errorf("node %d has neighbors %q, %v; want %q", id, got, err, want)
		}
	}
}
