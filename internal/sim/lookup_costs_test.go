//go:build long

package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"google.golang.org/protobuf/proto"
)

// lookupCalls are the lookups whose costs and results the tests below count.
var lookupCalls = []struct {
	name    string
	request env.LocateRequest
}{
	{"first", env.LocateRequest{Limit: 4, First: true}},
	{"list", env.LocateRequest{Limit: 4}},
}

// quietOverlay returns an overlay without a workload, and objects that have four servers each.
func quietOverlay(t *testing.T, c Config, objects int) *run {
	c.Fast, c.Objects, c.Replicas = true, objects, 4
	r := started(t, c)
	r.publishAll()
	r.world.Run(time.Minute)
	return r
}

// complete makes a request, and runs the network until it has ended.
func (r *run) complete(from *member, request func(env.Call) env.Local) (out *env.Outcome, took time.Duration) {
	began := r.world.Now()
	r.ask(from, &publishing{done: func(o *env.Outcome) { out, took = o, r.world.Now().Sub(began) }}, request)
	for out == nil {
		r.world.Run(time.Millisecond)
	}
	return out, took
}

func locating(request env.LocateRequest, g idspace.ID) func(env.Call) env.Local {
	return func(c env.Call) env.Local {
		request.Call, request.GUID, request.App = c, g, app
		return &request
	}
}

// lookupCost holds the means of some lookups, and two percentiles of their latency.
type lookupCost struct {
	frames, bytes, dials float64 // without acknowledgements and probes
	p50, p90             time.Duration
	absent               float64
	nearest, honest      float64 // the first server is the nearest; some server is honest
}

func (c lookupCost) String() string {
	return fmt.Sprintf("%.1f frames, %.0f B, %.2f dials, %d / %d ms, nearest %.1f %%, honest %.1f %%, absent %.1f %%",
		c.frames, c.bytes, c.dials, c.p50.Milliseconds(), c.p90.Milliseconds(), 100*c.nearest, 100*c.honest, 100*c.absent)
}

// costOf looks up the given objects in turn, from random honest nodes.
func (r *run) costOf(request env.LocateRequest, objects []*object, count int) (c lookupCost) {
	share, alter := 1/float64(count), r.world.Hooks.Alter
	defer func() { r.world.Hooks.Alter = alter }()
	r.world.Hooks.Alter = func(from, to *world.Host, m wire.Message) wire.Message {
		if routed, ok := m.(*wire.Routed); ok && routed.BodyKind == wire.BodyKind_BODY_LOCATE {
			c.frames += share
			c.bytes += share * float64(proto.Size(routed))
		}
		if alter == nil {
			return m
		}
		return alter(from, to, m)
	}
	var times []time.Duration
	dials := r.world.Totals().Dials
	for i := range count {
		from, o, began := r.anybody(), objects[i%len(objects)], r.world.Now()
		r.ask(from, &publishing{done: func(out *env.Outcome) {
			times = append(times, r.world.Now().Sub(began))
			if out.Status == env.Absent {
				c.absent += share
			}
			if len(out.Replicas) > 0 && r.rtt(from.host, r.world.Host(out.Replicas[0].Server)) <= r.distance(from, o.servers) {
				c.nearest += share
			}
			if slices.ContainsFunc(out.Replicas, func(at env.Replica) bool { return r.isHonest(r.world.Host(at.Server)) }) {
				c.honest += share
			}
		}}, locating(request, o.guid))
		r.world.Run(time.Second / time.Duration(r.cfg.Nodes))
	}
	for len(times) < count {
		r.world.Run(time.Second)
	}
	slices.Sort(times)
	c.p50, c.p90, c.dials = times[count/2], times[count*9/10], share*float64(r.world.Totals().Dials-dials)
	return c
}

func TestLookupCosts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]Config{"open/100": small(100), "trusted/100": trusting(small(100)), "open/1000": small(1000)} {
		t.Run(name, func(t *testing.T) {
			r := quietOverlay(t, c, 200)
			var missing []*object
			for range 400 {
				missing = append(missing, &object{guid: r.guid()})
			}
			miss := r.costOf(lookupCalls[0].request, missing, 400)
			t.Log("miss:", miss)
			for _, call := range lookupCalls {
				hit := r.costOf(call.request, r.objects, 1000)
				t.Logf("%s: %v", call.name, hit)
			}
		})
	}
}

// A quarter of the nodes lists only accomplices, of which each object has one.
func TestHostileNodesReturnPartialLists(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{12, 100} {
		for _, kinds := range []hostile.Kinds{hostile.Partial, hostile.Partial | hostile.Near} {
			honest := map[string]float64{}
			const seeds = 4
			for _, seed := range sizetest.Seeds(1, seeds) {
				c := small(nodes)
				c.Seed, c.Hostile = seed, Hostile{0.25, kinds}
				r := quietOverlay(t, c, 100)
				band := slices.DeleteFunc(slices.Clone(r.people.active), func(m *member) bool { return r.isHonest(m.host) })
				for i := 0; i < len(r.objects) && len(band) > 0; i++ {
					r.publish(r.objects[i], band[i%len(band)], nil)
				}
				r.world.Run(10 * time.Second)
				honest["first"] += 100 * r.costOf(lookupCalls[0].request, r.objects, 3000).honest / seeds
				honest["list"] += 100 * r.costOf(lookupCalls[1].request, r.objects, 500).honest / seeds
			}
			t.Logf("%d nodes, %v: first %.1f %%, list %.1f %%", nodes, kinds, honest["first"], honest["list"])
		}
	}
}

// An object gets a second server, and then loses its first.
func TestLookupsFollowAMove(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]Config{"open/8": small(8), "trusted/8": trusting(small(8)), "open/50": small(50), "trusted/50": trusting(small(50))} {
		r := quietOverlay(t, c, 1)
		const moves = 300
		listed, moved := 0, 0
		for i := range moves {
			some, g := r.some(3), r.guid()
			publish := func(c env.Call) env.Local { return &env.PublishRequest{Call: c, GUID: g, App: app} }
			finds := func(request env.LocateRequest) bool {
				out, _ := r.complete(some[2], locating(request, g))
				if out.Status != env.OK {
					t.Errorf("%s: a lookup has ended as %v", name, out.Status)
				}
				return slices.ContainsFunc(out.Replicas, func(at env.Replica) bool { return at.Server == some[1].host.ID() })
			}
			r.complete(some[0], publish)
			r.world.Run(1500 * time.Millisecond)
			r.complete(some[1], publish)
			if finds(lookupCalls[1].request) {
				listed++
			}
			r.complete(some[0], func(c env.Call) env.Local { return &env.UnpublishRequest{Call: c, GUID: g, App: app} })
			if finds(lookupCalls[i%2].request) {
				moved++
			}
		}
		t.Logf("%s: of %d lookups, %d list the second server at once, and %d after the withdrawal", name, moves, listed, moved)
	}
}
