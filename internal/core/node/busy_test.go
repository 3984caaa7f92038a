package node_test

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// stalls starts pausing hosts at random, to simulate an overloaded computer. Each pause lasts 100
// to 500 ms, and each host is paused for about a fifth of the time.
func (n *net) stalls() {
	for _, h := range n.hosts {
		if n.rng.IntN(15) == 0 {
			h.stalled = max(h.stalled, n.now.Add(100*time.Millisecond+time.Duration(n.rng.Int64N(int64(400*time.Millisecond)))))
		}
	}
	n.at(100*time.Millisecond, n.stalls)
}

// oneMachine gives all hosts the same position, so that the network delays between them are
// minimal.
func (n *net) oneMachine() {
	for _, h := range n.hosts {
		h.x, h.y = n.hosts[0].x, n.hosts[0].y
	}
}

// Nodes join one after another while all nodes stall at random. The multicast that announces a join
// then reassigns a stalled node's subtree to another node. Two nodes that both have the message
// must not deadlock waiting for each other.
func TestJoinWithStalledNodes(t *testing.T) {
	t.Parallel()
	var took []time.Duration
	for seed := range uint64(8) {
		n := newNet(t, 100+seed)
		n.join(n.add())
		n.stalls()
		for range 23 {
			h := n.add()
			n.oneMachine()
			seed, began := n.hosts[n.rng.IntN(len(n.hosts)-1)].id, n.now
			o := h.do(60*time.Second, func(c env.Call) env.Local { return &env.JoinRequest{Call: c, Seeds: []idspace.ID{seed}} })
			if o.Status != env.OK {
				t.Errorf("join of %s: %v %s", h.id.Short(), o.Status, o.Error)
			}
			took = append(took, n.now.Sub(began))
		}
	}
	slices.Sort(took)
	longest := took[len(took)-1]
	t.Logf("%d joins: median %v, longest %v", len(took), took[len(took)/2], longest)
	if longest > 3*time.Second {
		t.Errorf("the longest took %v", longest)
	}
}

// A multicast counts each live node exactly once, however late the node responds.
func TestMulticastWithStalledNodes(t *testing.T) {
	t.Parallel()
	for seed, size := range []int{24, 24, 24, 100} {
		n := newNet(t, 900+uint64(seed))
		n.overlay(size)
		n.oneMachine()
		n.run(30 * time.Second)
		n.stalls()
		for range 20 {
			began := n.now
			o := n.hosts[n.rng.IntN(size)].do(20*time.Second, func(c env.Call) env.Local {
				return &env.MulticastRequest{Call: c, App: "test", Payload: []byte("m")}
			})
			if took := n.now.Sub(began); took > 5*time.Second || o.Spread != (env.Spread{Reached: size, Handled: size}) {
				t.Errorf("%d nodes: %+v after %v", size, o.Spread, took)
			}
			n.run(2 * time.Second)
		}
	}
}
