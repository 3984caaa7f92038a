package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// halves is a test network with two sides that can be partitioned and healed.
type halves struct {
	*run
	t       testing.TB
	perSide int
	healed  mono.Time
	found   int
	// wrong and elsewhere list the times, relative to healing, at which a served object was reported
	// absent. In wrong, a server was on the requester's side; in elsewhere, only on the other side.
	wrong     []time.Duration
	elsewhere []time.Duration
}

// newHalves returns an empty network for two sides of n nodes.
func newHalves(t testing.TB, n int, seed uint64) *halves {
	t.Helper()
	c := Default()
	c.Nodes, c.Seed, c.Check, c.Duration, c.Command = 2*n, seed, true, time.Hour, "go test ./internal/sim"
	r := prepared(t, c)
	return &halves{run: r, t: t, perSide: n}
}

func (h *halves) cut() {
	h.world.Partition(func(place int) bool { return place < h.perSide })
	h.parted = true
}

func (h *halves) heal() {
	h.world.Partition(nil)
	h.parted, h.healed = false, h.world.Now()
}

// grow has n nodes join in batches, each with a quarter as many nodes as have joined already.
func (h *halves) grow(n int) (members []*member) {
	h.t.Helper()
	others := len(h.people.active)
	for len(members) < n {
		var newcomers []*member
		for range min(n-len(members), max(1, len(members)/4)) {
			m, err := h.born(h.people.free[0])
			if err != nil {
				h.t.Fatal(err)
			}
			newcomers = append(newcomers, m)
		}
		if h.parted {
			h.cut() // extend the partition to the new nodes
		}
		for _, m := range newcomers {
			var names []idspace.ID
			for range min(seeds, len(members)) {
				names = append(names, members[h.world.Rand().IntN(len(members))].host.ID())
			}
			h.join(m, names)
		}
		members = append(members, newcomers...)
		h.until("all join", func() bool { return len(h.people.active) == others+len(members) })
	}
	h.world.Run(convergeDelay)
	return members
}

func (h *halves) join(m *member, seeds []idspace.ID) {
	m.joining = h.newCall()
	m.host.Request(&env.JoinRequest{Call: m.joining, Seeds: seeds})
}

func (h *halves) until(what string, holds func() bool) {
	h.t.Helper()
	if err := h.world.Until(joinTimeout, 50*time.Millisecond, holds); err != nil {
		h.t.Fatalf("%s: %v", what, err)
	}
}

// publish publishes objects from random nodes.
func (h *halves) publish(objects int) {
	h.cfg.Objects = objects
	h.publishAll()
}

// faults returns the current number of wrong roots, false holes and leaf set errors in the overlay.
func (h *halves) faults() (count int) {
	a := newAuditor(h.run)
	a.strict, a.now = true, map[finding]mono.Time{}
	for _, m := range h.people.active {
		a.roots(m)
		a.holes(m)
		a.leaves(m)
	}
	return a.counts[oneRoot] + a.counts[falseHole] + a.counts[ring]
}

// search runs the network for d while random nodes look up random objects.
func (h *halves) search(d time.Duration) {
	for end := h.world.Now().Add(d); h.world.Now() < end; h.world.Run(20 * time.Millisecond) {
		j := &judged{h, h.people.random(), h.objects[h.world.Rand().IntN(len(h.objects))]}
		h.ask(j.from, j, func(call env.Call) env.Local {
			return &env.LocateRequest{Call: call, GUID: j.object.guid, App: app, Limit: 4, Goal: env.GoalFirst, Deadline: h.world.Now().Add(deadline)}
		})
	}
}

// judged is one lookup started by halves.search.
type judged struct {
	*halves
	from   *member
	object *object
}

func (*judged) arrived(*member) {}

func (j *judged) ended(o *env.Outcome) {
	switch o.Status {
	case env.OK:
		j.found++
	case env.Absent:
		side := func(m *member) bool { return m.host.Place() < j.perSide }
		near := func(s server) bool { return side(s.member) == side(j.from) }
		if after := j.world.Now().Sub(j.healed); slices.ContainsFunc(j.object.living(), near) {
			j.wrong = append(j.wrong, after)
		} else if !j.parted {
			j.elsewhere = append(j.elsewhere, after)
		}
	}
}

// converge runs the network until no table has a fault, and returns how long that took.
func (h *halves) converge(most time.Duration) time.Duration {
	h.t.Helper()
	began := h.world.Now()
	for {
		left := h.faults()
		took := h.world.Now().Sub(began)
		switch {
		case left == 0:
			return took
		case took > most:
			h.t.Fatalf("after %v %d faults are left", took, left)
		}
		h.search(time.Second)
	}
}

// demandObjects checks that all objects are found once the overlay has merged. It also fails if an
// object was reported absent despite a server on the requester's side, or later than met after
// healing.
func (h *halves) demandObjects(met time.Duration) {
	h.t.Helper()
	h.search(40 * time.Second) // covers one renewal of the pointers
	h.world.Run(deadline)
	h.found = 0
	h.search(5 * time.Second)
	h.world.Run(deadline)
	if h.found != 250 {
		h.t.Errorf("%d of 250 searches find something", h.found)
	}
	if len(h.wrong) > 0 {
		h.t.Errorf("called absent on the server's own side: %v", h.wrong)
	}
	if n := len(h.elsewhere); n > 0 && h.elsewhere[n-1] > met {
		h.t.Errorf("the last of the other side's objects was called absent %v after healing, want at most %v", h.elsewhere[n-1], met)
	}
}

// The two sides of a partition merge after healing, although each has declared the other dead.
func TestPartitionMerges(t *testing.T) {
	t.Parallel()
	h := newHalves(t, sizetest.Of(8, 24, 100), 1)
	h.grow(2 * h.perSide)
	h.publish(100)
	h.cut()
	h.search(sizetest.Of(90*time.Second, 2*time.Minute, 5*time.Minute))
	h.heal()
	t.Logf("one overlay of %d again after %v", 2*h.perSide, h.converge(30*time.Second))
	h.demandObjects(15 * time.Second)
}

// In a stable overlay, nodes search for unknown nodes only every few minutes. The loss of a
// neighbor must speed this up, so that a healed partition merges quickly.
func TestPartitionOfStableOverlayMergesQuickly(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(1, sizetest.Of(1, 1, 6)), func(t *testing.T, seed uint64) {
		h := newHalves(t, 7, seed)
		h.grow(2 * h.perSide)
		h.publish(10)
		h.world.Run(10 * time.Minute)
		h.cut()
		h.until("each side has given up the other", func() bool { return h.knownAcross() == 0 })
		h.heal()
		t.Logf("one overlay again after %v", h.converge(time.Minute))
	})
}

// knownAcross counts the members of leaf sets that are on the other side.
func (h *halves) knownAcross() (count int) {
	for _, m := range h.people.active {
		for _, other := range h.people.active {
			if (m.host.Place() < h.perSide) != (other.host.Place() < h.perSide) && m.host.Node().Tables().Leaves.Has(other.host.ID()) {
				count++
			}
		}
	}
	return count
}

// Two overlays that formed separately merge when one node of the second gets a node of the first as
// its seed.
func TestMergeSeparateOverlays(t *testing.T) {
	t.Parallel()
	h := newHalves(t, sizetest.Of(18, 30, 200), 1)
	h.cut()
	a, b := h.grow(h.perSide), h.grow(h.perSide)
	h.publish(100)
	h.heal()
	b[17].host.Request(&env.Seeds{IDs: []idspace.ID{a[0].host.ID()}})
	t.Logf("one overlay of %d after %v", 2*h.perSide, h.converge(3*time.Minute))
	h.demandObjects(15 * time.Second)
}

// New nodes whose seeds are only each other form a single overlay, whichever starts first.
func TestBootstrapFromMutualSeeds(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		h := newHalves(t, 3, seed+1)
		var fresh []*member
		var ids []idspace.ID
		for range 3 {
			m, err := h.born(h.people.free[0])
			if err != nil {
				t.Fatal(err)
			}
			fresh, ids = append(fresh, m), append(ids, m.host.ID())
		}
		for i, m := range fresh {
			names := slices.DeleteFunc(slices.Clone(ids), func(id idspace.ID) bool { return id == m.host.ID() })
			if seed%2 == 1 {
				names = []idspace.ID{ids[(i+1)%3]} // each node's only seed is the next one, in a cycle
			}
			h.join(m, names)
			h.world.Run(time.Duration(h.world.Rand().Int64N(int64(4 * time.Second))))
		}
		h.until("all are members", func() bool { return len(h.people.active) == 3 })
		h.until("one overlay", func() bool { return h.faults() == 0 })
		if took := h.world.Now().Sub(fresh[2].host.Born()); took > 30*time.Second {
			t.Errorf("seed %d: %v after the last was started", seed, took)
		}
	}
}

// A node that has just lost all neighbors must not report objects as absent, because it may itself
// be cut off.
func TestIsolatedNodeDoesNotReportAbsent(t *testing.T) {
	t.Parallel()
	h := newHalves(t, 1, 1)
	h.cfg.Nodes = 8
	lone := h.grow(8)[0]
	h.cut()
	ask := func() env.Status {
		s := &status{}
		h.ask(lone, s, func(call env.Call) env.Local {
			return &env.LocateRequest{Call: call, GUID: idspace.ID{1}, App: app, Deadline: h.world.Now().Add(deadline)}
		})
		h.world.Run(deadline)
		return s.is
	}
	h.until("all are taken for dead", func() bool { return lone.host.Node().Tables().Map.Len() == 0 })
	if got := ask(); got != env.Unknown {
		t.Errorf("just cut off: %v", got)
	}
	h.world.Run(time.Minute)
	if got := ask(); got != env.Unknown {
		t.Errorf("after a minute without peers: %v", got)
	}
	h.world.Run(absence.IsolationTime)
	if got := ask(); got != env.Absent {
		t.Errorf("as the last survivor: %v", got)
	}
	h.heal()
	h.until("one overlay", func() bool { return h.faults() == 0 })
}

// status keeps the status with which a request ended.
type status struct{ is env.Status }

func (*status) arrived(*member)        {}
func (s *status) ended(o *env.Outcome) { s.is = o.Status }

// The last survivor of two or three nodes keeps serving: with so few peers, it is plausible that
// all of them have crashed.
func TestLastSurvivorKeepsServing(t *testing.T) {
	t.Parallel()
	for n := 2; n <= 3; n++ {
		h := newHalves(t, 2, 1)
		members := h.grow(n)
		for _, m := range members[1:] {
			h.crash(m)
		}
		h.until("alone", func() bool { return members[0].host.Node().Tables().Leaves.Len() == 0 })
		o := &object{guid: h.guid()}
		s := &status{is: env.Busy}
		h.run.publish(o, members[0], func(out *env.Outcome) { s.is = out.Status })
		h.world.Run(time.Second)
		if s.is != env.OK {
			t.Errorf("of %d: publishing ends with %v", n, s.is)
		}
	}
}

// After a long stall, a node must not act as root immediately: the others have declared it dead,
// and a successor may have taken over its keys.
func TestStalledNodeStopsActingAsRoot(t *testing.T) {
	t.Parallel()
	h := newHalves(t, 20, 1)
	members := h.grow(40)
	h.until("one overlay", func() bool { return h.faults() == 0 })
	sleeper := members[7]
	h.world.Stall(sleeper.host, 40*time.Second)
	h.people.disturb(sleeper)
	h.world.Run(39 * time.Second)
	known := func() (count int) {
		for _, m := range members {
			if m != sleeper && m.host.Node().Tables().Leaves.Has(sleeper.host.ID()) {
				count++
			}
		}
		return count
	}
	if n := known(); n > 0 {
		t.Errorf("%d have it in their leaf sets after 39 s", n)
	}
	h.world.Run(1200 * time.Millisecond)
	if sleeper.host.Node().Status(sleeper.host.Now()).Ready {
		t.Error("node acts as root immediately after its stall")
	}
	woke := h.world.Now()
	h.until("it answers as root", func() bool { return sleeper.host.Node().Status(sleeper.host.Now()).Ready })
	h.until("one overlay", func() bool { return h.faults() == 0 })
	if took := h.world.Now().Sub(woke); took > 15*time.Second {
		t.Errorf("one overlay after %v", took)
	}
	t.Logf("one overlay %v after it woke", h.world.Now().Sub(woke))
}
