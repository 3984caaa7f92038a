package routing_test

import (
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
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

// recordingEnv is an Env that keeps the last envelope sent to each node, so that a test can
// acknowledge it.
type recordingEnv struct {
	*envtest.Env
	sent map[idspace.ID]*wire.Routed
}

func (w *recordingEnv) Send(to idspace.ID, m wire.Message) {
	if r, ok := m.(*wire.Routed); ok {
		w.sent[to] = r
	}
	w.Env.Send(to, m)
}

// fakeUpcall is a routing.Leader (an upcall that also gives route hints) that logs its calls. Test
// commands control its behavior.
type fakeUpcall struct {
	*harness
	consume bool // OnHop consumes requests
	leads   bool // Lead returns the hint in the field lead
	lead    routing.Lead
	held    []*wire.Routed
}

func (s *fakeUpcall) OnHop(_ env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	s.Line("on-hop %d root=%v from=%s next=%s", r.Call, at.Root, s.Of(at.From), s.Of(at.Next.To))
	if !s.consume {
		return routing.Continue
	}
	s.held = append(s.held, r)
	return routing.Consumed
}

func (s *fakeUpcall) Lead(env.Env, *wire.Routed, func(idspace.ID) bool) (routing.Lead, bool) {
	return s.lead, s.leads
}

func (s *fakeUpcall) OnReply(_ env.Env, r *wire.Routed) {
	var trail []string
	for _, id := range wire.IDs(r.Trail) {
		trail = append(trail, s.Of(id))
	}
	s.Line("on-reply %d %q refusal=%s trail=%s notes=%d", r.Call, r.Body, r.Refusal.Name(), strings.Join(trail, ","), len(r.Notes))
}

func (s *fakeUpcall) OnLost(_ env.Env, r *wire.Routed, why wire.Refusal) {
	s.Line("on-lost %d %s", r.Call, why.Name())
}

type harness struct {
	*recordingEnv
	router *routing.Router
	tables *surrogate.Tables
	links  *links.Table
	upcall *fakeUpcall
	holes  routing.Holes
	by     idspace.ID // the relay that Judge returns
}

// Judge implements routing.Guard. For every key it returns the hole check result that the last
// "holes" command set.
func (s *harness) Judge(_ env.Env, key idspace.ID, _ []idspace.ID) (routing.Holes, idspace.ID) {
	s.Line("judge %s: %s", s.Of(key), [...]string{"empty", "relayed", "asked", "unknown"}[s.holes])
	return s.holes, s.by
}

// TestDataDriven runs the data-driven tests in testdata. Run go test ./routing -rewrite to update
// the expected output. The node under test has the ID 8000…; other nodes and keys are written as
// their leading hex digits. Commands:
//
//	new [inactive]                create the node; it is a member unless inactive
//	neighbor DIGITS [rtt=D]       add a linked neighbor to the neighbor map
//	suspect|alive|remove DIGITS   change a neighbor's state and call OnChanged
//	left DIGITS                   like remove, for a neighbor that has sent Leave
//	route KEY call=N [explain] [around=A+B]
//	                              originate a request, avoiding first hops A and B
//	request KEY call=N path=A+B [hops=N] [from=X] [left_ms=N] [spent_us=N] [exact [follow]]
//	                              receive a request with origin A from B (or from X)
//	reply BODY | refuse           reply to or refuse the oldest consumed request
//	returned call=N path=A+B from=X [refused]
//	                              receive a reply from X
//	ack DIGITS                    the neighbor acknowledges its last envelope
//	ack-earlier DIGITS            the same, in the Earlier field of another acknowledgement
//	turn DIGITS                   the neighbor rejects its last envelope as busy
//	behind DIGITS                 slow responses from the neighbor signal a congested uplink
//	defer DIGITS                  call Defer with this proxy
//	hold | activate               call Hold, or make the node a member
//	guard                         install the Guard
//	holes empty|asked|unknown|relayed [by=DIGITS]
//	                              set the Guard's result and call OnWitnessed
//	lead DIGITS|none [key=KEY]    set the route hint: next hop and new destination
//	consume yes|no                set whether the upcall consumes requests
//	advance DURATION              advance virtual time
func TestDataDriven(t *testing.T) {
	envtest.RunScenarios(t, "testdata", newHarness, (*harness).run)
}

func newHarness(_ *testing.T, d *datadriven.TestData) *harness {
	s := &harness{recordingEnv: &recordingEnv{Env: envtest.New("me"), sent: make(map[idspace.ID]*wire.Routed)}}
	self := digits("8")
	s.SetName(self, "me")
	s.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: self, Map: neighbormap.New(idspace.Hex, self, 3), Leaves: leafset.New(self, 8),
	}
	s.links = links.New(links.Config{}.WithDefaults())
	s.router = routing.New(routing.Config{}.WithDefaults(), s.tables, s.links)
	s.upcall = &fakeUpcall{harness: s}
	s.router.Serve(wire.BodyKind_BODY_LOCATE, s.upcall)
	s.router.Serve(wire.BodyKind_BODY_JOIN, s.upcall)
	s.router.Serve(wire.BodyKind_BODY_MESSAGE, s.upcall)
	s.router.Serve(wire.BodyKind_BODY_SELF_PROBE, s.upcall)
	if !d.HasArg("inactive") {
		s.tables.Phase = surrogate.Active
		s.router.OnActivated(s)
	}
	return s
}

// digits returns the ID that consists of the given hex prefix followed by zeros.
func digits(prefix string) idspace.ID {
	id, err := idspace.Parse(prefix + strings.Repeat("0", 40-len(prefix)))
	if err != nil {
		panic(err)
	}
	return id
}

func (s *harness) named(prefix string) idspace.ID {
	if prefix == "me" {
		return s.tables.Self
	}
	id := digits(prefix)
	s.SetName(id, prefix)
	return id
}

func (s *harness) run(t *testing.T, d *datadriven.TestData) {
	arg := ""
	if len(d.CmdArgs) > 0 {
		arg = d.CmdArgs[0].Key
	}
	switch d.Cmd {
	case "neighbor":
		rtt := "10ms"
		d.MaybeScanArgs(t, "rtt", &rtt)
		s.addNeighbor(s.named(arg), duration(t, rtt))
	case "suspect", "alive", "remove", "left":
		s.change(d.Cmd, s.named(arg))
	case "heard":
		s.links.Link(s.named(arg)).Heard = s.Now()
	case "ack":
		to := s.named(arg)
		s.router.OnAck(s.recordingEnv, to, &wire.Ack{Tx: s.sent[to].Tx})
	case "ack-earlier":
		to := s.named(arg)
		s.router.OnAck(s.recordingEnv, to, &wire.Ack{Earlier: []uint64{s.sent[to].Tx}})
	case "turn":
		to := s.named(arg)
		s.router.OnAck(s.recordingEnv, to, &wire.Ack{Tx: s.sent[to].Tx, Busy: true})
	case "behind":
		for range 8 {
			s.links.Answered(s.named(arg), 900*time.Millisecond, s.Now())
		}
	case "defer":
		s.router.Defer(s, s.named(arg))
	case "hold":
		s.router.Hold(s)
	case "activate":
		s.tables.Phase = surrogate.Active
		s.router.OnActivated(s)
	case "guard":
		s.router.SetGuard(s)
	case "holes":
		s.holes = map[string]routing.Holes{"empty": routing.HolesEmpty, "relayed": routing.HolesRelayed, "asked": routing.HolesAsked, "unknown": routing.HolesUnknown}[arg]
		if by := ""; d.HasArg("by") {
			d.ScanArgs(t, "by", &by)
			s.by = s.named(by)
		}
		s.router.OnWitnessed(s)
	case "lead":
		var key string
		d.MaybeScanArgs(t, "key", &key)
		s.upcall.leads, s.upcall.lead = arg != "none", routing.Lead{}
		if s.upcall.leads {
			s.upcall.lead.To = s.named(arg)
		}
		if key != "" {
			s.upcall.lead.Key = s.named(key)
		}
	case "consume":
		s.upcall.consume = arg == "yes"
	case "reply", "refuse":
		held := s.upcall.held[0]
		s.upcall.held = s.upcall.held[1:]
		why := wire.Refusal_REFUSAL_NONE
		if d.Cmd == "refuse" {
			why = wire.Refusal_REFUSAL_BUSY
		}
		s.router.Answer(s.recordingEnv, held, []byte(arg), why)
	case "advance":
		s.Advance(duration(t, arg), func(k env.TimerKey) { s.router.OnTimer(s.recordingEnv, k) })
	default:
		s.envelope(t, d)
	}
}

func duration(t *testing.T, text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func (s *harness) addNeighbor(id idspace.ID, rtt time.Duration) {
	s.tables.Map.Insert(neighbormap.Neighbor{ID: id, RTT: rtt})
	s.links.Open(id).Mine = wire.Use_USE_SOLE
	s.links.Sample(id, rtt)
}

func (s *harness) change(how string, id idspace.ID) {
	c := &env.Changed{}
	switch how {
	case "suspect":
		s.tables.Map.SetState(id, neighbormap.Suspect)
		s.links.Link(id).Suspect = true
	case "alive":
		s.tables.Map.SetState(id, neighbormap.Alive)
		s.links.Link(id).Suspect = false
	case "left":
		s.router.OnDown(&env.Down{Peer: id, Why: env.Left})
		fallthrough
	case "remove":
		s.tables.Map.Remove(id)
		s.links.Close(id)
		c.Removed = []idspace.ID{id}
	}
	s.router.OnChanged(s.recordingEnv, c)
}

// route originates m, avoiding the "+"-separated first hops in around, if any.
func (s *harness) route(m *wire.Routed, around string) {
	if around == "" {
		s.router.Route(s.recordingEnv, m)
		return
	}
	var tried []idspace.ID
	for name := range strings.SplitSeq(around, "+") {
		tried = append(tried, s.named(name))
	}
	s.Line("first hop %s", s.Of(s.router.RouteAround(s.recordingEnv, m, tried)))
}

func (s *harness) envelope(t *testing.T, d *datadriven.TestData) {
	var call uint64
	var path, from, without, around string
	hops := 20
	d.ScanArgs(t, "call", &call)
	d.MaybeScanArgs(t, "path", &path)
	d.MaybeScanArgs(t, "from", &from)
	d.MaybeScanArgs(t, "hops", &hops)
	d.MaybeScanArgs(t, "without", &without)
	d.MaybeScanArgs(t, "around", &around)
	m := &wire.Routed{Call: call, Tx: 1000 + call, BodyKind: wire.BodyKind_BODY_LOCATE, DeadlineMs: 5000, Explain: d.HasArg("explain"), Exact: d.HasArg("exact"), Follow: d.HasArg("follow")}
	d.MaybeScanArgs(t, "left_ms", &m.DeadlineMs)
	d.MaybeScanArgs(t, "awaited_ms", &m.AwaitedMs)
	d.MaybeScanArgs(t, "spent_us", &m.SpentUs)
	if d.HasArg("join") {
		m.BodyKind = wire.BodyKind_BODY_JOIN
	}
	if d.HasArg("self-probe") {
		m.BodyKind = wire.BodyKind_BODY_SELF_PROBE
	}
	if d.HasArg("message") {
		m.BodyKind = wire.BodyKind_BODY_MESSAGE
	}
	for name := range strings.FieldsSeq(strings.ReplaceAll(without, "+", " ")) {
		id := s.named(name)
		m.Excluded = append(m.Excluded, id[:]...)
	}
	var last idspace.ID
	for name := range strings.FieldsSeq(strings.ReplaceAll(path, "+", " ")) {
		last = s.named(name)
		m.Path = append(m.Path, last[:]...)
	}
	switch d.Cmd {
	case "route":
		key := s.named(d.CmdArgs[0].Key)
		m.Key = key[:]
		if via := ""; d.HasArg("via") {
			d.ScanArgs(t, "via", &via)
			s.router.RouteVia(s.recordingEnv, m, s.named(via))
			return
		}
		s.route(m, around)
	case "request":
		key := s.named(d.CmdArgs[0].Key)
		m.Key, m.HopsLeft = key[:], uint32(hops)
		if from != "" {
			last = s.named(from)
		}
		s.router.OnRouted(s.recordingEnv, last, m)
	case "returned":
		origin := s.tables.Self
		if len(m.Path) > 0 {
			origin = idspace.ID(m.Path[:idspace.Size])
		}
		m.Key, m.Reply, m.HopsLeft, m.Body = origin[:], true, uint32(hops), []byte("found")
		if d.HasArg("refused") {
			m.Body, m.Refusal = nil, wire.Refusal_REFUSAL_NO_ROUTE
		}
		s.router.OnRouted(s.recordingEnv, s.named(from), m)
	default:
		t.Fatalf("%s: no command %q", d.Pos, d.Cmd)
	}
}
