package locate_test

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// TestNamesChangeNoResult runs each random series of lookups twice. The model is an overlay of
// nodes that ignore the requester's trust, and send all records.
func TestNamesChangeNoResult(t *testing.T) {
	named, repeated := 0, 0
	for _, seed := range sizetest.Search(t, 1, 10) {
		got, queries := randomLookups(t, seed, func(m *wire.Locate) {
			if m.HasRecords {
				named++
			}
		})
		want, needed := randomLookups(t, seed, func(m *wire.Locate) { m.Trusting = false })
		if got != want {
			t.Fatalf("seed %d: with names:\n%s\nwithout:\n%s", seed, got, want)
		}
		repeated += queries - needed
	}
	if repeated <= 0 || repeated > named/2 {
		t.Errorf("%d queries have asked for names, and %d were repeated", named, repeated)
	}
}

// randomLookups returns the results of lookups of an object whose servers sometimes change, and the
// number of queries.
func randomLookups(t *testing.T, seed uint64, edit func(*wire.Locate)) (results string, queries int) {
	rng := rand.New(rand.NewPCG(seed, 0))
	s := newHolder(t)
	s.reset(true)
	s.place.farthest = []time.Duration{time.Millisecond, time.Hour}[rng.IntN(2)]
	e, servers := detailLogger{s.Env}, []int{1, 3, wire.MaxFound}[rng.IntN(3)]
	var root *harness
	for call := range env.Call(40) {
		if root == nil || rng.IntN(8) == 0 {
			root = newHolder(t, randomHoldings(rng, servers)...)
		}
		goal := []env.Goal{env.GoalNearest, env.GoalFirst, env.GoalHedgedEvery}[rng.IntN(3)]
		s.l.OnLocate(e, &env.LocateRequest{Call: call + 1, GUID: s.Object("x"), App: "app", Goal: goal, Limit: 4, Deadline: s.Env.Now().Add(2 * time.Second)})
		for queries < s.router.Requests() {
			queries++
			reply := root.replyAsRoot(s.router.Begun(queries), edit)
			s.router.Reply(e, queries, &wire.Routed{Body: wire.Pack(reply.Brief())}, s.Env.ID("root"))
		}
		for _, h := range holdings(servers) {
			s.l.OnVerdict(e, &env.Verdict{Peer: s.Env.ID(h.server), For: env.Locate, Alive: true, RTT: time.Millisecond})
		}
		s.Env.Advance(100*time.Millisecond, func(k env.TimerKey) { s.l.OnTimer(e, k) })
		s.l.OnCancel(e, call+1)
	}
	var b strings.Builder
	for line := range strings.Lines(s.Env.Drain()) {
		if !strings.HasPrefix(line, "route ") {
			b.WriteString(line)
		}
	}
	return b.String(), queries
}

// A root that is cut off marks the servers whose withdrawals it may have missed, in any encoding.
func TestNamedServersBeyondPartitionAreDoubted(t *testing.T) {
	root := newHolder(t, holdings(2)...)
	near := root.Env.ID("s0")
	root.links.rtts[near] = time.Millisecond
	root.place.tables.Leaves = leafset.New(root.Env.Self, 8)
	root.l.Absence = absence.New(absence.Config{Space: idspace.Hex, Self: root.Env.Self, Saved: []idspace.ID{root.Env.ID("s1")}})
	for _, named := range []bool{false, true} {
		reply := root.replyAsRoot(firstQuery(t), func(m *wire.Locate) { m.Fresh, m.Trusting, m.HasRecords = true, true, named })
		if !absence.Doubt(reply.Doubt).IsPartition() || len(reply.Replicas) != 2 {
			t.Fatalf("named=%v: %v, want two servers and the doubt of a partition", named, reply)
		}
		if reply.Replicas[0].Doubted == reply.Replicas[1].Doubted || (reply.Replicas[0].Server == nil) != named {
			t.Errorf("named=%v: %v, want one doubted server", named, reply)
		}
	}
}
