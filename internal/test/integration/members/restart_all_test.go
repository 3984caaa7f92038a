package members_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

func reportsAbsent(t *testing.T, n *tapestry.Node, g tapestry.GUID) bool {
	for _, err := range n.LocateObject(t.Context(), g, "restart", tapestry.Fresh()) {
		return errors.Is(err, tapestry.ErrNotFound)
	}
	return false
}

// restartTogether stops all nodes, and starts the first count of them without seeds. Their joins
// time out before they have agreed on a founder, so each creates an overlay.
func (f *fleet) restartTogether(count int) {
	for i := range f.nodes {
		f.stop(i)
	}
	for i := range count {
		f.move(i, i)
		f.nodes[i] = nodetest.New(f.t, f.hosts[i], tapestry.WithDatastore(f.disks[i]))
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), 5*time.Second)
	defer cancel()
	var joins sync.WaitGroup
	for _, n := range f.nodes[:count] {
		joins.Go(func() {
			if err := n.Join(ctx); err != nil {
				f.t.Error(err)
			}
		})
	}
	joins.Wait()
}

func TestRestartOfAllNodesReportsNoFalseAbsence(t *testing.T) {
	t.Parallel()
	for seed := range uint64(4) {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, seed, 7)
			f.startAll()
			f.restartTogether(len(f.nodes))
			for round := range 40 {
				g := tapestry.GUIDFromBytes(fmt.Append(nil, round))
				check(t, f.nodes[round%len(f.nodes)].PublishObject(t.Context(), g, "restart"))
				for i, n := range f.nodes {
					if reportsAbsent(t, n, g) {
						t.Fatalf("seed %d: node %d reports acknowledged object %d as absent", seed, i, round)
					}
				}
				sleep(100 * time.Millisecond)
			}
			f.checkOneOverlay()
		})
	}
}

func TestRestartGivesUpOnSavedNeighbors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1, 4)
		f.startAll()
		f.restartTogether(1)
		g := tapestry.GUIDFromBytes([]byte("never published"))
		for _, wait := range []time.Duration{absence.PartitionTime - time.Minute, time.Minute} {
			if reportsAbsent(t, f.nodes[0], g) {
				t.Error("the node reports an absence before it has given up")
			}
			sleep(wait)
		}
		if !reportsAbsent(t, f.nodes[0], g) {
			t.Error("the node still waits for its saved neighbors")
		}
	})
}
