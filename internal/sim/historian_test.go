package sim

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/sim/history"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// contested returns a scenario with few objects, whose servers change constantly while all nodes
// look them up.
func contested(seed uint64) Config {
	c := small(sizetest.Of(40, 70, 100) + int(seed%5)*25)
	c.Seed, c.Check, c.Fast, c.Duration = seed, true, true, 110*time.Second
	c.Objects, c.Replicas, c.LookupEvery, c.PublishEvery = 12, 3, 0, 0
	c.LocateEvery, c.ShuffleEvery = 40*time.Millisecond, 500*time.Millisecond
	return c
}

// disturbed adds one or two random faults to contested. Every sixth seed has none.
func disturbed(seed uint64) Config {
	c, rng := contested(seed), rand.New(rand.NewPCG(seed, 1))
	at := func() time.Duration { return time.Duration(5+rng.IntN(20)) * time.Second }
	harms := []func(){
		func() { c.Transport, c.Loss = "datagram", 0.01+0.04*rng.Float64() },
		func() { c.Kill = Moments{{0.1 + 0.4*rng.Float64(), at()}} },
		func() { c.SessionMedian = time.Duration(60+rng.IntN(240)) * time.Second },
		func() { c.Join = Moments{{0.3, at()}} },
		func() { c.Leave = Moments{{0.2, at()}} },
		func() {
			from := at()
			c.Partition = Spans{{0.1 + 0.4*rng.Float64(), from, from + time.Duration(5+rng.IntN(20))*time.Second}}
		},
	}
	if seed%6 > 0 {
		for _, i := range rng.Perm(len(harms))[:1+rng.IntN(2)] {
			harms[i]()
		}
	}
	return c
}

// checkedHistory runs a scenario and returns the size of its history and the invalid results in it.
func checkedHistory(t testing.TB, c Config, arrange func(*run)) (history.Counts, []history.Finding) {
	t.Helper()
	r := prepared(t, c)
	r.history.strict = true
	if err := r.begin(); err != nil {
		t.Fatal(err)
	}
	r.publishAll()
	if arrange != nil {
		arrange(r)
	}
	r.warmUp()
	r.measure()
	return r.history.log.Counts(), r.history.log.Check()
}

// demandHistory reports each invalid lookup result as a test error.
func demandHistory(t *testing.T, c Config, wrong []history.Finding) {
	t.Helper()
	for _, f := range wrong {
		t.Errorf("seed %d, %d nodes, loss %.2f, kill %s, join %s, leave %s, partition %s, sessions %v: %s",
			c.Seed, c.Nodes, c.Loss, c.Kill.String(), c.Join.String(), c.Leave.String(), c.Partition.String(), c.SessionMedian, f.Text)
	}
}

// TestHistoriesHold runs scenarios with loss, crashes, churn, leaves, joins and partitions. No
// lookup may report a reachable object as absent, or return a server that withdrew the object or
// crashed too long ago.
func TestHistoriesHold(t *testing.T) {
	t.Parallel()
	var sum history.Counts
	seeds := sizetest.Seeds(0, sizetest.Of(1, 2, 9))
	for _, seed := range seeds {
		c := disturbed(seed)
		counts, wrong := checkedHistory(t, c, nil)
		demandHistory(t, c, wrong)
		sum.Objects += counts.Objects
		sum.Happened += counts.Happened
		sum.Found += counts.Found
		sum.Absent += counts.Absent
	}
	t.Logf("%+v", sum)
	if n := len(seeds); 9*sum.Happened < 2000*n || 9*sum.Found < 10000*n || 9*sum.Absent < 75*n { // the minimums are given per nine seeds
		t.Errorf("history too small to be meaningful: %+v", sum)
	}
}

// Without packet loss, a lookup that starts after a withdrawal never returns the withdrawn server.
// Servers change constantly, and lookups are always in flight.
func TestWithdrawnServerIsNeverReturned(t *testing.T) {
	t.Parallel()
	c := contested(1)
	c.LocateEvery, c.ShuffleEvery, c.Duration = 2*time.Millisecond, 100*time.Millisecond, sizetest.Of[time.Duration](8, 20, 20)*time.Second
	counts, wrong := checkedHistory(t, c, nil)
	demandHistory(t, c, wrong)
	t.Logf("%+v", counts)
	if counts.Happened < 20*int(c.Duration/time.Second) || counts.Found < 500*int(c.Duration/time.Second) {
		t.Errorf("history too small to be meaningful: %+v", counts)
	}
}

// TestHistoriesHoldWhenHalfAreKilled leaves some objects with only one server.
func TestHistoriesHoldWhenHalfAreKilled(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(0, sizetest.Of(1, 1, 3)), func(t *testing.T, seed uint64) {
		c := contested(seed)
		c.Kill, c.LocateEvery, c.Duration = Moments{{0.5, 10 * time.Second}}, 12*time.Millisecond, 35*time.Second
		counts, wrong := checkedHistory(t, c, nil)
		demandHistory(t, c, wrong)
		t.Logf("%+v", counts)
	})
}

// killHolders crashes the roots of every object three times over, which also removes the two
// successors that hold copies.
func killHolders(r *run) {
	for range 3 {
		killRoots(r)
	}
}

// killRoots crashes the roots of all salted keys of every object, except those that serve an
// object.
func killRoots(r *run) {
	for _, o := range r.objects {
		for salt := range salts {
			root := of(r.world.Host(r.people.root(idspace.Hex.Salted(o.guid, salt, salts))))
			serves := slices.ContainsFunc(r.objects, func(o *object) bool {
				return slices.ContainsFunc(o.servers, func(s server) bool { return s.member == root })
			})
			if !serves {
				r.crash(root)
			}
		}
	}
}

// promoted returns a scenario for tests in which many nodes become roots before they have the
// pointers.
func promoted(seed uint64) Config {
	c := contested(seed)
	c.Nodes, c.Objects, c.Replicas, c.ShuffleEvery = sizetest.Of(100, 200, 200), 8, 1, 0
	c.LocateEvery, c.Duration = sizetest.Of[time.Duration](12, 6, 6)*time.Millisecond, 20*time.Second
	return c
}

// TestPromotedRootDoesNotReportAbsent crashes all roots of each object simultaneously, with and
// without their successors, while lookups continue.
func TestPromotedRootDoesNotReportAbsent(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(0, sizetest.Of(1, 1, 3)), func(t *testing.T, seed uint64) {
		for _, kill := range []func(*run){killRoots, killHolders} {
			c := promoted(seed)
			counts, wrong := checkedHistory(t, c, func(r *run) { r.world.After(2*time.Second, func() { kill(r) }) })
			demandHistory(t, c, wrong)
			t.Logf("%+v", counts)
		}
	})
}
