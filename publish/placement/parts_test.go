package placement

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/window"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// These tests build each part without a Placer, from only the dependencies that the test reaches.

// fixture holds the lower layers of a member that has one neighbor.
type fixture struct {
	*envtest.Env
	t      *testing.T
	peer   idspace.ID
	store  *pointers.Store
	tables *surrogate.Tables
	links  *links.Table
	timers *timers
	sent   []wire.Message
}

func newFixture(t *testing.T) *fixture {
	f := &fixture{Env: envtest.New("me"), t: t, links: links.New(links.Config{}.WithDefaults())}
	f.peer, f.store = f.ID("peer"), pointers.New(f.Self, pointers.Limits{})
	f.timers = &timers{store: f.store}
	f.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: f.Self, Phase: surrogate.Active,
		Map: neighbormap.New(idspace.Hex, f.Self, 8), Leaves: leafset.New(f.Self, 4),
	}
	f.addNeighbor(f.peer)
	return f
}

func (f *fixture) Send(_ idspace.ID, m wire.Message) { f.sent = append(f.sent, m) }

func (f *fixture) addNeighbor(id idspace.ID) {
	f.links.Open(id).Mine = wire.Use_USE_LEAF
	f.tables.Map.Insert(neighbormap.Neighbor{ID: id, RTT: time.Millisecond})
	f.tables.Leaves.Insert(id)
}

func (f *fixture) want(what string, got, want any) {
	f.t.Helper()
	if got != want {
		f.t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// deposit returns a batch with one root, as its server would send it.
func (f *fixture) deposit(guids ...idspace.ID) pointers.Deposit {
	id, signed := f.ID("server"), envtest.Node("server", 1)
	node, err := signed.Node()
	f.want("error", err, nil)
	part, err := batch.Build(idspace.Hex, guids, 1)
	f.want("error", err, nil)
	rec := &wire.BatchRecord{App: "app", Server: id[:], Generation: 1, Counter: 1, TtlS: 3600}
	part.Commit(rec)
	header, list := envtest.Pointer("server", rec), part.Compact()[0]
	if len(guids) == 1 {
		list = nil
	}
	return pointers.Deposit{
		Server: f.store.UpdateServer(id, signed, node), From: id, Roots: 1, TTLLeft: time.Hour, Deadline: forever,
		Signed: header, Record: rec, Slice: pointers.NewBatchSlice(header, rec, list),
	}
}

func (f *fixture) storePointer(guid idspace.ID) path {
	return path{f.store.Put(f.deposit(guid), f.Now()).Pointer, 0, 1}
}

// objectRootedAt returns an object whose key is closer to node than to the few other nodes.
func objectRootedAt(node idspace.ID) (guid idspace.ID) {
	for idspace.Hex.CommonPrefix(idspace.Hex.Salted(guid, 0, 1), node) < 3 {
		guid = idspace.Hash(guid[:])
	}
	return guid
}

// storeRun stores the server's offer of a run of two objects.
func (f *fixture) storeRun() (*runStates, *runState) { return f.storeRunOf(f.ID("x"), f.ID("y")) }

func (f *fixture) storeRunOf(guids ...idspace.ID) (*runStates, *runState) {
	u := pointers.SourceUpdate{Deposit: f.deposit(guids...), ID: 1, Version: 1, Keys: keyrange.All, Count: len(guids)}
	u.Copy = wire.Copy_COPY_RUN_SPARE
	src := f.store.RunTable.PutSource(u, f.Now())
	rs := &runStates{space: idspace.Hex, runTable: &f.store.RunTable, byRun: make(map[*pointers.Run]*runState)}
	st := rs.ensure(src.Run)
	st.inboundOf(src)
	st.salts[0].header = src.Header
	return rs, st
}

func (f *fixture) holders() *holders {
	return &holders{perHolder: 256, store: f.store, links: f.links, timers: f.timers, leases: new(leases), window: window.New(initialWindow, maxWindow)}
}

func (f *fixture) outbox() *outbox {
	return &outbox{
		store: f.store, links: f.links, timers: f.timers, leases: new(leases), holders: f.holders(), acks: new(acks),
		pending: make(map[*pointers.Pointer]*pendingSend),
	}
}

func (f *fixture) planner() *planner {
	return &planner{self: f.Self, space: idspace.Hex, tables: f.tables}
}

func TestTimersKeepEarliestTime(t *testing.T) {
	f := newFixture(t)
	for _, s := range []time.Duration{2, 1, 3} {
		f.timers.arm(f, timerAcks, f.Now().Add(s*time.Second))
	}
	fired := 0
	f.Advance(time.Second, func(env.TimerKey) { fired++ })
	f.want("timers fired", fired, 1)
}

func TestLeasesRevealOneTokenPerPeriod(t *testing.T) {
	f := newFixture(t)
	ls := &leases{tables: f.tables, links: f.links, chain: envtest.Lease("me")}
	f.want("first index", ls.pulse(f.Now()).Index, uint32(0))
	f.Pass(2*lease.Period - 1)
	f.want("token", lease.Token(ls.pulse(f.Now()).Token), ls.chain.Token(1))
	ls.restart(envtest.Lease("next"))
	f.want("token of a new lease", lease.Token(ls.pulse(f.Now()).Token), envtest.Lease("next").Token(0))
}

func TestDirectReplicasExpireWithoutAudit(t *testing.T) {
	f := newFixture(t)
	dr := &directReplicas{sets: idspace.NewRegions[directReplicaSet](idspace.Hex), dialUntil: make(map[idspace.ID]mono.Time)}
	nodes := []idspace.ID{f.peer}
	f.want("added", dr.update(f, f.ID("x"), 2, env.Surrounding{Lack: nodes}), true)
	f.Pass(time.Minute)
	f.want("changed by a renewal", dr.update(f, f.ID("x"), 2, env.Surrounding{Have: nodes}), false)
	f.want("expired early", dr.expire(f.Now().Add(directReplicaTTL-1)), false)
	f.want("expired", dr.expire(f.Now().Add(directReplicaTTL)), true)
	f.want("dialed", dr.isDialed(f.peer), false)
}

func TestPlannerChoosesNextHopOrSuccessors(t *testing.T) {
	f := newFixture(t)
	pn, server := f.planner(), f.ID("server")
	f.want("on the path", pn.planFor(nil, server, f.peer, 0).onward[0], pointers.Destination{Peer: f.peer, Copy: wire.Copy_COPY_PATH})
	f.want("at the root", pn.planFor(nil, server, f.Self, 0).onward[0], pointers.Destination{Peer: f.peer, Copy: wire.Copy_COPY_HEIR})
	f.want("copies for the server", len(pn.planFor(nil, f.peer, f.peer, 0).onward), 0)
}

func TestHoldersFreeWindowAfterTimeout(t *testing.T) {
	f := newFixture(t)
	f.addNeighbor(f.ID("other"))
	hs := f.holders()
	hs.awaitConfirmation(f, hs.ensure(f.peer), nil, initialWindow)
	f.want("capacity for others", hs.capacity(hs.ensure(f.ID("other"))), 0)
	f.Pass(confirmTimeout)
	hs.onTimer(f)
	f.want("capacity is free", hs.capacity(hs.ensure(f.ID("other"))) > 0, true)
	f.want("requests", len(f.sent), 2)
}

func TestOutboxCoalescesCopies(t *testing.T) {
	f := newFixture(t)
	ob := f.outbox()
	for _, object := range []string{"x", "y", "x"} {
		l, _ := f.store.AddOutgoing(f.storePointer(f.ID(object)).p, f.peer, wire.Copy_COPY_HEIR, 0, 1)
		ob.enqueueLater(f, l)
		ob.flush(f, urgency{})
	}
	f.Pass(coalesceDelay)
	ob.flush(f, urgency{})
	f.want("messages", len(f.sent), 1)
	f.want("pointers", len(f.sent[0].(*wire.Deposit).Laid), 2)
	f.want("pending sends", len(ob.pending), 0)
}

func TestAcksReportPointersThatWereNotForwarded(t *testing.T) {
	f := newFixture(t)
	ak := &acks{self: f.Self, space: idspace.Hex, tables: f.tables, outbox: new(outbox), owed: make(map[ackKey]*owedAck)}
	ack, stuck := ak.begin(f.peer, 1, forever), f.storePointer(objectRootedAt(f.peer))
	f.want("duplicate is ignored", ak.begin(f.peer, 1, forever) == nil, true)
	ak.await(f, ackItem{ack, f.storePointer(objectRootedAt(f.Self))})
	ak.await(f, ackItem{ack, stuck})
	ak.release(f, ack)
	f.want("messages", len(f.sent), 1)
	f.want("missing", string(f.sent[0].(*wire.Placed).Missing), string(wire.AppendPrint(nil, stuck.p.FingerprintForSalt(0, 1))))
}

func TestMoverFollowsTablesUnlessFrozen(t *testing.T) {
	f := newFixture(t)
	ob, root := f.outbox(), f.ID("root")
	mv := &mover{self: f.Self, store: f.store, tables: f.tables, timers: f.timers, planner: f.planner(), holders: ob.holders, outbox: ob, acks: new(acks)}
	on := f.storePointer(objectRootedAt(root))
	mv.place(f, on)
	mv.freeze()
	f.addNeighbor(root)
	mv.sweepIfChanged(f)
	mv.sweepChunk(f)
	f.want("moved while frozen", on.p.Server.SentTo(root), false)
	mv.resume(f)
	mv.sweepChunk(f)
	f.want("moved", on.p.Server.SentTo(root), true)
	f.want("scheduled removal", ob.removals[0].Branch().Peer, f.peer)
}

func TestServersReviveOnlyWithValidToken(t *testing.T) {
	f := newFixture(t)
	sv, revived := f.storePointer(f.ID("x")).p.Server, 0
	ss := &servers{self: f.Self, store: f.store, onRevived: func(env.Env) { revived++ }}
	ss.markDead(f, sv.ID)
	f.Pass(lease.Period)
	ss.acceptToken(f, sv, envtest.Pulse("other", 1), lease.Length)
	f.want("alive after another node's token", sv.Alive(), false)
	ss.acceptToken(f, sv, envtest.Pulse("server", 1), lease.Length)
	f.want("revivals", revived, 1)
}

func TestFullBranchesExpire(t *testing.T) {
	f := newFixture(t)
	fb, b := &fullBranches{until: make(map[fullBranch]mono.Time)}, fullBranch{from: f.peer}
	fb.add(f, b)
	f.want("full", fb.has(f, b), true)
	f.Pass(fullBranchTTL)
	f.want("still full", fb.has(f, b), false)
}

func TestIndexCacheKeepsListedIndex(t *testing.T) {
	f := newFixture(t)
	ic, b := new(indexCache), f.storePointer(f.ID("x")).p.Server.Branches()[0]
	listed := len(ic.current(b).sorted)
	f.storePointer(f.ID("y"))
	f.want("listed entries", len(ic.listed(b).sorted), listed)
	f.want("current index has grown", len(ic.current(b).sorted) > listed, true)
}

func TestDepositsAreStoredInChunks(t *testing.T) {
	f := newFixture(t)
	ds := &deposits{self: f.Self, store: f.store, timers: f.timers, planner: f.planner(), outbox: f.outbox()}
	var guids []idspace.ID
	for i := range chunkSize + 1 {
		guids = append(guids, f.ID(fmt.Sprint("object", i)))
	}
	d := f.deposit(guids...)
	d.Copy = wire.Copy_COPY_HEIR
	a := &incomingDeposit{Deposit: d, slices: []pointers.Deposit{d}, newer: new(bundle)}
	f.want("more", ds.storeChunk(f, a), true)
	f.want("pointers", f.store.Len(), chunkSize)
	f.want("more", ds.storeChunk(f, a), false)
	f.want("pointers", f.store.Len(), len(guids))
}

func TestRunStatesDoNotWakeDeletedRun(t *testing.T) {
	f := newFixture(t)
	rs, st := f.storeRun()
	f.store.RunTable.Sleep(st.Run, forever)
	rs.wake(st)
	f.want("due", rs.anyDue(f), true)
	f.store.RunTable.DropSource(st.Sources[0], f.Now())
	rs.delete(st)
	rs.wake(st)
	f.want("due after deletion", rs.anyDue(f), false)
}

func TestReceiptsShareMessages(t *testing.T) {
	f, rc := newFixture(t), new(receipts)
	for range wire.MaxOffered + 1 {
		rc.addState(f.peer, new(wire.RangeState))
	}
	rc.send(f)
	f.want("messages", len(f.sent), 2)
}

func TestOffersRepeatUntilPlaced(t *testing.T) {
	f := newFixture(t)
	rs, st := f.storeRun()
	o := &offer{run: st, to: pointers.Destination{Peer: f.peer, Copy: wire.Copy_COPY_RUN_PATH}, current: keyrange.All}
	of := &offers{branches: &f.store.Branches, links: f.links, leases: new(leases), holders: f.holders(), states: rs, byID: map[uint64]*offer{o.ID: o}}
	of.revise(st, o)
	repeatedAfter := func(version uint32) bool {
		of.flush(f)
		of.onReceipt(f, f.peer, &wire.Receipt{States: []*wire.RangeState{{Id: o.ID, Version: version}}})
		f.Pass(time.Minute)
		of.poll(f, st, o)
		return o.queued
	}
	f.want("repeated after an outdated receipt", repeatedAfter(o.Version-1), true)
	f.want("repeated after a current receipt", repeatedAfter(o.Version), false)
}

func TestPullsRequestLackingRangeOnce(t *testing.T) {
	f := newFixture(t)
	rs, st := f.storeRun()
	ps := &pulls{space: idspace.Hex, runTable: &f.store.RunTable, links: f.links, states: rs, receipts: new(receipts)}
	ps.pullLacking(f, st)
	ps.pullLacking(f, st)
	f.want("pulls", len(ps.receipts.to(st.Server.ID).Pulls), 1)
	data := f.deposit(f.ID("x"), f.ID("y")).Slice.Prove([]int32{0, 1})
	verify := ps.onSlice(f, st.Server.ID, &wire.Slice{Id: 1, Size: uint32(len(data)), Data: data})
	f.want("more", verify(f), false)
	f.want("objects", st.NumHeld(), 2)
}

func TestPullsVerifyWholeRunInChunks(t *testing.T) {
	guids := make([]idspace.ID, 2*hashedPerChunk)
	for i := range guids {
		guids[i] = idspace.Hash([]byte{byte(i), byte(i >> 8)})
	}
	for name, c := range map[string]struct {
		forged, ended          bool
		chunks, held, failures int
	}{
		"valid":  {chunks: 5, held: len(guids)},
		"forged": {forged: true, chunks: 5, failures: 1},
		"ended":  {ended: true, chunks: 2},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			rs, st := f.storeRunOf(guids...)
			ps := &pulls{space: idspace.Hex, runTable: &f.store.RunTable, links: f.links, states: rs, receipts: new(receipts)}
			in := st.inbound[0]
			in.Whole = true
			st.salts[0].needed = keyrange.All
			ps.pullLacking(f, st)
			m := &wire.Slice{Id: 1, Whole: true, Size: uint32(len(guids) * idspace.Size), Data: wire.PackIDs(guids)}
			if c.forged {
				m.Data[0]++
			}
			verify, chunks := ps.onSlice(f, st.Server.ID, m), 1
			for ; verify(f); chunks++ {
				f.want("unverified objects", st.NumHeld(), 0)
				f.want("duplicate is ignored", ps.onSlice(f, st.Server.ID, m) == nil, true)
				f.Pass(time.Minute)
				ps.pullLacking(f, st)
				if c.ended {
					f.Pass(2 * time.Hour)
					(&runs{runTable: ps.runTable}).expireSources(f, st)
				}
			}
			f.want("chunks", chunks, c.chunks)
			f.want("objects", st.NumHeld(), c.held)
			f.want("failures", int(in.failures), c.failures)
			f.want("pulls", len(ps.receipts.to(st.Server.ID).Pulls), 1)
		})
	}
}

func TestRunsDropUnlistedSourceAfterDelay(t *testing.T) {
	f := newFixture(t)
	_, st := f.storeRun()
	rn := &runs{runTable: &f.store.RunTable}
	rn.onOfferListing(f, st.Sources[0].Branch, &wire.Listing{High: math.MaxUint64})
	rn.expireSources(f, st)
	f.want("sources", len(st.Sources), 1)
	f.Pass(removalDelay)
	rn.expireSources(f, st)
	f.want("sources after the delay", len(st.Sources), 0)
}

func TestHandOversTimeOutOnce(t *testing.T) {
	f := newFixture(t)
	ho := &handOvers{store: f.store, timers: f.timers, holders: f.holders(), runsAreBusy: func(idspace.ID) bool { return true }}
	ho.begin(f, &env.HandOver{To: f.peer})
	ho.begin(f, &env.HandOver{To: f.peer})
	ho.endFinished(f)
	f.want("active", ho.active(), true)
	f.Pass(handOverTimeout)
	ho.endFinished(f)
	f.want("completions", strings.Count(f.Drain(), "post handed-over"), 1)
}
