//go:build long

package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/sim/stat"
	"github.com/tapestry-dolr/tapestry/internal/sim/topology"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	regionClients = 4  // in the home region
	otherHosts    = 30 // in each of the two other regions
)

// threeRegions is a network whose first hosts form the home region. The others are 40 and 170 ms
// from it.
type threeRegions struct {
	home  int
	local time.Duration // the RTT within the home region, which occurs nowhere else
}

func (n threeRegions) Hosts() int { return n.home + 2*otherHosts }

func (n threeRegions) OneWay(a, b int) time.Duration {
	position := func(host int) time.Duration {
		if host < n.home {
			return 0
		}
		return [...]time.Duration{40, 170}[(host-n.home)/otherHosts] * time.Millisecond
	}
	if a < n.home && b < n.home {
		return n.local / 2
	}
	return max((position(a)-position(b)).Abs(), time.Millisecond) / 2
}

// A region is the home region of an overlay.
type region struct {
	*run
	t                        *testing.T
	local, within            time.Duration
	isHome                   []bool // by place
	members, clients, others []*member
	frames, exits            int // of lookups and messages
}

// A regionKind describes a home region. busy is Config.Busy.
type regionKind struct {
	size        int
	local, busy time.Duration
}

func newRegion(t *testing.T, seed uint64, kind regionKind) *region {
	local := kind.local
	network := threeRegions{kind.size + regionClients, local}
	c := trusting(Default())
	c.Seed, c.Nodes, c.Warm, c.Fast, c.Batch, c.Jitter, c.Bandwidth = seed, network.Hosts(), "never", true, MinRun, 0, 0
	c.Busy = kind.busy
	g := &region{run: prepared(t, c), t: t, local: local, within: 2*time.Millisecond + 4*local, isHome: make([]bool, c.Nodes)}
	*g.places = *topology.Place(network, c.Nodes, g.cfg.Seed)
	var members, clients []int
	for a := range c.Nodes {
		for b := range c.Nodes {
			g.isHome[a] = g.isHome[a] || (a != b && g.places.RTT(a, b) == local)
		}
		if g.isHome[a] && len(clients) < regionClients {
			clients = append(clients, a)
		} else {
			members = append(members, a)
		}
	}
	if err := g.grow(members); err != nil {
		t.Fatal(err)
	}
	for _, m := range g.people.active {
		if g.isHome[m.host.Place()] {
			g.members = append(g.members, m)
		} else {
			g.others = append(g.others, m)
		}
	}
	g.world.Run(3 * time.Minute)
	for _, place := range clients {
		m, err := g.people.birth(world.Birth{Place: place, Recovery: recovery.Config{Role: recovery.Client}})
		if err != nil {
			t.Fatal(err)
		}
		m.host.Request(&env.JoinRequest{Call: g.newCall(), Seeds: []idspace.ID{g.oneOf(g.members).host.ID()}, Client: true})
		g.clients = append(g.clients, m)
	}
	g.world.Run(2 * time.Minute)
	g.world.Hooks.Sent = func(from, to *world.Host, m wire.Message, _, _ int) {
		if r, ok := m.(*wire.Routed); ok && (r.BodyKind == wire.BodyKind_BODY_LOCATE || r.BodyKind == wire.BodyKind_BODY_MESSAGE) {
			g.frames++
			if g.isHome[from.Place()] != g.isHome[to.Place()] {
				g.exits++
			}
		}
	}
	return g
}

func (g *region) oneOf(among []*member) *member { return among[g.world.Rand().IntN(len(among))] }

// A regionTally counts the calls of one kind.
type regionTally struct {
	copies, found int
	misses        stat.Samples // in local round trips
	frames        int
}

func (a *regionTally) add(b regionTally) {
	a.copies, a.found, a.frames, a.misses = a.copies+b.copies, a.found+b.found, a.frames+b.frames, append(a.misses, b.misses...)
}

func (a regionTally) String() string {
	m := a.misses.Sorted()
	return fmt.Sprintf("found %.2f%% of %d, miss p50 %.1f, p90 %.1f, p99 %.1f local round trips, %.1f frames",
		100*stat.Ratio(a.found, a.copies), a.copies, m.At(0.5), m.At(0.9), m.At(0.99), stat.Ratio(a.frames, a.copies+len(m)))
}

// call makes a call of the given kind, 0 to 2. server is the only one in the region, or nil.
func (g *region) call(tally *regionTally, kind int, from, server *member, guid idspace.ID) {
	began := g.world.Now()
	done := func(o *env.Outcome) {
		first := append(o.Replicas, o.Replica)[0].Server
		switch {
		case o.Status == env.OK && server != nil && first == server.host.ID() && len(o.Replicas) <= 1:
			tally.found++
		case o.Status != env.NotNearby && g.within > 0:
			g.t.Errorf("call of kind %d from %v: %v, with the server %s; a near copy exists: %v", kind, from.host, o.Status, first.Short(), server != nil)
		case server == nil:
			tally.misses.Add(float64(g.world.Now().Sub(began)) / float64(g.local))
		}
	}
	if server != nil {
		tally.copies++
	}
	g.ask(from, &callback{done: done}, func(c env.Call) env.Local {
		if kind == 0 {
			return &env.SendRequest{Call: c, Key: guid, Object: true, App: app, Within: g.within}
		}
		return &env.LocateRequest{Call: c, GUID: guid, App: app, Limit: 4, Goal: [...]env.Goal{1: env.GoalNearest, 2: env.GoalFirst}[kind], Within: g.within}
	})
}

// A regionObject is an object with its only server in the home region, or with none there.
type regionObject struct {
	guid   idspace.ID
	server *member
}

// publishSingly publishes objects in the region and outside it, for a second.
func (g *region) publishSingly(servers []*member) (all []regionObject) {
	for range 200 {
		near, far, server := &object{guid: g.guid()}, &object{guid: g.guid()}, g.oneOf(servers)
		all = append(all, regionObject{near.guid, server}, regionObject{far.guid, nil})
		g.publish(near, server, nil)
		g.publish(far, g.oneOf(g.others), nil)
		g.world.Run(5 * time.Millisecond)
	}
	return all
}

// publishInBatches is like publishSingly, with two calls for size objects. It returns a sample.
func (g *region) publishInBatches(size int) (all []regionObject) {
	var near, far []*object
	server := g.oneOf(g.members)
	for i := range size {
		near, far = append(near, &object{guid: g.guid()}), append(far, &object{guid: g.guid()})
		if i < 200 {
			all = append(all, regionObject{near[i].guid, server}, regionObject{far[i].guid, nil})
		}
	}
	running := 2
	g.publishBatch(near, server, func() { running-- })
	g.publishBatch(far, g.oneOf(g.others), func() { running-- })
	for running > 0 {
		g.world.Run(10 * time.Millisecond)
	}
	g.world.Run(time.Second)
	return all
}

// measure calls the objects in their order for a second, right after disturb.
func (g *region) measure(copies []regionObject, callers []*member, disturb func()) (tally regionTally) {
	g.frames, g.exits = 0, 0
	disturb()
	for i, c := range copies {
		from := g.oneOf(callers)
		for from == c.server {
			from = g.oneOf(callers)
		}
		if !from.host.Down() && (c.server == nil || !c.server.host.Down()) {
			g.call(&tally, i%3, from, c.server, c.guid)
		}
		g.world.Run(2500 * time.Microsecond)
	}
	g.world.Run(5 * time.Second)
	if tally.frames = g.frames; g.exits > 0 && g.within > 0 {
		g.t.Errorf("%d frames have left the region", g.exits)
	}
	return tally
}

// TestWithin checks that calls with Within find the copies of their region, miss quickly, and send
// nothing to other regions.
func TestWithin(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, kind := range []regionKind{
		{2, 2 * ms, 0}, {8, 2 * ms, 0}, {50, 2 * ms, 0}, {300, 2 * ms, 0},
		{8, 6 * ms, 0}, {50, 6 * ms, 0}, // not one site
		{4, 2 * ms, ms / 4}, {8, 2 * ms, ms / 10}, {50, 2 * ms, ms / 4},
	} {
		t.Run(fmt.Sprintf("nodes=%d,rtt=%v,busy=%v", kind.size, kind.local, kind.busy), func(t *testing.T) { testWithin(t, kind) })
	}
}

func testWithin(t *testing.T, kind regionKind) {
	var names []string
	var without regionTally
	tallies := map[string]*regionTally{}
	add := func(name string, tally regionTally) {
		if tallies[name] == nil {
			names, tallies[name] = append(names, name), new(regionTally)
		}
		tallies[name].add(tally)
	}
	for _, seed := range sizetest.Seeds(1, sizetest.Of(1, 3, 5)) {
		g := newRegion(t, seed, kind)
		within := g.within
		g.within = 0
		without.add(g.measure(g.publishSingly(g.members), g.members, func() {}))
		g.within = within
		add("members", g.measure(g.publishSingly(g.members), g.members, func() {}))
		add("a batch", g.measure(g.publishInBatches(200), g.members, func() {}))
		add("a run", g.measure(g.publishInBatches(MinRun), g.members, func() {}))
		add("clients call", g.measure(g.publishSingly(g.members), g.clients, func() {}))
		add("clients serve", g.measure(g.publishSingly(g.clients), slices.Concat(g.members, g.clients), func() {}))
		if kind.size > 2 {
			add("a node crashes", g.measure(g.publishSingly(g.members), g.members, func() { g.crash(g.members[0]) }))
			g.members = g.members[1:]
		}
		add("the uplink fails", g.measure(g.publishSingly(g.members), g.members, func() { g.world.Partition(func(place int) bool { return g.isHome[place] }) }))
		g.world.Run(30 * time.Second)
		add("after 40 s", g.measure(g.publishSingly(g.members), g.members, func() {}))
		add("clients after 40 s", g.measure(g.publishSingly(g.members), g.clients, func() {}))
	}
	t.Logf("without Within: %v", without)
	for _, name := range names {
		tally, report := tallies[name], t.Logf
		if 100*tally.found < 99*tally.copies || (kind.busy == 0 && tally.misses.Sorted().At(0.9) > 3) {
			report = t.Errorf
		}
		report("%s: %v", name, tally)
	}
}
