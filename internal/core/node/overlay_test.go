package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// check verifies the table invariants of every live node, and that routes to 500 random keys reach
// the true root within the given number of hops.
func (n *net) check(most int) {
	n.t.Helper()
	if wrong, hops := n.wrongRoots(500); wrong > 0 || hops > most {
		n.t.Errorf("%d nodes: %d of 500 routes miss the root, longest %d hops, want 0 and at most %d", len(n.alive()), wrong, hops, most)
	}
	for _, h := range n.hosts {
		if h.down {
			continue
		}
		if err := h.node.Check(); err != nil {
			n.t.Errorf("%s: %v", h.id.Short(), err)
		}
	}
}

// checkHoles verifies that no node has an empty slot that a live node could fill.
func (n *net) checkHoles() {
	n.t.Helper()
	for _, h := range n.hosts {
		for _, id := range n.alive() {
			if !h.down && h.node.Tables().Map.FillsHole(id) {
				n.t.Errorf("%s has a hole that %s fills", h.id.Short(), id.Short())
			}
		}
	}
}

func TestOverlaysOfEverySizeAgreeOnRoots(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 2, 3, 4, 10, 17, 40, 100}[:sizetest.Of(7, 8, 8)] {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			n := newNet(t, uint64(size))
			n.overlay(size)
			n.run(20 * time.Second)
			n.check(5)
			n.checkHoles()
		})
	}
}

// With 100 nodes and a limit of 40 links each, only two or three nodes may share some first digit.
// They have too few links to be in the tables of the other 97, so some slots stay empty although a
// matching node exists. Such a slot may cost an extra hop, but must not lead to a wrong root. The
// listed seeds produce such overlays.
func TestLinkLimitKeepsRootsUnique(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Regressions[uint64](1, 2, 5, 9, 18), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.config = func(c *node.Config) { c.Links.Cap = 40 }
		n.overlay(100)
		n.run(90 * time.Second)
		for range 3 {
			n.run(30 * time.Second)
			n.check(5)
		}
		for _, h := range n.hosts {
			if s := h.node.Status(h.Now()); s.LinksMost > 40 {
				t.Errorf("%s had %d links at once", h.id.Short(), s.LinksMost)
			}
		}
	})
}

func TestLossCausesNoFalseDeaths(t *testing.T) {
	t.Parallel()
	n := newNet(t, 3)
	n.loss = 0.02
	n.overlay(50)
	n.run(2 * time.Minute)
	n.check(5)
	for _, h := range n.hosts {
		for _, nb := range h.node.Status(h.Now()).LeafSet {
			if n.byID[nb].down {
				t.Errorf("%s keeps a dead leaf", h.id.Short())
			}
		}
	}
}

func TestManyJoinAtOnceThenManyDie(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 0, sizetest.Of(1, 1, 4)), func(t *testing.T, seed uint64) {
		manyJoinThenDie(t, newNet(t, seed))
	})
}

func manyJoinThenDie(t *testing.T, n *net) {
	n.overlay(60)
	for i := range 20 {
		h := n.add()
		h.node.Local(h, &env.JoinRequest{Call: env.Call(i + 1), Seeds: []idspace.ID{n.hosts[n.rng.IntN(60)].id}})
	}
	n.run(20 * time.Second)
	for _, h := range n.hosts {
		if s := h.node.Status(h.Now()); !s.Ready {
			t.Fatalf("%s is %s 20 s after its join", h.id.Short(), s.Phase)
		}
	}
	n.check(5)
	for range 16 {
		n.hosts[n.rng.IntN(len(n.hosts))].crash()
	}
	n.run(30 * time.Second)
	n.check(5)
}

func TestJoinFailsWithoutLiveSeed(t *testing.T) {
	t.Parallel()
	n := newNet(t, 4)
	h := n.add()
	o := h.do(2*time.Minute, func(c env.Call) env.Local {
		return &env.JoinRequest{Call: c, Seeds: []idspace.ID{idspace.Hash([]byte("nobody"))}}
	})
	if o.Status != env.NoRoute || o.Error == "" {
		t.Errorf("outcome %v %q", o.Status, o.Error)
	}
	n.overlay(1)
	n.join(h) // the failed join can be retried
	n.check(1)
}

func TestLeaveTakesEffectImmediately(t *testing.T) {
	t.Parallel()
	n := newNet(t, 5)
	n.overlay(30)
	n.run(10 * time.Second)
	for i := range 10 {
		h := n.hosts[3*i]
		o := h.do(10*time.Second, func(c env.Call) env.Local { return &env.LeaveRequest{Call: c} })
		if o.Status != env.OK {
			t.Fatalf("leave: %v %s", o.Status, o.Error)
		}
		h.crash()
		n.run(time.Second)
		n.check(5)
	}
}
