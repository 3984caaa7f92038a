package node_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// missTimes looks up absent objects at all hosts that run, one every 50 ms for ten seconds, and
// returns the sorted durations. A lookup of a published object goes along with each.
func (n *net) missTimes(published int, skip func(idspace.ID) bool) (times []time.Duration) {
	n.t.Helper()
	const lookups, interval, resolution = 200, 50 * time.Millisecond, 2 * time.Millisecond
	running := slices.DeleteFunc(slices.Clone(n.hosts), func(h *host) bool { return h.down })
	start := func(h *host, g idspace.ID, check func(*env.Outcome, time.Duration)) {
		call, began := env.Call(h.rng.Uint64()), n.now
		h.node.Local(h, &env.LocateRequest{Call: call, GUID: g, App: "test", Deadline: h.deadline(10 * time.Second)})
		var poll func()
		poll = func() {
			if o := h.outcomes[call]; o != nil {
				check(o, n.now.Sub(began))
			} else {
				n.at(resolution, poll)
			}
		}
		poll()
	}
	for i := range lookups {
		h := running[i%len(running)]
		if g := guid(1000 + i); !skip(g) {
			start(h, g, func(o *env.Outcome, took time.Duration) {
				if times = append(times, took); o.Status != env.Absent {
					n.t.Errorf("absent object: %v after %v", o.Status, took)
				}
			})
		}
		start(h, guid(i%published), func(o *env.Outcome, _ time.Duration) {
			if o.Status != env.OK {
				n.t.Errorf("published object: %v", o.Status)
			}
		})
		n.run(interval)
	}
	n.run(11 * time.Second)
	slices.Sort(times)
	return times
}

// hasTwoRootsAt returns whether h is now more than one of the roots of an object of missTimes.
func (n *net) hasTwoRootsAt(h *host) func(idspace.ID) bool {
	roots := map[idspace.ID]int{}
	for i := range 200 {
		for salt := range 4 {
			if root, _ := n.walk(h, idspace.Hex.Salted(guid(1000+i), salt, 4)); root == h.id {
				roots[guid(1000+i)]++
			}
		}
	}
	return func(g idspace.ID) bool { return roots[g] > 1 }
}

// When one of eight members crashes, the other roots of an absent object are enough. An object
// that has two roots at that member has no quorum.
func TestMissIsQuickAfterCrash(t *testing.T) {
	t.Parallel()
	for _, trusting := range []bool{true, false} {
		t.Run(fmt.Sprint("trusting=", trusting), func(t *testing.T) {
			seeds := sizetest.Search(t, 1, sizetest.Of(1, 1, 100))
			if !trusting {
				// The crashed member is far away (53), has a new link (167), or is on a route (313).
				seeds = append(seeds, sizetest.Regressions[uint64](53, 167, 313)...)
			}
			sizetest.EachSeed(t, seeds, func(t *testing.T, seed uint64) {
				n := newNet(t, seed)
				n.config = func(c *node.Config) { c.Trusting = trusting }
				n.overlay(8)
				const published = 20
				for i := range published {
					n.hosts[0].publish(guid(i))
				}
				n.run(time.Minute)
				victim := n.hosts[1]
				skip := n.hasTwoRootsAt(victim)
				if skip(guid(1000)) { // It may be the root of half of the ring.
					victim = n.hosts[2]
					skip = n.hasTwoRootsAt(victim)
				}
				usual := n.missTimes(published, skip)
				victim.crash()
				after := n.missTimes(published, skip)
				at := (len(usual) - 1) * 99 / 100
				t.Logf("%d misses: p50 %v and %v, p99 %v and %v, maximum %v", len(after), usual[len(usual)/2], after[len(after)/2], usual[at], after[at], after[len(after)-1])
				if after[at] > 2*usual[at] {
					t.Errorf("p99 is %v, and usually %v", after[at], usual[at])
				}
			})
		})
	}
}

// One of ten members is cut off. A fresh lookup there omits a server on the other side, which may
// have withdrawn, but returns the member itself once that acts as a root again, a minute after it
// has lost its last neighbor. The large side is not affected.
func TestFreshLookupInMinority(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, 2), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.overlay(10)
		server := n.client()
		n.run(time.Minute)
		const objects = 30
		for i := range objects {
			server.publish(guid(i))
		}
		asker := n.hosts[slices.IndexFunc(n.hosts, func(h *host) bool { return !slices.Contains(server.routers(), h.id) })]
		asker.publish(guid(objects))
		asker.away = true
		n.run(80 * time.Second)
		fresh := func(h *host, g idspace.ID) env.Status {
			return h.do(15*time.Second, func(c env.Call) env.Local {
				return &env.LocateRequest{Call: c, GUID: g, App: "test", Fresh: true, Goal: env.GoalList, Deadline: h.deadline(time.Second)}
			}).Status
		}
		unknown := 0
		for i := range objects {
			if got := fresh(server, guid(i)); got != env.OK {
				t.Errorf("on the large side: %v", got)
			}
			switch server.unpublish(guid(i)); fresh(asker, guid(i)) {
			case env.OK:
				t.Errorf("object %d is found after its withdrawal", i)
			case env.Unknown:
				unknown++
			}
		}
		if got := fresh(asker, guid(objects)); got != env.OK && got != env.Unknown {
			t.Errorf("own object, while the member may not act as a root: %v", got)
		}
		n.run(time.Minute)
		if got := fresh(asker, guid(objects)); got != env.OK || unknown == 0 {
			t.Errorf("own object: %v; %d others are unknown", got, unknown)
		}
	})
}

// A node that has left still responds while its host runs. A late reply to a probe makes the others
// take it for a member again, so they ask it as a witness.
func TestWitnessThatHasLeftDoesNotPreventAbsence(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, 12), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.overlay(2 + int(seed%3))
		n.run(time.Minute)
		asker, leaver := n.hosts[0], n.hosts[1]
		asker.publish(guid(0))
		leaver.do(10*time.Second, func(c env.Call) env.Local { return &env.LeaveRequest{Call: c} })
		for i := range 20 {
			asker.local(&env.Verdict{Peer: leaver.id, Alive: true, For: env.Locate})
			want, began := env.Absent, n.now
			if i == 0 {
				want = env.OK
			}
			if o := asker.locate(guid(i)); o.Status != want || n.now.Sub(began) >= time.Second {
				t.Fatalf("object %d: %v after %v, want %v without a timeout", i, o.Status, n.now.Sub(began), want)
			}
		}
	})
}

// A client reaches one of three members, and two nodes that have left. That member has not noticed
// the partition yet, so it may deny the objects whose root it mostly is, but no others.
func TestFormerMembersMakeNoMajority(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, 12), func(t *testing.T, seed uint64) {
		n := newNet(t, seed)
		n.overlay(5)
		asker := n.client()
		n.run(time.Minute)
		for _, h := range n.hosts[1:3] {
			h.do(10*time.Second, func(c env.Call) env.Local { return &env.LeaveRequest{Call: c} })
		}
		n.run(30 * time.Second)
		majority := n.hosts[3:5]
		n.blocked = func(a, b *host) bool { return slices.Contains(majority, a) != slices.Contains(majority, b) }
		n.run(5 * time.Second)
		const objects, firstCall = 20, 1000
		for i := range objects {
			majority[1].publish(guid(i))
		}
		for i := range objects {
			asker.local(&env.LocateRequest{Call: env.Call(firstCall + i), GUID: guid(i), App: "test", Deadline: asker.deadline(10 * time.Second)})
			n.run(200 * time.Millisecond)
		}
		n.run(12 * time.Second)
		for i := range objects {
			votes := 0
			for salt := range 4 {
				key := idspace.Hex.Salted(guid(i), salt, 4)
				if !slices.ContainsFunc(majority, func(h *host) bool { return idspace.Hex.Closer(h.id, n.hosts[0].id, key) }) {
					votes++
				}
			}
			if asker.outcomes[env.Call(firstCall+i)].Status == env.Absent && votes < 3 {
				t.Fatalf("object %d is absent, although only %d of its roots are reachable", i, votes)
			}
		}
	})
}
