package node_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// Two of four hosts crash at the same time. A node that has found one of them unresponsive probes
// the other before it forwards a message there, so the message can still go to the next server.
// Either survivor may be the last hop, so both must have noticed the first crash.
func TestFailoverAfterCorrelatedCrash(t *testing.T) {
	t.Parallel()
	tested := 0
	for seed := range sizetest.Of[uint64](20, 50, 1000) {
		n := newNet(t, 50+seed)
		n.overlay(4)
		client, silent, servers := n.hosts[0], n.hosts[1], []*host{n.hosts[2], n.hosts[3]}
		for _, s := range servers {
			if o := s.publish(guid(1)); o.Status != env.OK {
				t.Fatalf("publish: %v", o.Status)
			}
		}
		n.run(2 * time.Minute)
		near, far := servers[0], servers[1]
		if n.delay(client, near) > n.delay(client, far) {
			near, far = far, near
		}
		if client.node.NextHop(silent.id).To != silent.id || far.node.NextHop(silent.id).To != silent.id {
			continue // a survivor that routes via another node would not notice the crash itself
		}
		tested++
		silent.crash()
		near.crash()
		for _, h := range []*host{client, far} {
			h.do(time.Second, func(c env.Call) env.Local {
				return &env.SendRequest{Call: c, Key: silent.id, Exact: true, App: "test", Deadline: h.deadline(800 * time.Millisecond)}
			})
		}
		if o := client.send(guid(1), "hello"); o.Status != env.OK || o.Replica.Server != far.id {
			t.Errorf("seed %d: %v by %v", seed, o.Status, o.Replica.Server.Short())
		}
	}
	if tested == 0 {
		t.Error("no seed produced an overlay that meets the premise")
	}
}
