package tapestry_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// An object is withdrawn while the batch that publishes it is in flight. The batch reports the
// object as failed and does not publish it again.
func TestUnpublishDuringBatchPublish(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, many := nodetest.Settled(t, 3), nodetest.GUIDs(60)
		withdrawn := make(chan error)
		go func() {
			for !nodes[0].Status().Ready || nodes[0].Status().Published == 0 {
				time.Sleep(time.Millisecond)
			}
			withdrawn <- nodes[0].UnpublishObject(t.Context(), many[7], app)
		}()
		r, err := nodes[0].PublishObjects(t.Context(), app, slices.Values(many))
		if !errors.Is(err, tapestry.ErrBusy) || r.Placed != len(many)-1 || len(r.Failed) != 1 || r.Failed[0].GUID != many[7] {
			t.Errorf("%+v, %v", r, err)
		}
		if err := <-withdrawn; err != nil {
			t.Error(err)
		}
		if ids, err := nodetest.Replicas(t, nodes[1], many[7]); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("located %v, %v", ids, err)
		}
	})
}
