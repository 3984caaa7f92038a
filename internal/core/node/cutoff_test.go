package node_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A node that has lost all neighbors considers itself the root of every key. When it withdraws an
// object or a batch, it must still not report that the roots have acknowledged the withdrawal.
func TestWithdrawFailsWhileIsolated(t *testing.T) {
	t.Parallel()
	n := newNet(t, 3)
	n.overlay(4)
	n.run(10 * time.Second)
	server, guids := n.hosts[0], make([]idspace.ID, 40)
	for i := range guids {
		guids[i] = guid(i)
	}
	part, err := batch.Build(idspace.Hex, guids, 4)
	if err != nil {
		t.Fatal(err)
	}
	withdraw := func() *env.Outcome {
		return server.do(15*time.Second, func(c env.Call) env.Local {
			return &env.UnpublishBatchRequest{Call: c, App: "test", Part: part, Deadline: server.deadline(10 * time.Second)}
		})
	}
	if o := server.do(15*time.Second, func(c env.Call) env.Local {
		return &env.PublishBatchRequest{Call: c, App: "test", Part: part, Deadline: server.deadline(10 * time.Second)}
	}); o.Status != env.OK || len(o.Missing) > 0 {
		t.Fatalf("publish: %v, %d missing", o.Status, len(o.Missing))
	}
	if o := server.publish(guid(100)); o.Status != env.OK {
		t.Fatalf("publish: %v", o.Status)
	}
	for _, h := range n.hosts[1:] {
		h.crash()
	}
	ready := func() bool { return server.node.Status(server.Now()).Ready }
	n.until(time.Minute, "loss", func() bool { return !ready() })
	if o := withdraw(); o.Status != env.TimedOut || len(o.Missing) != len(guids) {
		t.Errorf("of many: %v, %d missing", o.Status, len(o.Missing))
	}
	if o := server.unpublish(guid(100)); o.Status != env.TimedOut {
		t.Errorf("of one: %v", o.Status)
	}
	n.until(2*time.Minute, "trust", ready) // having found no peer, it now forms its own overlay
	if o := withdraw(); o.Status != env.OK || len(o.Missing) > 0 {
		t.Errorf("alone: %v, %d missing", o.Status, len(o.Missing))
	}
}
