package node_test

import (
	"maps"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/keyrange"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// mockOffer sends an offer of the server's first run, unless r has a header.
func (h *host) mockOffer(to, server *host, copy wire.Copy, r *wire.OfferedRange) {
	run := server.node.Pointers().Runs()[0]
	index, token, _ := run.Server.Lease.Newest()
	if r.Header == nil {
		r.Header = run.Sources[0].Header.Signed
	}
	r.LeftS, r.Version = 3000, max(r.Version, 1)
	h.transmit(to, &wire.Offer{Server: server.record, Copy: copy, Pulse: &wire.Pulse{Index: index, Token: token[:]}, Ranges: []*wire.OfferedRange{r}})
}

func (n *net) repeat(d time.Duration, do func()) {
	do()
	n.at(d, func() { n.repeat(d, do) })
}

func TestSlicesCannotExceedTheirRun(t *testing.T) {
	n := newRunNet(t, 1, 2, pointers.Limits{})
	s, v := n.hosts[0], n.hosts[1]
	s.publishRun(n.objects(10, 1))
	s.publishRun(n.objects(10, 2))
	guids := n.objects(40000, -1)
	part, _ := batch.Build(idspace.Hex, guids, 1)
	rec := proto.CloneOf(s.node.Pointers().Runs()[0].Record)
	part.Commit(rec)
	rec.Count, rec.Counter = wire.MaxItems, 99
	payload, _ := proto.Marshal(rec)
	list := part.Compact()[0]
	for i, keys := range []keyrange.Range{"\x01\x00\x0f\x00", "\x01\x00\xf0\x00", "\x01\x0f\x00\x00", "\x01\xf0\x00\x00"} {
		id := uint64(i + 1)
		s.mockOffer(v, s, wire.Copy_COPY_RUN_SPARE, &wire.OfferedRange{Id: id, Header: s.Sign(wire.BatchKind, payload), Keys: []byte(keys), Count: 10000})
		n.run(200 * time.Millisecond)
		data := list.Prove(list.Select(keys).Indexes)
		s.transmit(v, &wire.Slice{Id: id, Size: uint32(len(data)), Data: data})
		n.run(200 * time.Millisecond)
	}
	if held := 40000 - len(slices.DeleteFunc(guids, v.holds)); held > wire.MaxItems || v.node.Pointers().Len() < 9000 || v.node.Check() != nil {
		t.Errorf("%d of %d objects are found: %v", held, v.node.Pointers().Len(), v.node.Check())
	}
}

// A neighbor keeps offering a range that it never delivers.
func TestLiarCannotDelayOtherSources(t *testing.T) {
	t.Parallel()
	for _, digits := range []int{0, 12} {
		n := newRunNet(t, 1, 12, pointers.Limits{})
		server, liar, victim := n.hosts[0], n.hosts[1], n.hosts[5]
		guids := n.objects(1000, -1)
		server.publishRun(guids)
		n.repeat(100*time.Millisecond, func() {
			if victim.open[liar.id] && server.node.Pointers().NumRuns() > 0 {
				keys := keyrange.Prefix(idspace.Hex, victim.id, digits)
				liar.mockOffer(victim, server, wire.Copy_COPY_RUN_PATH, &wire.OfferedRange{Id: n.rng.Uint64(), Keys: []byte(keys), Count: 1000, Whole: true})
			}
		})
		server.crash() // so that the liar is first
		victim.reboot(nil)
		server.reboot(server.node.Runs())
		n.run(time.Minute)
		server.wantPlaced(guids)
	}
}

func TestFullOverlayGoesQuiet(t *testing.T) {
	t.Parallel()
	n := newRunNet(t, 3, 24, pointers.Limits{PerServer: 1200})
	for digit := range 16 {
		n.hosts[0].publishRun(n.objects(400, digit))
	}
	n.overlay(3)
	n.run(10 * time.Minute)
	before := n.sent[wire.KindSlice]
	n.run(5 * time.Minute)
	if more, served := n.sent[wire.KindSlice]-before, n.hosts[0].node.Status(n.now).Served; more > 0 || served <= 1200 {
		t.Errorf("%d bytes of slices while idle, with %d objects", more, served)
	}
}

// Calls overlap, time out, and meet full stores.
func TestOverlappingCallsAgreeWithLookups(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 0, sizetest.Of(3, 6, 24)), overlapCalls)
}

func TestOverlappingCallsRegressions(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Regressions[uint64](
		208871749, // The pointers of a failed run replace tombstones at the server,
		208871959, // and at a holder.
		208871747, // Full roots refuse an object of a batch.
		208871894, // A full node gains capacity after four minutes.
		731000081, // Holders have no space for some tombstones, so their digests never match.
	), overlapCalls)
}

func overlapCalls(t *testing.T, seed uint64) {
	var limits pointers.Limits
	if seed%3 == 2 {
		limits.PerServer = 40
	}
	n := newRunNet(t, seed, 4+int(seed%10), limits)
	if seed%3 == 1 {
		n.overlay(3)
	}
	s, all := n.hosts[0], n.objects(60, -1)
	for range 40 {
		lo := 10 * n.rng.IntN(6)
		guids := all[lo:min(60, lo+10+10*n.rng.IntN(4))]
		part, _ := batch.Build(idspace.Hex, guids, 4)
		c, d := env.Call(n.rng.Uint64()), s.deadline([]time.Duration{60, 150, 5000}[n.rng.IntN(3)]*time.Millisecond)
		s.local([]env.Local{
			&env.PublishRunRequest{Call: c, List: n.list("test", guids, 4), Deadline: d},
			&env.PublishRunRequest{Call: c, List: n.list("test", guids, 4), Deadline: d, Existing: true},
			&env.PublishBatchRequest{Call: c, App: "test", Part: part, Deadline: d},
			&env.UnpublishBatchRequest{Call: c, App: "test", Part: part, Deadline: d},
			&env.PublishRequest{Call: c, App: "test", GUID: guids[0], Deadline: d},
			&env.UnpublishRequest{Call: c, App: "test", GUID: guids[0], Deadline: d},
		}[n.rng.IntN(6)])
		n.run([]time.Duration{0, 20, 100, 1000}[n.rng.IntN(4)] * time.Millisecond)
	}
	n.run(4 * time.Minute)
	idleSlices := func() int {
		sent := n.sent[wire.KindSlice]
		n.run(time.Minute)
		return n.sent[wire.KindSlice] - sent
	}
	sent, full := idleSlices(), limits.PerServer > 0
	// A full node deletes obsolete pointers minutes late, and then pulls objects that it has refused.
	refills := full && n.now.Sub(n.removedAt) < 2*time.Minute
	wasReportedMissing := func(g idspace.ID) bool {
		return slices.ContainsFunc(slices.Collect(maps.Values(s.outcomes)), func(o *env.Outcome) bool { return slices.Contains(o.Missing, g) })
	}
	for _, g := range all {
		key := pointers.Key{GUID: g, App: "test"}
		served, got := s.node.Publishes(key), n.hosts[2].locate(g).Status
		if full && served && got == env.Absent && !s.node.IsPlaced(key) && wasReportedMissing(g) {
			// Its publish has failed, or has timed out after one root had accepted it. The caller must
			// retry such an object alone, which decides it.
			s.do(time.Minute, func(c env.Call) env.Local { return &env.PublishRequest{Call: c, App: "test", GUID: g} })
			n.run(time.Second)
			served, got = s.node.Publishes(key), n.hosts[2].locate(g).Status
		}
		if (served && got == env.Absent) || (!served && got == env.OK) {
			t.Errorf("%s is %v, with served=%t placed=%t inRun=%t", g.Short(), got, served, s.node.IsPlaced(key), s.node.InRun(key))
		}
	}
	if sent > 0 && refills {
		n.until(10*time.Minute, "the last removal", func() bool { return n.now.Sub(n.removedAt) > 3*time.Minute })
		sent = idleSlices()
	}
	if sent > 0 {
		t.Errorf("%d bytes of slices when idle", sent)
	}
	if err := s.node.Check(); err != nil {
		t.Error(err)
	}
}

// Pulls wait for minutes behind earlier ones.
func TestRunsArriveOverSlowLink(t *testing.T) {
	t.Parallel()
	for _, rate := range []int{3_000, 10_000, 50_000} {
		n := newRunNet(t, 1, 1, pointers.Limits{})
		guids := n.hosts[0].publishRuns(4000)
		n.rate = rate
		n.join(n.add())
		size := len(guids) * idspace.Size
		n.until(time.Duration(size/rate)*time.Second+3*time.Minute, "arrival", func() bool {
			n.run(20 * time.Second)
			return !slices.ContainsFunc(guids, func(g idspace.ID) bool { return !n.hosts[1].holds(g) })
		})
		if sent := n.sent[wire.KindSlice]; sent > size*3/2 {
			t.Errorf("at %d bytes a second: %d bytes sent for a set of %d", rate, sent, size)
		}
	}
}

func TestMergeTimesOutOnlyWithoutProgress(t *testing.T) {
	t.Parallel()
	n := newRunNet(t, 1, 2, pointers.Limits{})
	server, guids := n.hosts[0], n.objects(10_000, -1)
	n.rate = 5000
	server.publishRun(guids[:5000])
	server.publishRun(guids[5000:])
	n.run(time.Minute)
	merge := func(guids []idspace.ID) env.Status {
		return server.do(15*time.Minute, func(c env.Call) env.Local {
			return &env.PublishRunRequest{Call: c, List: n.list("test", guids, 4), Existing: true, Deadline: server.deadline(time.Hour)}
		}).Status
	}
	n.sent[wire.KindSlice] = 0
	status := merge(guids)
	n.run(5 * time.Minute)
	// The holder may pull some ranges before further offers make the whole run worthwhile.
	if sent, once := n.sent[wire.KindSlice], len(guids)*idspace.Size; status != env.OK || sent >= 2*once {
		t.Errorf("on a slow link: %v, with %d bytes for a run of %d", status, sent, once)
	}
	n.rate = 0
	n.overlay(3)
	n.drops = wire.KindReceipt
	if status := merge(guids[:100]); status != env.TimedOut || server.node.Status(n.now).Served != len(guids) {
		t.Errorf("without receipts: %v, and %d objects are served", status, server.node.Status(n.now).Served)
	}
}

// A failed run leaves no pointer that would need another tombstone.
func TestFailedRunRepeatsNoTombstones(t *testing.T) {
	t.Parallel()
	n := newRunNet(t, 1, 6, pointers.Limits{})
	s, guids := n.hosts[0], n.objects(200, -1)
	part, _ := batch.Build(idspace.Hex, guids, 4)
	cost := func(request func(env.Call) env.Local) (bytes int) {
		before := n.sent
		s.do(time.Minute, request)
		n.run(5 * time.Second)
		for kind, sent := range n.sent {
			bytes += sent - before[kind]
		}
		return bytes
	}
	cost(func(c env.Call) env.Local { return &env.PublishBatchRequest{Call: c, App: "test", Part: part} })
	withdrawal := cost(func(c env.Call) env.Local { return &env.UnpublishBatchRequest{Call: c, App: "test", Part: part} })
	failure := cost(func(c env.Call) env.Local {
		return &env.PublishRunRequest{Call: c, List: n.list("test", guids, 4), Deadline: s.deadline(time.Millisecond)}
	})
	if failure > withdrawal/2 {
		t.Errorf("the failed run has cost %d bytes, and the withdrawal %d", failure, withdrawal)
	}
}
