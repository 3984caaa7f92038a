package objects_test

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// The callers of a batch share its fate, so a root's crash must fail none of them.
func TestPublishFromManyCallersSurvivesACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers, each = 64, 6
		o, nodes := smallOverlay(t, 5)
		gs := nodetest.GUIDs(callers * each)
		var wg sync.WaitGroup
		for own := range slices.Chunk(gs, each) {
			wg.Go(func() {
				for _, g := range own {
					if err := nodes[0].PublishObject(t.Context(), g, app); err != nil {
						t.Error(err)
					}
				}
			})
		}
		sleep(40 * time.Millisecond)
		o.Kill(nodes[2])
		wg.Wait()
		for i := 0; i < len(gs); i += each - 1 {
			if ids, err := nodetest.Replicas(t, nodes[1], gs[i], tapestry.Limit(1)); !slices.Contains(ids, nodes[0].ID()) {
				t.Errorf("object %d: %v, %v", i, ids, err)
			}
		}
	})
}
