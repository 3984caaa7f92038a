package membership

import (
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// partEnv is the Env for the test of one part without a Member. Its methods build a part together
// with the lower parts that it depends on.
type partEnv struct {
	*envtest.Env
	t         *testing.T
	tables    *surrogate.Tables
	links     *links.Table
	router    *routing.Router
	known     *directory
	congested bool
}

func newPartEnv(t *testing.T, phase surrogate.Phase) *partEnv {
	e := &partEnv{Env: envtest.New("me"), t: t, links: links.New(links.Config{}.WithDefaults()), known: &directory{size: 64}}
	e.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: e.Self, Phase: phase,
		Map: neighbormap.New(idspace.Hex, e.Self, 3), Leaves: leafset.New(e.Self, 4),
	}
	e.router = routing.New(routing.Config{}.WithDefaults(), e.tables, e.links)
	e.learn("me")
	return e
}

func (e *partEnv) Congested() bool { return e.congested }

func (e *partEnv) Conn(id idspace.ID) env.Conn {
	if e.links.Linked(id) {
		return env.Conn{State: env.Open}
	}
	return env.Conn{}
}

// learn adds the named node to the directory.
func (e *partEnv) learn(name string) idspace.ID {
	if _, err := e.known.learn(RecordOf(name)); err != nil {
		e.t.Fatal(err)
	}
	return e.ID(name)
}

// admit makes the named node a neighbor.
func (e *partEnv) admit(n *neighborTables, name string) idspace.ID {
	id := e.learn(name)
	e.links.Open(id).Mine = wire.Use_USE_LEAF
	n.offer(id, 30*time.Millisecond)
	n.announceChanges(e, &env.Changed{})
	return id
}

// expect checks that the output since the last check contains the given texts in order. Without
// arguments, it checks that there is no output.
func (e *partEnv) expect(want ...string) {
	e.t.Helper()
	got := e.Drain()
	rest, ok := got, len(want) > 0 || got == ""
	for i := 0; ok && i < len(want); i++ {
		_, rest, ok = strings.Cut(rest, want[i])
	}
	if !ok {
		e.t.Fatalf("want %q, got:\n%s", want, got)
	}
}

// run advances the clock, and calls onTimer for each membership timer of the given kind.
func (e *partEnv) run(d time.Duration, what uint8, onTimer func(env.Env)) {
	e.Advance(d, func(k env.TimerKey) {
		if k.Machine == env.Membership && k.What == what {
			onTimer(e)
		}
	})
}

func (e *partEnv) newUnreachableSet() *unreachableSet {
	return &unreachableSet{tables: e.tables, links: e.links, known: e.known, nodes: map[idspace.ID]unreachableNode{}}
}

func (e *partEnv) newNeighborTables() *neighborTables {
	return &neighborTables{
		tables: e.tables, links: e.links, known: e.known,
		unreachable: e.newUnreachableSet(), routers: &routerSet{tables: e.tables},
	}
}

func (e *partEnv) newPeerSampler() *peerSampler {
	return &peerSampler{tables: e.tables, links: e.links, known: e.known}
}

func (e *partEnv) newProbeQueue(limit int) *probeQueue {
	n := e.newNeighborTables()
	return &probeQueue{
		limit: limit, tables: e.tables, links: e.links, known: e.known, neighbors: n,
		unreachable: n.unreachable, sampler: e.newPeerSampler(), incoming: &incomingLinks{tables: e.tables},
		probing: map[idspace.ID]wire.Use{},
	}
}

func (e *partEnv) newExplorer() *explorer {
	q := e.newProbeQueue(16)
	return &explorer{
		minInterval: time.Minute, tables: e.tables, links: e.links, known: e.known,
		neighbors: q.neighbors, sampler: q.sampler, candidates: q,
	}
}

func TestDirectoryEvictsOldestUnretained(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	e.known.size = 3
	e.known.retain(e.Self)
	amy, bob, cid := e.learn("amy"), e.learn("bob"), e.learn("cid")
	for _, id := range []idspace.ID{e.Self, amy, bob, cid} {
		if evicted := e.known.record(id) == nil; evicted != (id == amy) {
			t.Errorf("%s: evicted = %v", e.Of(id), evicted)
		}
	}
}

func TestUnreachableSetExpires(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	u, amy, bob := e.newUnreachableSet(), e.learn("amy"), e.ID("bob")
	e.links.Open(bob).Mine = wire.Use_USE_LEAF
	u.add(e, amy, bob)
	u.add(e, amy, bob)
	if u.freshRelay(e, amy) != bob || e.List(e.tables.Away) != "amy" {
		t.Errorf("relay %s for %s, want bob for amy", e.Of(u.freshRelay(e, amy)), e.List(e.tables.Away))
	}
	e.Pass(unreachableTTL + 1)
	u.expire(e)
	if u.has(amy) || len(e.tables.Away) > 0 {
		t.Error("amy is still tracked after the TTL")
	}
}

func TestRouterSetAdvertisesOnlySettledChanges(t *testing.T) {
	e := newPartEnv(t, surrogate.Client)
	s, ids := &routerSet{tables: e.tables}, []idspace.ID{e.ID("amy"), e.ID("bob"), e.ID("cid")}
	s.advertise(e, ids[:2])
	e.expect("event")
	s.advertise(e, ids[:2])
	s.advertise(e, ids)
	e.expect()
	s.advertise(e, ids[1:])
	e.expect("event")
}

func TestNeighborTablesReportUses(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	n := e.newNeighborTables()
	amy := e.admit(n, "amy")
	e.expect("use amy leaf", "changed")
	n.remove(&env.Down{Peer: amy, Why: env.Dead})
	if n.check() == nil {
		t.Error("check accepts a removal that was not announced")
	}
	n.announceChanges(e, &env.Changed{})
	e.expect("use amy none", "removed=amy")
	if err := n.check(); err != nil {
		t.Error(err)
	}
}

func TestPeerSamplerDiscardsUnresponsivePeer(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	s, amy := e.newPeerSampler(), e.known.find(e.learn("amy"))
	s.offer(e, amy)
	if got := e.List(s.sampledAt(e, 0)); got != "amy" || !amy.sampled {
		t.Errorf("sampled peers = %q, want amy", got)
	}
	e.Pass(2*maxRecheckInterval + 1)
	if len(s.sampledAt(e, 0)) > 0 || amy.sampled {
		t.Error("amy is still sampled")
	}
}

func TestIncomingLinksReturnNodesThatDidNotDial(t *testing.T) {
	e := newPartEnv(t, surrogate.Joining)
	c := &incomingLinks{tables: e.tables}
	c.await(e.ID("amy"))
	if !c.expectsLinkFrom(e.ID("bob")) || !c.expectsLinkFrom(e.ID("dan")) {
		t.Fatal("the recipients of the multicast are not expected to dial")
	}
	c.noteLinkFrom(e.ID("bob"))
	if got := e.List(c.redirect(idspace.ID{})); got != "dan" || c.expectsLinkFrom(e.ID("dan")) {
		t.Errorf("left to probe: %q; want dan, and an end to the wait", got)
	}
}

func TestProbeQueueLimitsProbes(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	q := e.newProbeQueue(1)
	q.consider(e, e.learn("amy"))
	e.expect("probe amy")
	q.consider(e, e.learn("bob"))
	q.probeQueued(e)
	e.expect()
	q.finishProbe(e, &env.Verdict{Peer: e.ID("amy")})
	q.probeQueued(e)
	e.expect("probe bob")
}

func TestExplorerSpacesProbes(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	x := e.newExplorer()
	e.learn("amy")
	x.exploreKnown(e)
	e.expect("probe amy")
	e.learn("bob")
	x.exploreKnown(e)
	e.expect()
	e.Pass(x.minInterval)
	x.exploreKnown(e)
	e.expect("probe bob")
}

func TestExchangerYieldsOnlyCandidates(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	explorer := e.newExplorer()
	q := explorer.candidates
	x := &exchanger{
		tables: e.tables, links: e.links, known: e.known,
		neighbors: q.neighbors, sampler: q.sampler, candidates: q, explorer: explorer,
	}
	refs := wire.AppendRef(wire.AppendRef(nil, wire.RefTo(e.learn("bob"), 1)), wire.RefTo(e.ID("cid"), 1))
	x.onLeafSet(e, e.ID("amy"), &wire.LeafSet{Refs: refs, WantReply: true})
	e.expect("probe bob", "send amy: record-request", "send amy: leaf-set")
	if !q.neighbors.isEmpty() {
		t.Error("a listed node entered the tables without a probe")
	}
}

func TestRootDoubtsAreIndependent(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	r := &rootDoubts{router: e.router}
	r.add(doubtStalled)
	r.add(doubtIsolated)
	r.remove(doubtStalled)
	if e.router.Sure() {
		t.Error("an isolated node answers as root")
	}
	r.remove(doubtIsolated)
	if !e.router.Sure() {
		t.Error("a node without doubts does not answer as root")
	}
}

func TestStallRecoveryWaitsForRingNeighbors(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	s := &stallRecovery{tables: e.tables, links: e.links, doubts: &rootDoubts{router: e.router}}
	e.tables.Leaves.Insert(e.ID("amy"))
	s.begin(e)
	e.run(2*minStallRecovery, timerStalled, s.check)
	if e.router.Sure() {
		t.Error("recovered before amy responded")
	}
	e.links.Open(e.ID("amy")).Heard = e.Now()
	e.run(stallCheckInterval, timerStalled, s.check)
	if !e.router.Sure() {
		t.Error("not recovered after amy responded")
	}
}

func TestPartitionHealerProbesLostNeighborsInMerge(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	q := e.newProbeQueue(16)
	p := &partitionHealer{
		tables: e.tables, known: e.known, neighbors: q.neighbors, candidates: q, merge: new(mergeWindow),
		scheduleExchanges: func(env.Env) { e.Line("schedule exchanges") },
	}
	e.admit(q.neighbors, "amy")
	p.onDown(e, &env.Down{Peer: e.learn("bob"), Why: env.Dead})
	notice := &wire.Strangers{LeftMs: uint32(mergeWindowLength.Milliseconds())}
	p.onStrangers(e, e.ID("cid"), notice)
	e.expect("probe bob", "schedule exchanges", "send amy: strangers")
	p.onStrangers(e, e.ID("amy"), notice)
	e.expect()
}

func TestInserterAcknowledgesAfterHandOver(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	q, amy := e.newProbeQueue(16), e.ID("amy")
	in := &inserter{
		tables: e.tables, known: e.known, neighbors: q.neighbors, unreachable: q.unreachable,
		candidates: q, insertions: map[idspace.ID]*insertion{},
	}
	in.onInserting(e, &env.Inserting{Spread: 7, Insertion: &wire.Insertion{Record: RecordOf("amy")}})
	e.expect("probe amy")
	in.continueInsertion(e, &env.Verdict{Peer: e.admit(q.neighbors, "amy"), Alive: true})
	e.expect("hand-over to amy")
	in.onHandedOver(e, amy)
	e.expect("inserting-done #7 failed=false")
	in.insertionTimeout(e, amy)
	e.expect()
}

func TestDepartureSendsLeaveOnce(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	d := &departure{tables: e.tables, links: e.links, known: e.known, neighbors: e.newNeighborTables()}
	e.admit(d.neighbors, "amy")
	d.begin(e, &env.LeaveRequest{Call: 1}, surrogate.Leaving)
	e.run(leaveTimeout, timerLeave, d.onTimer)
	e.expect("Withdraw", "send amy: leave")
	d.onWithdrawn(e)
	d.sendLeave(e)
	e.expect()
	e.run(leaveAckTimeout, timerLeave, d.onTimer)
	e.expect("removed=amy", "outcome 1 ok")
}

func TestPositionCheckDefersAndRepeats(t *testing.T) {
	e := newPartEnv(t, surrogate.Active)
	c := &positionCheck{tables: e.tables, links: e.links}
	e.congested = true
	c.begin(e, []idspace.ID{e.ID("amy")})
	e.run(EagerFor-time.Second, timerPositionCheck, c.onTimer)
	e.expect()
	e.run(time.Second, timerPositionCheck, c.onTimer)
	e.expect("settle by amy")
	c.noteRingNeighbor()
	e.run(time.Hour, timerPositionCheck, c.onTimer)
	if got := e.Drain(); got != "post settle by amy\n" {
		t.Errorf("got %q, want one more lookup", got)
	}
}

func TestCongestedBystanderDoesNotDelayAJoin(t *testing.T) {
	for _, others := range []int{0, 40} {
		e := newPartEnv(t, surrogate.Active)
		q := e.newProbeQueue(16)
		in := &inserter{
			tables: e.tables, known: e.known, neighbors: q.neighbors, unreachable: q.unreachable,
			candidates: q, insertions: map[idspace.ID]*insertion{},
		}
		for i := range others { // One of them is closer to the joiner than this node.
			e.tables.Map.Insert(neighbormap.Neighbor{ID: idspace.ID{byte(i * 6), 1}})
		}
		e.congested = true
		in.onInserting(e, &env.Inserting{Spread: 7, Insertion: &wire.Insertion{Record: RecordOf("amy")}})
		got := e.Drain()
		if !strings.Contains(got, "post probe") || strings.Contains(got, "inserting-done #7 failed=false") != (others > 0) {
			t.Errorf("with %d other nodes: %s", others, got)
		}
	}
}
