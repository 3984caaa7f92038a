package node_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// TestJoinManyConcurrently has many nodes join simultaneously through the only member. All must
// join soon, and each must find that member's objects as soon as it has joined. Several routing
// table slots then contain only joining nodes, which must forward each other's requests. The case
// with 120 nodes exceeds the number of joins that one member handles at a time.
func TestJoinManyConcurrently(t *testing.T) {
	t.Parallel()
	type scenario struct {
		size int
		seed uint64
	}
	for _, c := range sizetest.Regressions(scenario{59, 36}, scenario{120, 35}, scenario{59, 39}) {
		n := newNet(t, c.seed)
		n.overlay(1)
		for i := range 20 {
			n.hosts[0].publish(guid(i))
		}
		began := n.now
		joins := n.joinAtOnce(c.size)
		for left := c.size; left > 0 && n.now.Sub(began) < 20*time.Second; left = n.stillJoining(joins) {
			n.run(250 * time.Millisecond)
		}
		if took := n.now.Sub(began); took > 10*time.Second {
			t.Errorf("%d nodes, seed %d: %d have not joined after %v", c.size, c.seed, n.stillJoining(joins), took)
		}
		if wrong, _ := n.wrongRoots(200); wrong > 0 {
			t.Errorf("%d nodes, seed %d: %d of 200 routes end at a wrong root", c.size, c.seed, wrong)
		}
	}
}

// joinAtOnce starts size new nodes, which all begin to join through the first host.
func (n *net) joinAtOnce(size int) (joins []*pendingJoin) {
	for range size {
		h := n.add()
		call := env.Call(h.rng.Uint64())
		h.node.Local(h, &env.JoinRequest{Call: call, Seeds: []idspace.ID{n.hosts[0].id}})
		joins = append(joins, &pendingJoin{h, call})
	}
	return joins
}

// stillJoining returns the number of pending joins. It also checks that some of the nodes that have
// joined can find the first host's objects.
func (n *net) stillJoining(joins []*pendingJoin) (left int) {
	n.t.Helper()
	var members []*host
	for _, j := range joins {
		switch o := j.host.outcomes[j.call]; {
		case o == nil:
			left++
		case o.Status != env.OK:
			n.t.Errorf("join of %s: %v %s", j.host.id.Short(), o.Status, o.Error)
		default:
			members = append(members, j.host)
		}
	}
	for range min(2, len(members)) {
		g := n.rng.IntN(20)
		if o := members[n.rng.IntN(len(members))].locate(guid(g)); o.Status != env.OK {
			n.t.Errorf("with %d nodes joining, object %d: %v", left, g, o.Status)
		}
	}
	return left
}
