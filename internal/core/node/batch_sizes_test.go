package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// changeBatch publishes or withdraws objects as one batch.
func (h *host) changeBatch(guids []idspace.ID, publish bool) *env.Outcome {
	part, err := batch.Build(idspace.Hex, guids, 4)
	if err != nil {
		h.net.t.Fatal(err)
	}
	return h.do(15*time.Second, func(c env.Call) env.Local {
		if publish {
			return &env.PublishBatchRequest{Call: c, App: "test", Part: part, Deadline: h.deadline(10 * time.Second)}
		}
		return &env.UnpublishBatchRequest{Call: c, App: "test", Part: part, Deadline: h.deadline(10 * time.Second)}
	})
}

// Overlapping batches of one to three objects are published and withdrawn at random. After each,
// lookups must agree with a plain set.
func TestSmallBatchesMatchModel(t *testing.T) {
	t.Parallel()
	const objects = 4
	for _, size := range []int{1, 2, 5, 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			n := newNet(t, uint64(size))
			n.overlay(size)
			n.run(10 * time.Second)
			model := map[idspace.ID]bool{}
			for step := range 30 {
				publish := n.rng.IntN(2) == 0
				var guids []idspace.ID
				for _, i := range n.rng.Perm(objects)[:max(1, n.rng.IntN(objects))] {
					guids = append(guids, guid(i))
					model[guid(i)] = publish
				}
				if o := n.hosts[0].changeBatch(guids, publish); o.Status != env.OK || len(o.Missing) > 0 {
					t.Fatalf("step %d, %d objects: %v, %d missing", step, len(guids), o.Status, len(o.Missing))
				}
				n.run(5 * time.Second)
				for i := range objects {
					if o := n.hosts[n.rng.IntN(size)].locate(guid(i)); (len(o.Replicas) == 1) != model[guid(i)] {
						t.Fatalf("step %d, object %d: %v with %d replicas; published: %v", step, i, o.Status, len(o.Replicas), model[guid(i)])
					}
				}
			}
		})
	}
}

func TestBatchOfOneOutlivesItsRecord(t *testing.T) {
	t.Parallel()
	n := newNet(t, 1)
	n.overlay(2)
	n.hosts[0].changeBatch([]idspace.ID{guid(0)}, true)
	n.run(61 * time.Minute) // A record is valid for an hour.
	if o := n.hosts[1].locate(guid(0)); len(o.Replicas) != 1 {
		t.Errorf("%v with %d replicas", o.Status, len(o.Replicas))
	}
}
