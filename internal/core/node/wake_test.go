package node_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// sleep pauses all hosts for d, like virtual machines that are suspended together.
func (n *net) sleep(d time.Duration) {
	for _, h := range n.hosts {
		h.stalled = n.now.Add(d)
	}
	n.run(d)
}

// Requests succeed right after all hosts have resumed, however long they were suspended.
func TestResumeAfterSuspend(t *testing.T) {
	t.Parallel()
	for _, size := range []int{2, 3, 12} {
		for _, nap := range []time.Duration{8 * time.Second, 25 * time.Second, 10 * time.Minute, 3 * time.Hour} {
			t.Run(fmt.Sprint(size, " ", nap), func(t *testing.T) {
				n := newNet(t, uint64(size))
				n.overlay(size)
				n.run(10 * time.Second)
				server := n.hosts[size-1]
				if o := server.publish(guid(1)); o.Status != env.OK {
					t.Fatalf("publish: %v", o.Status)
				}
				for _, ask := range []struct {
					what string
					do   func(h *host) *env.Outcome
				}{
					{"send", func(h *host) *env.Outcome { return h.send(guid(1), "hello") }},
					{"race", func(h *host) *env.Outcome { return h.race(guid(1), "hello") }},
					{"locate", func(h *host) *env.Outcome { return h.locate(guid(1)) }},
					{"publish", func(h *host) *env.Outcome { return h.publish(guid(2)) }},
					{"to the node", func(h *host) *env.Outcome {
						return h.do(15*time.Second, func(c env.Call) env.Local {
							return &env.SendRequest{Call: c, Key: server.id, Exact: true, App: "test", Deadline: h.deadline(10 * time.Second)}
						})
					}},
				} {
					n.run(time.Minute)
					n.sleep(nap)
					began := n.now
					if o := ask.do(n.hosts[0]); o.Status != env.OK {
						t.Errorf("%s: %v after %v", ask.what, o.Status, n.now.Sub(began))
					}
				}
			})
		}
	}
}

// start makes a request, and returns a function for its outcome, which is nil until there is one.
func (h *host) start(request func(env.Call) env.Local) func() *env.Outcome {
	call := env.Call(h.rng.Uint64())
	h.local(request(call))
	return func() *env.Outcome { return h.outcomes[call] }
}

func (h *host) startLookup(g idspace.ID, fresh bool) func() *env.Outcome {
	return h.start(func(c env.Call) env.Local {
		return &env.LocateRequest{Call: c, GUID: g, App: "test", Fresh: fresh, Deadline: h.deadline(15 * time.Second)}
	})
}

// dominantRoot returns a host that is the root of three quarters of the keys, and another one. They
// are nil if there is no such host.
func (n *net) dominantRoot() (root, other *host) {
	keys := map[idspace.ID]int{}
	for i := range 100 {
		keys[surrogate.Root(idspace.Hex, n.alive(), guid(i))]++
	}
	for i, h := range n.hosts {
		if keys[h.id] >= 75 {
			return h, n.hosts[(i+1)%len(n.hosts)]
		}
	}
	return nil, nil
}

// While a root is paused, the others take it for dead, and publish and withdraw objects without it.
// No lookup may contradict that afterwards, not even one that has queued during the pause.
func TestResumedRootContradictsNoChange(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{1200 * time.Millisecond, 4 * time.Second, 11 * time.Second, 5 * time.Minute} {
		t.Run(fmt.Sprint(pause), func(t *testing.T) {
			sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(2, 4, 100)), func(t *testing.T, seed uint64) {
				var n *net
				var root, server *host
				for try := seed << 16; root == nil; try++ {
					n = newNet(t, try)
					n.config = func(c *node.Config) { c.Trusting = seed%4 < 2 }
					n.overlay(2 + int(seed%2))
					root, server = n.dominantRoot()
				}
				for _, h := range n.hosts { // A close neighbor is found dead soonest.
					h.x, h.y = 0, 0
				}
				n.checkPause(root, server, pause)
			})
		})
	}
}

func (n *net) checkPause(root, server *host, pause time.Duration) {
	const objects = 10
	isWithdrawn := func(i int) bool { return i%2 == 1 }
	for i := 1; i < objects; i += 2 {
		server.publish(guid(i))
	}
	n.run(time.Minute + time.Duration(n.rng.Int64N(int64(5*time.Second))))

	root.stalled = n.now.Add(pause)
	var changes []func() *env.Outcome
	for i := range objects {
		changes = append(changes, server.start(func(c env.Call) env.Local {
			if isWithdrawn(i) {
				return &env.UnpublishRequest{Call: c, GUID: guid(i), App: "test", Deadline: server.deadline(time.Minute)}
			}
			return &env.PublishRequest{Call: c, GUID: guid(i), App: "test", Deadline: server.deadline(time.Minute)}
		}))
		n.run(pause / (objects + 1))
	}
	n.run(root.stalled.Sub(n.now) - time.Millisecond)
	for round := range 8 {
		for i, change := range changes {
			if o := change(); o == nil || o.Status != env.OK {
				continue
			}
			for _, h := range n.hosts {
				lookup, at := h.startLookup(guid(i), isWithdrawn(i)), n.now.Sub(root.stalled)
				n.at(16*time.Second, func() {
					if s := lookup().Status; s != env.Unknown && (s == env.Absent) != isWithdrawn(i) {
						n.t.Errorf("%v after the pause, object %d: %v", at, i, s)
					}
				})
			}
		}
		n.run(10 * time.Millisecond << (round + round/3))
	}
	n.run(16 * time.Second)
	if o := root.locate(guid(objects)); o.Status != env.Absent {
		n.t.Errorf("an object without servers: %v, %s", o.Status, o.Error)
	}
}

// The host may ask before the node's first step after a pause. A node whose timers are late, but
// that keeps taking steps, is only busy.
func TestPauseIsAGapBetweenSteps(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name  string
		size  int
		gap   time.Duration
		steps int
		want  absence.Doubt
	}{
		{"short pause", 3, 1100 * time.Millisecond, 1, absence.Merging},
		{"long pause in a large overlay", 24, 6100 * time.Millisecond, 1, absence.Merging},
		{"busy", 3, time.Second, 20, absence.None},
		{"busy in a large overlay", 24, time.Second, 20, absence.None},
		{"alone", 1, time.Minute, 1, absence.None},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := newNet(t, 1)
			n.overlay(c.size)
			n.run(time.Minute)
			h := n.hosts[0]
			for range c.steps {
				h.node.Local(h, &env.Cancel{})
				n.now = n.now.Add(c.gap) // No timer fires.
				if doubt := h.node.Doubt(absence.Query{}); doubt != c.want {
					t.Fatalf("the node %v", doubt)
				}
			}
		})
	}
}
