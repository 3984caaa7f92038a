package node_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
)

// Two of four hosts crash at the same time. Once one is known to be silent, a message is not handed
// to the other, which may have died as well, before that has shown that it lives. So it can still
// go to the next server.
func TestAMessageIsNotLostAtAServerThatDiedWithOthers(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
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
		silent.crash()
		near.crash()
		client.do(time.Second, func(c env.Call) env.Local {
			return &env.SendRequest{Call: c, Key: silent.id, Exact: true, App: "test", Deadline: client.deadline(800 * time.Millisecond)}
		})
		if o := client.send(guid(1), "hello"); o.Status != env.OK || o.Replica.Server != far.id {
			t.Errorf("seed %d: %v by %v", seed, o.Status, o.Replica.Server.Short())
		}
	}
}
