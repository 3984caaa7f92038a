//go:build long

package sim

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

var anyServer, nearestServers = env.LocateRequest{Limit: 4, Goal: env.GoalFirst}, env.LocateRequest{Limit: 4, Goal: env.GoalNearest}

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
	r.ask(from, &callback{done: func(o *env.Outcome) { out, took = o, r.world.Now().Sub(began) }}, request)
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
		r.ask(from, &callback{done: func(out *env.Outcome) {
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

// The bounds on the results are those of a race to all roots, less three standard deviations. The
// bytes of a small overlay vary by a tenth from seed to seed, so their bound is for the mean.
func TestLookupCosts(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		Config
		seeds          int
		bytes, nearest float64 // of a lookup for any server
	}{"open/100": {small(100), 8, 2600, 0.78}, "trusted/100": {trusting(small(100)), 8, 2600, 0.78}, "open/1000": {small(1000), 1, 7500, 0.59}} {
		t.Run(name, func(t *testing.T) {
			var bytes float64
			for _, c.Seed = range sizetest.Seeds(c.Seed, c.seeds) {
				r := quietOverlay(t, c.Config, 200)
				var missing []*object
				for range 400 {
					missing = append(missing, &object{guid: r.guid()})
				}
				miss := r.costOf(anyServer, missing, len(missing))
				first, list := r.costOf(anyServer, r.objects, 1000), r.costOf(nearestServers, r.objects, 1000)
				t.Logf("seed %d\nmiss: %v\nfirst: %v\nlist: %v", c.Seed, miss, first, list)
				bytes += first.bytes / float64(c.seeds)
				if miss.dials > 2 {
					t.Errorf("seed %d: a miss dials too much", c.Seed)
				}
				if miss.absent < 0.98 || first.absent+list.absent > 0 || first.nearest < c.nearest || list.nearest < 0.965 {
					t.Errorf("seed %d: the results are worse than those of a race", c.Seed)
				}
			}
			t.Logf("mean: %.0f B", bytes)
			if bytes > c.bytes {
				t.Errorf("a lookup takes %.0f bytes, want at most %.0f", bytes, c.bytes)
			}
		})
	}
}

// A quarter of the nodes lists only accomplices, of which each object has one. The results must
// have an honest server as often as those of a race to all roots, within three standard deviations.
func TestHostileNodesReturnPartialLists(t *testing.T) {
	t.Parallel()
	for _, race := range []struct {
		nodes       int
		kinds       hostile.Kinds
		first, list float64
	}{
		{12, hostile.Partial, 0.970, 0.997}, {12, hostile.Partial | hostile.Near, 0.944, 0.994},
		{100, hostile.Partial, 0.708, 0.974}, {100, hostile.Partial | hostile.Near, 0.492, 0.872},
	} {
		const seeds, firsts, lists = 4, 3000, 500
		var first, list float64
		for _, seed := range sizetest.Seeds(1, seeds) {
			c := small(race.nodes)
			c.Seed, c.Hostile = seed, Hostile{0.25, race.kinds}
			r := quietOverlay(t, c, 100)
			band := slices.DeleteFunc(slices.Clone(r.people.active), func(m *member) bool { return r.isHonest(m.host) })
			for i := 0; i < len(r.objects) && len(band) > 0; i++ {
				r.publish(r.objects[i], band[i%len(band)], nil)
			}
			r.world.Run(10 * time.Second)
			first += r.costOf(anyServer, r.objects, firsts).honest / seeds
			list += r.costOf(nearestServers, r.objects, lists).honest / seeds
		}
		t.Logf("%d nodes, %v: first %.1f %%, list %.1f %%", race.nodes, race.kinds, 100*first, 100*list)
		least := func(p, n float64) float64 { return p - 3*math.Sqrt(p*(1-p)/(seeds*n)) }
		if first < least(race.first, firsts) || list < least(race.list, lists) {
			t.Errorf("a race has %.1f %% and %.1f %%", 100*race.first, 100*race.list)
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
			if finds(nearestServers) {
				listed++
			}
			r.complete(some[0], func(c env.Call) env.Local { return &env.UnpublishRequest{Call: c, GUID: g, App: app} })
			if finds([]env.LocateRequest{anyServer, nearestServers}[i%2]) {
				moved++
			}
		}
		t.Logf("%s: of %d lookups, %d list the second server at once, and %d after the withdrawal", name, moves, listed, moved)
		if least := map[int]int{8: 255, 50: 283}[c.Nodes]; listed < least || moved < moves { // A race has 271 and 292.
			t.Errorf("want at least %d, and all", least)
		}
	}
}
