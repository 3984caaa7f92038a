//go:build long

package sim

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/stat"
	"github.com/tapestry-dolr/tapestry/internal/sim/topology"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// localRTT is the round-trip time within a data center.
const localRTT = time.Millisecond

// dataCenters is a network of sites that are 8 to 200 ms apart. It holds the position of each host.
type dataCenters [][2]float64

func (d dataCenters) Hosts() int { return len(d) }

func (d dataCenters) OneWay(a, b int) time.Duration {
	if d[a] == d[b] {
		return localRTT / 2
	}
	return time.Duration(8+math.Hypot(d[a][0]-d[b][0], d[a][1]-d[b][1])) * time.Millisecond / 2
}

// inSites grows a private overlay in data centers, and lets it run for five minutes.
func inSites(t *testing.T, seed uint64, sites, hosts int) *run {
	c := trusting(Default())
	c.Seed, c.Nodes, c.Warm, c.Fast, c.Batch, c.Jitter, c.Bandwidth = seed, sites*hosts, "never", true, MinRun, 0, 0
	r := prepared(t, c)
	rng := rand.New(rand.NewPCG(r.cfg.Seed, 0))
	var network dataCenters
	for range sites {
		network = append(network, slices.Repeat(dataCenters{{180 * rng.Float64(), 60 * rng.Float64()}}, hosts)...)
	}
	*r.places = *topology.Place(network, c.Nodes, r.cfg.Seed)
	if err := r.begin(); err != nil {
		t.Fatal(err)
	}
	r.world.Run(5*time.Minute - convergeDelay)
	return r
}

// siteCalls are the calls that should choose a server in the caller's site.
var siteCalls = []struct {
	name    string
	request func(env.Call, idspace.ID) env.Local
}{
	{"message", func(c env.Call, g idspace.ID) env.Local {
		return &env.SendRequest{Call: c, Key: g, Object: true, App: app}
	}},
	{"nearest", func(c env.Call, g idspace.ID) env.Local {
		return &env.LocateRequest{Call: c, GUID: g, App: app, Limit: 4, Early: true}
	}},
	{"first", func(c env.Call, g idspace.ID) env.Local {
		return &env.LocateRequest{Call: c, GUID: g, App: app, Limit: 4, Goal: env.GoalFirst}
	}},
	{"all", func(c env.Call, g idspace.ID) env.Local {
		return &env.LocateRequest{Call: c, GUID: g, App: app, Goal: env.GoalEvery}
	}},
}

// firstServer makes a call, and cancels it at the first server. It returns nil if the call fails.
func (r *run) firstServer(from *member, g idspace.ID, request func(env.Call, idspace.ID) env.Local) (server *world.Host, took time.Duration) {
	began, done := r.world.Now(), false
	note := func(found []env.Replica) {
		if !done {
			server, took, done = r.world.Host(found[0].Server), r.world.Now().Sub(began), true
		}
	}
	r.world.Hooks.Found = func(_ *world.Host, f *env.Found) { note(f.Replicas) }
	op := &callback{done: func(o *env.Outcome) { note(append(o.Replicas, o.Replica)) }}
	r.ask(from, op, func(c env.Call) env.Local { return request(c, g) })
	for !done {
		r.world.Run(localRTT)
	}
	from.host.Request(&env.Cancel{Call: env.Call(r.calls)})
	delete(r.operations, env.Call(r.calls))
	r.world.Run(10 * time.Millisecond)
	return server, took
}

// siteExits counts, for each kind of object and call, the calls from a site with a copy, and those
// that leave it. A node finds the others of its site by chance, so a few take long. One overlay has
// too few such calls for a bound of one percent.
type siteExits struct {
	mu          sync.Mutex
	calls, left map[string]int
}

func (e *siteExits) add(kind string, calls, left int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.calls[kind] += calls
	e.left[kind] += left
}

func (e *siteExits) check(t *testing.T) {
	for kind, calls := range e.calls {
		if 100*e.left[kind] > calls {
			t.Errorf("%s: %d of %d calls leave the site", kind, e.left[kind], calls)
		}
	}
}

// checkSites makes each kind of call from 40 nodes to each object.
func checkSites(t *testing.T, r *run, exits *siteExits, label string, objects []*object) {
	for _, call := range siteCalls {
		var local stat.Samples
		var total, near, left int
		frames := r.kinds.bodies[wire.BodyKind_BODY_LOCATE].messages
		for _, o := range objects {
			for _, from := range r.some(40) {
				best := r.distance(from, o.servers)
				if best == 0 {
					continue
				}
				server, took := r.firstServer(from, o.guid, call.request)
				if server == nil {
					t.Fatalf("%s, %s: no server", label, call.name)
				}
				total++
				if r.rtt(from.host, server) <= best*3/2 {
					near++
				} else if best == localRTT {
					left++
				}
				if best == localRTT {
					local.Add(float64(took) / float64(localRTT))
				}
			}
		}
		frames = r.kinds.bodies[wire.BodyKind_BODY_LOCATE].messages - frames
		p90, report := local.Sorted().At(0.9), t.Logf
		exits.add(label+", "+call.name, len(local), left)
		if p90 > 5 || (call.name == "nearest" && 100*near < 97*total) {
			report = t.Errorf
		}
		report("%s, %s: %.1f %% near, %d of %d leave the site, p90 %.0f local round trips, %.1f frames",
			label, call.name, 100*stat.Ratio(near, total), left, len(local), p90, stat.Ratio(int(frames), total))
	}
}

// A call to an object with a copy in the caller's site goes there, and waits for no other site.
func TestSites(t *testing.T) {
	t.Parallel()
	exits := &siteExits{calls: make(map[string]int), left: make(map[string]int)}
	t.Cleanup(func() { exits.check(t) }) // after the parallel subtests
	sizetest.EachSeed(t, sizetest.Seeds(1, 5), func(t *testing.T, seed uint64) {
		testSites(t, inSites(t, seed, sizetest.Of(8, 12, 30), 10), exits)
	})
}

func testSites(t *testing.T, r *run, exits *siteExits) {
	for _, copies := range []int{3, 12, r.cfg.Nodes / 3} {
		var objects []*object
		for range 12 {
			o := &object{guid: r.guid()}
			objects = append(objects, o)
			for _, by := range r.some(copies) {
				r.publish(o, by, nil)
			}
		}
		r.world.Run(3 * time.Second)
		checkSites(t, r, exits, fmt.Sprint(copies, " copies"), objects)
	}
	for _, size := range []int{100, MinRun} {
		r.objects = nil
		r.cfg.Objects, r.cfg.Batch, r.cfg.Replicas = size, size, 6
		r.publishBatches()
		checkSites(t, r, exits, fmt.Sprint("batches of ", size), r.objects[:12])
	}
}
