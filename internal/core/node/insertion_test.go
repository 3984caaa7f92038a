package node_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// TestMulticastReachesEachNodeOnce multicasts to prefixes of zero, one and two digits. Exactly the
// nodes under the prefix must receive the message, once each (JSAC §III-C, acknowledged multicast).
func TestMulticastReachesEachNodeOnce(t *testing.T) {
	t.Parallel()
	n := newNet(t, 21)
	n.overlay(60)
	n.run(10 * time.Second)
	for digits := range 3 {
		from, prefix := n.hosts[7], n.hosts[31].id
		want := 0
		for _, h := range n.hosts {
			h.upcalls = nil
			if idspace.Hex.CommonPrefix(h.id, prefix) >= digits {
				want++
			}
		}
		o := from.do(15*time.Second, func(c env.Call) env.Local {
			return &env.MulticastRequest{Call: c, Prefix: prefix, Digits: digits, App: "test", Payload: []byte("m")}
		})
		if o.Status != env.OK || o.Spread != (env.Spread{Reached: want, Handled: want}) {
			t.Errorf("%d digits: %v %+v, want %d reached and handled", digits, o.Status, o.Spread, want)
		}
		for _, h := range n.hosts {
			if under := idspace.Hex.CommonPrefix(h.id, prefix) >= digits; under != (len(h.upcalls) == 1) {
				t.Errorf("%d digits: %s got it %d times", digits, h.id.Short(), len(h.upcalls))
			}
		}
	}
}

// TestMulticastRoutesAroundDeadNodes crashes a tenth of the nodes just before the multicast.
func TestMulticastRoutesAroundDeadNodes(t *testing.T) {
	t.Parallel()
	n := newNet(t, 22)
	n.overlay(60)
	n.run(10 * time.Second)
	for i := range 6 {
		n.hosts[10*i+3].crash()
	}
	o := n.hosts[0].do(15*time.Second, func(c env.Call) env.Local {
		return &env.MulticastRequest{Call: c, App: "test", Payload: []byte("m")}
	})
	got := 0
	for _, h := range n.hosts {
		if !h.down && len(h.upcalls) == 1 {
			got++
		}
	}
	if o.Status != env.OK || got != 54 || o.Spread.Reached != 54 || o.Spread.Failed != 0 {
		t.Errorf("%v %+v, %d have it once; want the 54 that live", o.Status, o.Spread, got)
	}
}

// Every lookup must succeed while many nodes join concurrently.
func TestLocateDuringJoins(t *testing.T) {
	t.Parallel()
	n := newNet(t, 23)
	n.overlay(30)
	n.run(10 * time.Second)
	for i := range 60 {
		n.hosts[i%30].publish(guid(i))
	}
	var joins []*pendingJoin
	for range 15 {
		h := n.add()
		call := env.Call(h.rng.Uint64())
		h.node.Local(h, &env.JoinRequest{Call: call, Seeds: []idspace.ID{n.hosts[n.rng.IntN(30)].id}})
		joins = append(joins, &pendingJoin{h, call})
	}
	for range 60 {
		for i := range 6 {
			if o := n.hosts[n.rng.IntN(30)].locate(guid(n.rng.IntN(60))); o.Status != env.OK {
				t.Errorf("lookup %d: %v", i, o.Status)
			}
		}
	}
	for _, j := range joins {
		if o := j.host.outcomes[j.call]; o == nil || o.Status != env.OK {
			t.Errorf("join of %s: %+v", j.host.id.Short(), o)
		}
	}
	if wrong, _ := n.wrongRoots(500); wrong > 0 {
		t.Errorf("%d of 500 routes end at a wrong root", wrong)
	}
}

type pendingJoin struct {
	host *host
	call env.Call
}

// TestJoinSurvivesSurrogateCrash crashes the joining node's surrogate at several points during the
// join.
func TestJoinSurvivesSurrogateCrash(t *testing.T) {
	t.Parallel()
	for _, after := range []time.Duration{60, 120, 180, 240, 300, 400} {
		n := newNet(t, 24)
		n.overlay(20)
		n.run(10 * time.Second)
		h := n.add()
		call := env.Call(h.rng.Uint64())
		root, _ := n.walk(n.hosts[3], h.id)
		seed := n.hosts[3].id
		if seed == root {
			seed = n.hosts[4].id
		}
		h.node.Local(h, &env.JoinRequest{Call: call, Seeds: []idspace.ID{seed}})
		n.run(after * time.Millisecond)
		n.byID[root].crash()
		n.until(30*time.Second, "join", func() bool { return h.outcomes[call] != nil })
		if o := h.outcomes[call]; o.Status != env.OK {
			t.Errorf("after %d ms: %v %s", after, o.Status, o.Error)
		}
		n.run(10 * time.Second)
		if wrong, _ := n.wrongRoots(200); wrong > 0 {
			t.Errorf("after %d ms: %d of 200 routes end at a wrong root", after, wrong)
		}
	}
}

// TestJoinCancel cancels a join at several points. The node must soon be gone from all tables, and
// be able to join later.
func TestJoinCancel(t *testing.T) {
	t.Parallel()
	for _, after := range []time.Duration{30, 60, 90, 120, 140} {
		n := newNet(t, 26)
		n.overlay(20)
		n.run(10 * time.Second)
		h := n.add()
		call := env.Call(h.rng.Uint64())
		h.node.Local(h, &env.JoinRequest{Call: call, Seeds: []idspace.ID{n.hosts[3].id}})
		n.run(after * time.Millisecond)
		if h.outcomes[call] != nil {
			t.Fatalf("after %d ms it is a member already", after)
		}
		h.node.Local(h, &env.Cancel{Call: call})
		n.run(5 * time.Second)
		for _, o := range n.hosts {
			if s := o.node.Tables(); s.Map.Has(h.id) || s.Leaves.Has(h.id) || (o == h && s.Leaves.Len() > 0) {
				t.Errorf("after %d ms: %s is still linked with the cancelled node", after, o.id.Short())
			}
		}
		n.join(h)
		n.run(30 * time.Second)
		if wrong, _ := n.wrongRoots(200); wrong > 0 {
			t.Errorf("after %d ms: %d of 200 routes end at a wrong root", after, wrong)
		}
	}
}

// Nodes leave gracefully, one after another, until one is left. Every lookup in between must
// succeed.
func TestLocateDuringLeaves(t *testing.T) {
	t.Parallel()
	n := newNet(t, 25)
	n.overlay(40)
	n.run(10 * time.Second)
	for i := range 20 {
		n.hosts[0].publish(guid(i)) // host 0 never leaves
	}
	for i := 39; i > 0; i-- {
		h := n.hosts[i]
		h.do(10*time.Second, func(c env.Call) env.Local { return &env.LeaveRequest{Call: c} })
		h.crash()
		for range 3 {
			if o := n.hosts[n.rng.IntN(i)].locate(guid(n.rng.IntN(20))); o.Status != env.OK {
				t.Errorf("with %d nodes left: %v", i, o.Status)
			}
		}
	}
}
