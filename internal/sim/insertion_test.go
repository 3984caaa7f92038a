package sim

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// demandFlawless fails unless every lookup completed and was true, every object was found, and no
// oracle found a violation.
func demandFlawless(t *testing.T, r report.Report) {
	t.Helper()
	demandNoViolation(t, r)
	for _, w := range r.Timeline {
		if (w.LookupSuccess < 1 && w.Lookups > 0) || (w.LocateSuccess < 1 && w.Locates > 0) {
			t.Errorf("from %v s: lookups %v, locates %v", w.FromS, w.LookupSuccess, w.LocateSuccess)
		}
	}
	if r.Locates.WrongAbsent > 0 {
		t.Errorf("%d wrong answers of absent", r.Locates.WrongAbsent)
	}
}

// TestJoinOneByOne grows an overlay from one node, by one node per second, under request load.
func TestJoinOneByOne(t *testing.T) {
	t.Parallel()
	c := small(1)
	c.Warm, c.Check, c.Objects, c.Replicas = "never", true, 20, 1
	seconds := sizetest.Of(30, 60, 100)
	c.JoinEvery, c.Duration = time.Second, time.Duration(seconds)*time.Second
	r := played(t, c)
	demandFlawless(t, r)
	if r.Joins.Total < seconds-5 || r.Joins.Failed > 0 {
		t.Errorf("joins %+v", r.Joins)
	}
}

// TestJoinBurst is the hardest case of JSAC Fig. 18: 30 % more nodes join within one second.
func TestJoinBurst(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(30, 60, 200))
	c.Check, c.Duration = true, 70*time.Second
	c.Join = Moments{{0.3, 5 * time.Second}}
	r := played(t, c)
	demandFlawless(t, r)
	if r.Joins.Total != 3*c.Nodes/10 || r.Joins.Failed > 0 || r.Joins.Ms.P50 > 2000 {
		t.Errorf("joins %+v", r.Joins)
	}
}

// A member that should learn of a joining node but cannot reach it must not block the join. The run
// fails if the overlay does not form.
func TestJoinWithNontransitiveNetwork(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Seeds(0, sizetest.Of(1, 2, 12)), func(t *testing.T, seed uint64) {
		c := small(sizetest.Of(30, 60, 80))
		c.Seed, c.Warm, c.Fast, c.Nontransitive = seed, "never", true, 0.023
		c.Objects, c.LocateEvery, c.PublishEvery, c.LookupEvery, c.Duration = 0, 0, 0, 100*time.Millisecond, 10*time.Second
		if l := played(t, c).Lookups; l.CompletedRatio < 1 || l.TrueRatio < 0.999 {
			t.Errorf("seed %d: %+v", seed, l)
		}
	})
}

// TestJoinManyThroughOneSeed grows an overlay from one node to 30 to 60 within one second. Entire
// slots then contain only joining nodes, whose joins must not wait for each other. In these
// regression seeds, lookups once ended at a wrong root: either several joining nodes had passed
// them on, or two nodes that joined within a millisecond had not learned of each other.
func TestJoinManyThroughOneSeed(t *testing.T) {
	t.Parallel()
	type scenario struct {
		joining int
		seed    uint64
	}
	for _, s := range sizetest.Regressions([]scenario{{30, 8}, {59, 6}, {59, 7}, {59, 16}, {59, 18}, {45, 9}}...) {
		c := small(1)
		c.Seed, c.Warm, c.Check, c.Objects, c.Replicas = s.seed, "never", true, 20, 1
		c.Join, c.Duration = Moments{{float64(s.joining), 5 * time.Second}}, 40*time.Second
		r := played(t, c)
		demandFlawless(t, r)
		if r.Joins.Total != s.joining || r.Joins.Failed > 0 || r.Joins.Ms.P99 > 6000 {
			t.Errorf("seed %d: joins %+v", s.seed, r.Joins)
		}
	}
}

// TestLeaveOneByOne makes one node leave per second, until one is left.
func TestLeaveOneByOne(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(20, 40, 60))
	c.Check, c.LeaveEvery, c.Duration = true, time.Second, time.Duration(c.Nodes+10)*time.Second
	r := played(t, c)
	demandFlawless(t, r)
	if live := r.Timeline[len(r.Timeline)-1].Live; live != 1 {
		t.Errorf("%d nodes are left", live)
	}
}

// TestMulticastCost counts the messages of a multicast to all nodes. Each node must receive it
// exactly once, at a cost of about one message and two acknowledgements.
func TestMulticastCost(t *testing.T) {
	t.Parallel()
	c := small(sizetest.Of(100, 400, 1000))
	c.Objects, c.LookupEvery, c.LocateEvery, c.PublishEvery = 0, 0, 0, 0
	r := started(t, c)
	got := make(map[*world.Host]int)
	var outcome *env.Outcome
	r.world.Hooks.Upcall = func(h *world.Host, u *env.Upcall) *env.HandlerReply {
		got[h]++
		return &env.HandlerReply{}
	}
	r.world.Hooks.Outcome = func(_ *world.Host, o *env.Outcome) { outcome = o }
	before := r.kinds.kinds
	r.people.active[17].host.Request(&env.MulticastRequest{Call: 1, App: app, Payload: []byte("news")})
	r.world.Run(10 * time.Second)
	if outcome == nil || outcome.Spread != (env.Spread{Reached: c.Nodes, Handled: c.Nodes}) {
		t.Fatalf("outcome %+v", outcome)
	}
	for h, n := range got { // order does not matter
		if n != 1 {
			t.Errorf("%v has it %d times", h, n)
		}
	}
	sent := r.kinds.kinds[wire.KindMulticast].minus(before[wire.KindMulticast])
	acks := r.kinds.kinds[wire.KindMulticastAck].minus(before[wire.KindMulticastAck])
	t.Logf("%d nodes have it, by %d messages and %d acknowledgements", len(got), sent.messages, acks.messages)
	if nodes := uint64(c.Nodes); len(got) != c.Nodes || 10*sent.messages > 11*nodes || 10*acks.messages > 22*nodes {
		t.Errorf("%d nodes have it, by %d messages and %d acknowledgements", len(got), sent.messages, acks.messages)
	}
}
