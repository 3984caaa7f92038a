package membership_test

import (
	"encoding/hex"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/heartbeat/membership"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// recordingEnv is a test Env that also records the call IDs of outgoing requests, and the
// multicasts that announce joining nodes. Test scripts need both to simulate replies.
type recordingEnv struct {
	*envtest.Env
	joinCall, probeCall uint64
	insertions          []*env.Insert // most recent first
}

func (w *recordingEnv) Post(m env.Local) {
	if i, ok := m.(*env.Insert); ok {
		w.insertions = slices.Insert(w.insertions, 0, i)
	}
	w.Env.Post(m)
}

// multicastResult builds the result of the latest multicast that announced the joining node id. If
// former is set, it builds the result of the multicast before that one.
func (w *recordingEnv) multicastResult(id idspace.ID, former bool, failed int) *env.Inserted {
	for _, i := range w.insertions {
		if i.Node == id && !former {
			return &env.Inserted{Node: id, Insertion: i.Insertion, Reached: 3, Failed: failed}
		}
		former = former && i.Node != id
	}
	return &env.Inserted{Node: id}
}

func (w *recordingEnv) recordCall(m wire.Message) {
	r, ok := m.(*wire.Routed)
	switch {
	case !ok || r.Reply:
	case r.BodyKind == wire.BodyKind_BODY_JOIN:
		w.joinCall = r.Call
	default:
		w.probeCall = r.Call
	}
}

func (w *recordingEnv) Send(to idspace.ID, m wire.Message) {
	w.recordCall(m)
	w.Env.Send(to, m)
}

func (w *recordingEnv) SendDial(to idspace.ID, m wire.Message, _ env.Priority) {
	w.recordCall(m)
	w.Env.SendDial(to, m, env.Required)
}

type script struct {
	*recordingEnv
	member  *membership.Member
	absence *absence.Ledger
	tables  *surrogate.Tables
	links   *links.Table
	router  *routing.Router

	spreads, asked uint64
}

// TestDataDriven runs the data-driven tests in testdata/stories. To regenerate the expected output,
// run go test ./heartbeat/membership -rewrite. The exchange intervals are set to an hour, so
// that the scripts control every exchange. NAMES is a list joined by "+". The commands are:
//
//	new [side=N] [slot=N] [max-probes=N] [reactive]   create node "me"; max-probes is Config.Probes
//	join SEEDS [client] [more] | cancel           start or cancel a join
//	seeds SEEDS [more]                            seed discovery returns SEEDS
//	leave | withdrawn                             start a leave; all objects are withdrawn
//	lent NAMES by=NAME [way=NAME:NAMES]           the surrogate replies to the join
//	refused [unsure]                              the join is refused
//	inserted NAME [failed=N]                      surrogate NAME reports its multicast result
//	asks NAME [path=NAMES] [root]                 NAME's join request arrives
//	inserting NAME [holes=HEX] [generation=N]     a multicast announces joiner NAME
//	spread NAME [former] [failed=N]               the latest (or previous) multicast ends
//	handed NAME | unpinned NAME                   the handover to NAME ends; NAME is unpinned
//	released NAME                                 NAME acknowledges the Leave
//	stalled                                       this node resumes after a pause
//	heard NAME                                    any message arrives from NAME
//	met NAME                                      NAME responds to another state machine's probe
//	named NAMES                                   an iterative lookup returns NAMES
//	hello NAME [version=N]                        NAME opens a link and sends its record
//	verdict NAME [dead|refused] [rtt=D]           a probe of NAME completes
//	pointed NAME [use]                            NAME adds this node to its tables
//	up NAME | suspect NAME                        heartbeat reports a neighbor's state
//	down NAME [left|unlinked] [heirs=NAMES]       heartbeat reports the loss of a neighbor
//	leaf-set|row|records|ask NAME refs=NAMES      a message arrives from NAME
//	advance DURATION | tables                     advance the clock; print the tables
func TestDataDriven(t *testing.T) {
	envtest.RunScenarios(t, "testdata/stories", newScript, (*script).run)
}

func newScript(t *testing.T, d *datadriven.TestData) *script {
	side, slot := 4, 3
	d.MaybeScanArgs(t, "side", &side)
	d.MaybeScanArgs(t, "slot", &slot)
	e := envtest.New("me")
	s := &script{recordingEnv: &recordingEnv{Env: e}, links: links.New(links.Config{}.WithDefaults())}
	s.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: e.Self,
		Map: neighbormap.New(idspace.Hex, e.Self, slot), Leaves: leafset.New(e.Self, side),
	}
	cfg := membership.Config{LeafPeriod: time.Hour, RowPeriod: time.Hour, Eager: 1}
	if !d.HasArg("probes") {
		cfg.Partition = membership.PartitionConfig{Period: time.Hour, Eager: time.Hour}
	}
	d.MaybeScanArgs(t, "max-probes", &cfg.Probes)
	if d.HasArg("reactive") {
		cfg.Recovery = membership.Reactive
	}
	cfg = cfg.WithDefaults()
	s.router = routing.New(routing.Config{}.WithDefaults(), s.tables, s.links)
	s.router.Serve(wire.BodyKind_BODY_LOCATE, locateStub{s})
	s.absence = absence.New(absence.Config{})
	m, err := membership.New(cfg, membership.Deps{
		Tables: s.tables, Links: s.links, Own: envtest.Node("me", 1),
		Router: s.router, Absence: s.absence,
	})
	if err != nil {
		t.Fatal(err)
	}
	s.member = m
	return s
}

func names(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == '+' })
}

func (s *script) ids(list string) (all []idspace.ID) {
	for _, name := range names(list) {
		all = append(all, s.ID(name))
	}
	return all
}

func (s *script) refs(list string) (packed []byte) {
	for _, name := range names(list) {
		packed = wire.AppendRef(packed, wire.RefTo(s.ID(name), 1))
	}
	return packed
}

func (s *script) records(list string) (records []*wire.SignedRecord) {
	for _, name := range names(list) {
		s.ID(name)
		records = append(records, envtest.Node(name, 1))
	}
	return records
}

func (s *script) run(t *testing.T, d *datadriven.TestData) {
	arg := ""
	if len(d.CmdArgs) > 0 {
		arg = d.CmdArgs[0].Key
	}
	w, m := s.recordingEnv, s.member
	switch d.Cmd {
	case "join":
		m.OnJoin(w, &env.JoinRequest{Call: 1, Seeds: s.ids(arg), Client: d.HasArg("client"), More: d.HasArg("more")})
	case "seeds":
		m.OnSeeds(w, &env.Seeds{IDs: s.ids(arg), More: d.HasArg("more")})
	case "lent":
		s.joinReply(t, d, arg)
	case "refused":
		why := wire.Refusal_REFUSAL_NOT_JOINED
		if arg == "unsure" {
			why = wire.Refusal_REFUSAL_UNSURE
		}
		m.OnReply(w, &wire.Routed{Call: s.joinCall, Reply: true, Refusal: why})
	case "leave":
		m.OnLeave(w, &env.LeaveRequest{Call: 2})
	case "withdrawn":
		m.OnWithdrawn(w)
	case "named":
		s.Line("learned of %s", s.List(m.Learn(w, s.records(arg))))
	case "cancel":
		m.OnCancel(w, 1)
	case "advance":
		span, err := time.ParseDuration(arg)
		if err != nil {
			t.Fatal(err)
		}
		s.Advance(span, func(k env.TimerKey) { m.OnTimer(w, k) })
	case "tables":
		s.print()
	default:
		if !s.runInsertion(t, d, arg) {
			s.runPeerCommand(t, d, s.ID(arg))
		}
	}
}

// joinReply delivers the surrogate's reply to this node's join request.
func (s *script) joinReply(t *testing.T, d *datadriven.TestData, records string) {
	by, way := "", ""
	d.MaybeScanArgs(t, "by", &by)
	d.MaybeScanArgs(t, "way", &way)
	reply := &wire.JoinReply{Records: s.records(records)}
	if lender, refs, ok := strings.Cut(way, ":"); ok {
		reply.Lent = []*wire.Loan{{Lender: s.records(lender)[0], Refs: s.refs(refs)}}
	}
	root := s.ID(by)
	s.member.OnReply(s.recordingEnv, &wire.Routed{Call: s.joinCall, Reply: true, Trail: root[:], Body: wire.Pack(reply)})
}

// runInsertion runs the script commands for insertions, stalls and leaves. It returns false for any
// other command.
func (s *script) runInsertion(t *testing.T, d *datadriven.TestData, name string) bool {
	w, m, failed, holes := s.recordingEnv, s.member, 0, ""
	d.MaybeScanArgs(t, "failed", &failed)
	d.MaybeScanArgs(t, "holes", &holes)
	id := s.ID(name)
	switch d.Cmd {
	case "inserted":
		m.OnInserted(w, id, &wire.Inserted{Generation: 1, Reached: 3, Failed: uint32(failed)})
	case "asks":
		s.routeJoin(t, d, name)
	case "inserting":
		masks, err := hex.DecodeString(holes)
		if err != nil {
			t.Fatal(err)
		}
		s.spreads++
		m.OnInserting(w, &env.Inserting{Spread: s.spreads, Insertion: &wire.Insertion{Record: s.generationRecord(t, d, name), Holes: masks}})
	case "spread":
		m.OnSpread(w, w.multicastResult(id, d.HasArg("former"), failed))
	case "handed":
		m.OnHandedOver(w, &env.HandedOver{To: id})
	case "unpinned":
		m.OnUnpinned(&env.Unpinned{Node: id})
	case "stalled":
		m.OnStalled(w, &env.Stalled{For: 20 * time.Second})
	case "released":
		m.OnReleased(w, &env.LeaveAcked{Peer: id})
	default:
		return false
	}
	return true
}

// generationRecord returns a record of the named node, with the generation given by the command's
// "generation" argument (default 1).
func (s *script) generationRecord(t *testing.T, d *datadriven.TestData, name string) *wire.SignedRecord {
	generation := uint64(1)
	d.MaybeScanArgs(t, "generation", &generation)
	s.ID(name)
	return envtest.Seal(wire.NodeKind, name, &wire.NodeRecord{
		Network: envtest.Network, Peer: []byte(name), Generation: generation, Version: 1,
	})
}

// routeJoin passes the named node's join request to OnHop, as the router would.
func (s *script) routeJoin(t *testing.T, d *datadriven.TestData, name string) {
	path := name
	d.MaybeScanArgs(t, "path", &path)
	var packed []byte
	for _, hop := range names(path) {
		id := s.ID(hop)
		packed = append(packed, id[:]...)
	}
	id := s.ID(name)
	s.asked++
	excluded, without := slices.Clone(id[:]), ""
	d.MaybeScanArgs(t, "without", &without)
	for _, passed := range names(without) {
		other := s.ID(passed)
		excluded = append(excluded, other[:]...)
	}
	request := &wire.Routed{
		Call: s.asked, Key: id[:], BodyKind: wire.BodyKind_BODY_JOIN, Path: packed, Excluded: excluded,
		Body: wire.Pack(&wire.Join{Record: s.records(name)[0]}),
	}
	var onward []byte
	hops := names(path)
	verdict := s.member.OnHop(s.recordingEnv, request, routing.At{Root: d.HasArg("root"), From: s.ID(hops[len(hops)-1]), Body: &onward})
	if b, err := wire.Unpack(onward, new(wire.Join)); err == nil && len(onward) > 0 {
		for _, l := range b.Lent {
			s.Line("lends %d references", wire.CountRefs(l.Refs))
		}
	}
	s.Line("consumed=%v", verdict == routing.Consumed)
}

func (s *script) print() {
	s.Line("%v; leaves %s", s.tables.Phase, s.List(s.tables.Leaves.All()))
	for _, n := range s.tables.Map.All() {
		s.Line("level %d: %s %v suspect=%v", idspace.Hex.CommonPrefix(s.Self, n.ID), s.Of(n.ID), n.RTT, n.Suspect)
	}
}

// runPeerCommand runs the script commands that simulate an event or message from one peer.
func (s *script) runPeerCommand(t *testing.T, d *datadriven.TestData, peer idspace.ID) {
	w, m := s.recordingEnv, s.member
	refs := ""
	d.MaybeScanArgs(t, "refs", &refs)
	switch d.Cmd {
	case "hello":
		version := uint64(1)
		d.MaybeScanArgs(t, "version", &version)
		m.OnHello(w, peer, &wire.Hello{Record: envtest.Node(s.Of(peer), version)})
	case "verdict":
		s.probeResult(t, d, peer)
	case "pointed":
		if d.HasArg("use") {
			s.links.Open(peer).Theirs = wire.Use_USE_LEAF
		}
		m.OnPointed(w, &env.BackpointerAdded{Peer: peer})
	case "met":
		m.OnMet(w, &env.Verdict{Peer: peer, For: env.Locate, Alive: true})
	case "heard":
		s.links.Link(peer).Heard = s.Now()
	case "up":
		m.OnUp(w, &env.Up{Peer: peer})
	case "suspect":
		m.OnSuspect(w, &env.Suspect{Peer: peer})
	case "down":
		heirs := ""
		d.MaybeScanArgs(t, "heirs", &heirs)
		why := env.Dead
		if d.HasArg("left") {
			why = env.Left
		} else if d.HasArg("unlinked") {
			why = env.Unlinked
		} else {
			s.absence.OnLost(w.Now(), peer, w.Now())
		}
		s.links.Close(peer)
		m.OnDown(w, &env.Down{Peer: peer, Why: why, Heirs: s.refs(heirs)})
	case "leaf-set":
		m.OnLeafSet(w, peer, &wire.LeafSet{Refs: s.refs(refs), WantReply: true})
	case "row":
		m.OnRow(w, peer, &wire.Row{Refs: s.refs(refs), WantReply: true})
	case "records":
		m.OnRecords(w, peer, &wire.Records{Records: s.records(refs)})
	case "ask":
		m.OnRecordRequest(w, peer, &wire.RecordRequest{Refs: s.refs(refs)})
	default:
		t.Fatalf("%s: unknown command %q", d.Pos, d.Cmd)
	}
}

func (s *script) probeResult(t *testing.T, d *datadriven.TestData, peer idspace.ID) {
	rtt := "10ms"
	d.MaybeScanArgs(t, "rtt", &rtt)
	span, err := time.ParseDuration(rtt)
	if err != nil {
		t.Fatal(err)
	}
	v := &env.Verdict{Peer: peer, For: env.Membership, Alive: !d.HasArg("dead"), Refused: d.HasArg("refused"), RTT: span}
	if v.Alive && !v.Refused {
		s.links.Open(peer).Mine = wire.Use_USE_LEAF
		s.links.Sample(peer, span)
	}
	s.member.OnVerdict(s.recordingEnv, v)
}
