package multicast_test

import (
	"encoding/hex"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing/multicast"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

type harness struct {
	*envtest.Env
	caster *multicast.Caster
	tables *surrogate.Tables
	member bool
	call   uint64 // call number of the last multicast sent
}

func (s *harness) Active() bool                     { return s.member }
func (s *harness) RetryAfter(env.Env) time.Duration { return time.Second }
func (s *harness) Timeout(idspace.ID) time.Duration { return 100 * time.Millisecond }

func (s *harness) Send(to idspace.ID, m wire.Message) {
	s.noteCall(m)
	s.Env.Send(to, m)
}

func (s *harness) SendDial(to idspace.ID, m wire.Message, _ env.Priority) {
	s.noteCall(m)
	s.Env.SendDial(to, m, env.Required)
}

func (s *harness) noteCall(m wire.Message) {
	if c, ok := m.(*wire.Multicast); ok {
		s.call = c.Call
	}
}

// TestDataDriven runs the data-driven tests in testdata/stories; -rewrite updates the expected
// output. Nodes are written as their leading hex digits, and the node under test is 8. Commands:
//
//	new [inactive] [client] A+B+…   create the node with these neighbors
//	announce PREFIX|everybody [signed] [question]
//	                                start an announcement or a query
//	insert NODE/DIGITS              start an insertion
//	from NODE PREFIX/DIGITS [level=N] [insert=NODE] [pinned] [ask] [forged] [question]
//	     [gone=NODE] [call=N]       receive a multicast, or a poll (ask)
//	ack NODE [done] [alone] [reached=N] [handled=N] [failed=N] [answer=TEXT]
//	    [without=NODE] [call=N]     receive an acknowledgement
//	handled TICKET [error] [refused] [reply=TEXT]
//	                                the application completes an upcall or a merge
//	done CALL [failed] | own-done   membership completes an insertion
//	suspect|alive|dead|displace|pin|unpin|meet NODE
//	                                change the neighbor map
//	joined                          this node becomes a member
//	advance DURATION                advance virtual time
func TestDataDriven(t *testing.T) {
	envtest.RunScenarios(t, "testdata/stories", newHarness, (*harness).run)
}

func newHarness(t *testing.T, d *datadriven.TestData) *harness {
	s := &harness{Env: envtest.New("me"), member: !d.HasArg("inactive")}
	s.Self = s.named("8")
	s.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: s.Self, Map: neighbormap.New(idspace.Hex, s.Self, 3), Leaves: leafset.New(s.Self, 4),
		Client: d.HasArg("client"),
	}
	for i, name := range strings.Split(d.CmdArgs[len(d.CmdArgs)-1].Key, "+") {
		s.tables.Map.Insert(neighbormap.Neighbor{ID: s.named(name), RTT: time.Duration(i) * time.Millisecond})
	}
	cfg := multicast.Config{Self: s.Self, Network: "test", PerPeer: 2}.WithDefaults()
	if err := cfg.Validate(); err != nil {
		t.Fatal(err)
	}
	s.caster = multicast.New(cfg, multicast.Deps{Members: multicast.NoMembers{}, Tables: s.tables, Links: s, Router: s})
	return s
}

// named returns the ID that consists of the given hex prefix followed by zeros, and registers the
// prefix as its name.
func (s *harness) named(prefix string) idspace.ID {
	b, err := hex.DecodeString(prefix + strings.Repeat("0", 40-len(prefix)))
	if err != nil {
		panic(err)
	}
	s.SetName(idspace.ID(b), prefix)
	return idspace.ID(b)
}

func (s *harness) run(t *testing.T, d *datadriven.TestData) {
	arg := ""
	if len(d.CmdArgs) > 0 {
		arg = d.CmdArgs[0].Key
	}
	switch d.Cmd {
	case "announce":
		prefix := strings.TrimPrefix(arg, "everybody")
		s.caster.OnRequest(s, &env.MulticastRequest{
			Call: 7, Prefix: s.named(prefix), Digits: len(prefix), App: "news", Payload: []byte("hello"), Signed: d.HasArg("signed"),
			Question: d.HasArg("question"),
		})
	case "insert":
		node, prefix := s.split(t, arg)
		s.caster.OnInsert(s, &env.Insert{Node: node, Digits: prefix, Insertion: s.insertion(arg)})
	case "from":
		s.receiveMulticast(t, d)
	case "ack":
		s.answers(t, d)
	case "handled":
		r := &env.HandlerReply{Ticket: uint64(arg[0] - '0')}
		if d.HasArg("error") {
			r.Error = "no"
		}
		if d.HasArg("refused") {
			r.Refused = wire.Refusal_REFUSAL_NO_HANDLER
		}
		r.Payload = text(t, d, "reply")
		s.caster.OnHandlerReply(s, r)
	case "done":
		s.caster.OnInsertingDone(s, &env.InsertingDone{Spread: uint64(arg[0] - '0'), Failed: d.HasArg("failed")})
	case "own-done":
		s.caster.OnInsertingDone(s, &env.InsertingDone{Spread: s.call})
	case "joined":
		s.caster.OnActivated(s)
	case "cancel":
		s.caster.OnCancel(7)
	case "advance":
		span, err := time.ParseDuration(arg)
		if err != nil {
			t.Fatal(err)
		}
		s.Advance(span, func(k env.TimerKey) { s.caster.OnTimer(s, k) })
	default:
		s.changes(t, d, s.named(arg))
	}
}

func (s *harness) changes(t *testing.T, d *datadriven.TestData, id idspace.ID) {
	switch d.Cmd {
	case "suspect":
		s.tables.Map.SetState(id, neighbormap.Suspect)
	case "alive":
		s.tables.Map.SetState(id, neighbormap.Alive)
	case "dead":
		s.tables.Map.Remove(id)
		s.caster.OnChanged(s, &env.Changed{Removed: []idspace.ID{id}, Dead: []idspace.ID{id}})
	case "displace":
		s.tables.Map.Remove(id)
		s.caster.OnChanged(s, &env.Changed{Removed: []idspace.ID{id}})
	case "meet":
		s.tables.Map.Insert(neighbormap.Neighbor{ID: id})
	case "pin":
		s.tables.Map.Pin(id)
	case "unpin":
		s.tables.Map.Unpin(id)
	default:
		t.Fatalf("%s: no command %q", d.Pos, d.Cmd)
	}
}

// split parses NODE/DIGITS.
func (s *harness) split(t *testing.T, arg string) (idspace.ID, int) {
	name, digits, _ := strings.Cut(arg, "/")
	if len(digits) != 1 {
		t.Fatalf("%q: want NODE/DIGITS", arg)
	}
	return s.named(name), int(digits[0] - '0')
}

func (s *harness) insertion(arg string) *wire.Insertion {
	name, _, _ := strings.Cut(arg, "/")
	return &wire.Insertion{Record: envtest.Node(name, 1)}
}

func (s *harness) receiveMulticast(t *testing.T, d *datadriven.TestData) {
	prefix, digits := s.split(t, d.CmdArgs[1].Key)
	level, call, insert := digits, 1, ""
	d.MaybeScanArgs(t, "level", &level)
	d.MaybeScanArgs(t, "call", &call)
	d.MaybeScanArgs(t, "insert", &insert)
	m := &wire.Multicast{
		Call: uint64(call), Prefix: prefix[:], Digits: uint32(digits), Level: uint32(level), Pinned: d.HasArg("pinned"), DeadlineMs: 5000,
	}
	from := s.named(d.CmdArgs[0].Key)
	switch {
	case d.HasArg("ask"):
	case insert != "":
		m.Insertion = s.insertion(insert)
	default:
		m.Announcement = &wire.Announcement{App: "news", From: from[:], Payload: []byte("hello")}
	}
	if d.HasArg("question") {
		m.Announcement, m.Question = nil, m.Announcement
	}
	if gone := text(t, d, "gone"); gone != nil {
		id := s.named(string(gone))
		m.Gone = id[:]
	}
	if d.HasArg("forged") {
		m.Announcement.Origin = s.Sign(wire.OriginKind, nil)
	}
	s.caster.OnMulticast(s, from, m)
}

func (s *harness) answers(t *testing.T, d *datadriven.TestData) {
	var reached, handled, failed int
	call := s.call
	d.MaybeScanArgs(t, "call", &call)
	d.MaybeScanArgs(t, "reached", &reached)
	d.MaybeScanArgs(t, "handled", &handled)
	d.MaybeScanArgs(t, "failed", &failed)
	a := &wire.MulticastAck{
		Call: call, Done: d.HasArg("done"), Alone: d.HasArg("alone"),
		Reached: uint32(reached), Handled: uint32(handled), Failed: uint32(failed),
	}
	if answer := text(t, d, "answer"); answer != nil {
		a.Answers = [][]byte{answer}
	}
	if without := text(t, d, "without"); without != nil {
		id := s.named(string(without))
		a.Unanswered = []*wire.Unanswered{{Prefix: id[:], Digits: uint32(len(without)), Why: "gone"}}
	}
	s.caster.OnMulticastAck(s, s.named(d.CmdArgs[0].Key), a)
}

// text returns the value of an argument, or nil if it is missing. "LONG" expands to a reply of the
// maximum size.
func text(t *testing.T, d *datadriven.TestData, name string) []byte {
	var value string
	d.MaybeScanArgs(t, name, &value)
	if value == "" {
		return nil
	}
	return []byte(strings.ReplaceAll(value, "LONG", strings.Repeat("x", wire.MaxPayload)))
}
