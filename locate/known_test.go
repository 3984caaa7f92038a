package locate_test

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/locate"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/routing"
)

// holding describes a stored pointer to the object x.
type holding struct {
	server             string
	counter, version   uint64 // of the pointer, and of the node record
	withdrawn, suspect bool
	latency, age       time.Duration
}

func newHolder(t *testing.T, all ...holding) *harness {
	s := newHarness(t)
	s.reset(false)
	for _, h := range all {
		guid, id, now := s.Object("x"), s.Env.ID(h.server), s.Env.Now()
		rec := &wire.BatchRecord{Guid: guid[:], App: "app", Server: id[:], Generation: 1, Counter: h.counter, TtlS: 75, Withdrawn: h.withdrawn}
		node := &wire.NodeRecord{Network: envtest.Network, Peer: []byte(h.server), Generation: 1, Version: h.version}
		signed := envtest.Pointer(h.server, rec)
		server := s.store.UpdateServer(id, envtest.Seal(wire.NodeKind, h.server, node), node)
		s.store.Put(pointers.Deposit{
			Signed: signed, Record: rec, Slice: pointers.NewBatchSlice(signed, rec, nil), Server: server, From: id, Roots: roots,
			Latency: h.latency, TTLLeft: time.Minute, Deadline: now.Add(time.Minute - h.age),
		}, now)
		if h.suspect {
			s.store.RankLast(server, s.Env.ID("gossip"), now)
		}
	}
	return s
}

// replyRecorder is a Router that keeps the body of the last reply.
type replyRecorder struct {
	locate.Router
	body []byte
}

func (r *replyRecorder) Answer(_ env.Env, _ *wire.Routed, body []byte, _ wire.Refusal) { r.body = body }

// replyAsRoot returns the reply of s to a query, after edit has changed that query.
func (s *harness) replyAsRoot(query *wire.Routed, edit func(*wire.Locate)) *wire.LocateReply {
	m, err := wire.Unpack(query.Body, new(wire.Locate))
	if err != nil {
		s.T.Fatal(err)
	}
	edit(m)
	query = query.Copy()
	query.Body = wire.Pack(m)
	router := new(replyRecorder)
	deps := s.l.Deps
	deps.Router = router
	locate.New(s.cfg, deps).OnHop(s.Env, query, routing.At{Root: true, From: s.Env.ID("asker")})
	reply, err := wire.Unpack(router.body, new(wire.LocateReply))
	if err != nil {
		s.T.Fatal(err)
	}
	return reply
}

// firstQuery returns the first query of a node that holds the given pointers.
func firstQuery(t *testing.T, held ...holding) *wire.Routed {
	s := newHolder(t, held...)
	s.l.OnLocate(s.Env, &env.LocateRequest{Call: 1, GUID: s.Object("x"), App: "app"})
	return s.router.Begun(1)
}

func holdings(n int) (all []holding) {
	for i := range n {
		all = append(all, holding{server: fmt.Sprint("s", i), counter: 1, version: 1})
	}
	return all
}

func TestKnownReplicasAreConfirmed(t *testing.T) {
	for name, c := range map[string]struct {
		requester, root []holding
		confirmed, sent int
	}{
		"none known":        {nil, holdings(3), 0, 3},
		"one known":         {holdings(1), holdings(3), 1, 2},
		"below the limit":   {holdings(15), holdings(16), 15, 1},
		"at the limit":      {holdings(16), holdings(16), 16, 0},
		"above the limit":   {holdings(17), holdings(17), 16, 0},
		"newer pointer":     {holdings(1), []holding{{server: "s0", counter: 2, version: 1}}, 0, 1},
		"newer node record": {holdings(1), []holding{{server: "s0", counter: 1, version: 2}}, 0, 1},
		"tombstone":         {holdings(1), []holding{{server: "s0", counter: 1, version: 1, withdrawn: true}}, 0, 1},
		"no tombstone":      {holdings(1), nil, 0, 0},
	} {
		reply := newHolder(t, c.root...).replyAsRoot(firstQuery(t, c.requester...), func(m *wire.Locate) { m.Fresh = true })
		if len(reply.Confirmed) != c.confirmed || len(reply.Replicas) != c.sent {
			t.Errorf("%s: %d confirmed and %d sent, want %d and %d", name, len(reply.Confirmed), len(reply.Replicas), c.confirmed, c.sent)
		}
	}
}

// TestKnownFingerprint builds a fingerprint as the specification describes it.
func TestKnownFingerprint(t *testing.T) {
	query := firstQuery(t, holding{server: "s0", counter: 7, version: 9})
	m, err := wire.Unpack(query.Body, new(wire.Locate))
	if err != nil {
		t.Fatal(err)
	}
	id := sha256.Sum256([]byte("s0"))
	input, err := binary.Append(id[:20], binary.BigEndian, []uint64{query.Call, 1, 7, 1, 9})
	if err != nil {
		t.Fatal(err)
	}
	if want := sha256.Sum256(input); !slices.Equal(m.Known, want[:8]) {
		t.Errorf("fingerprint %x, want %x", m.Known, want[:8])
	}
}

// TestKnownChangesNoResult runs each random lookup twice. The model is an overlay of nodes that
// ignore the known replicas.
func TestKnownChangesNoResult(t *testing.T) {
	for _, seed := range sizetest.Search(t, 1, 300) {
		got := randomLookup(t, seed, func(*wire.Locate) {})
		want := randomLookup(t, seed, func(m *wire.Locate) { m.Known = nil })
		if got != want {
			t.Fatalf("seed %d: with confirmations:\n%s\nwithout:\n%s", seed, got, want)
		}
	}
}

// detailLogger is an Env that also logs the lifetimes and node records of the servers found.
type detailLogger struct{ *envtest.Env }

func (l detailLogger) Deliver(d env.Delivery) {
	l.Env.Deliver(d)
	if o, ok := d.(*env.Outcome); ok {
		l.Line("incomplete %v", o.Incomplete)
		for _, r := range o.Replicas {
			l.Line("%v %x", r.Left, r.Record.Payload)
		}
	}
}

// randomLookup returns all actions of a lookup among nodes that disagree about the servers.
func randomLookup(t *testing.T, seed uint64, edit func(*wire.Locate)) string {
	rng := rand.New(rand.NewPCG(seed, 0))
	oneIn := func(n int) bool { return rng.IntN(n) == 0 }
	servers := []int{1, 3, 20, 30}[rng.IntN(4)]
	s := newHolder(t, randomHoldings(rng, servers)...)
	s.reset(oneIn(2))
	s.router.Nearby = s.IDs("near")
	if oneIn(2) {
		s.place.farthest = time.Millisecond
	}
	e := detailLogger{s.Env}
	pass := func(d time.Duration) { s.Env.Advance(d, func(k env.TimerKey) { s.l.OnTimer(e, k) }) }
	request := &env.LocateRequest{Call: 1, GUID: s.Object("x"), App: "app", Limit: rng.IntN(5), Fresh: oneIn(8)}
	request.Goal = env.Goal(rng.IntN(int(env.GoalHedgedEvery) + 1))
	if oneIn(4) {
		request.Without = s.IDs("s0")
	}
	s.l.OnLocate(e, request)
	for n := 1; n <= s.router.Requests(); n++ {
		reply := newHolder(t, randomHoldings(rng, servers)...).replyAsRoot(s.router.Begun(n), edit)
		s.router.Reply(e, n, &wire.Routed{Body: wire.Pack(reply)}, s.Env.ID("root"))
		pass(time.Duration(rng.IntN(50)) * time.Millisecond)
		s.l.OnVerdict(e, &env.Verdict{Peer: s.Env.ID(fmt.Sprint("s", rng.IntN(servers))), For: env.Locate, Alive: oneIn(2)})
	}
	pass(time.Minute)
	return s.Env.Drain()
}

func randomHoldings(rng *rand.Rand, servers int) (some []holding) {
	for _, h := range holdings(servers) {
		h.latency = time.Duration(rng.IntN(50)) * time.Millisecond
		h.age = time.Duration(rng.IntN(30)) * time.Second
		switch rng.IntN(10) {
		case 0:
			continue // never stored, or withdrawn without a tombstone
		case 1:
			h.counter, h.withdrawn = 2, true
		case 2:
			h.counter = 3
		case 3:
			h.version = 2
		case 4:
			h.suspect = true
		}
		some = append(some, h)
	}
	return some
}
