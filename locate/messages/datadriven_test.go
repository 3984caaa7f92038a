package messages_test

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest/routetest"
	"github.com/tapestry-dolr/tapestry/locate/messages"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// TestDataDriven runs the data-driven tests in testdata/stories. The node under test is "me", and
// each command prints the Carrier's actions. Commands:
//
//	send CALL KEY [object] [exact] [signed] [repeat] [raced] [payload=hi] [size=N] [deadline=5s]
//	     [private] [server=NODE [silence=1s]] [declined=NODE+NODE]
//	cancel CALL
//	located CALL [status=absent] [via=NODE+NODE] [doors=NODE+NODE] [SERVER=10ms …]
//	                             deliver a lookup result
//	reply KEY by=NODE [payload=yes] [error=…] [refused=stale [again=1s] [resent]] [declined] [garbage]
//	                             reply to the last request for KEY
//	lost KEY why=no-route        the last request for KEY could not be sent
//	arrive LABEL KEY [guid=OBJECT] [exact [follow]] [via=NODE+NODE] [race=N [here]]
//	       [payload=hi] [signed[=wrong]] [deadline=5s] [from=NODE] [garbage] [secret=N]
//	                             receive another node's message, whose ID is the hash of the secret
//	arrive LABEL KEY cancel=N | cancel-id=N
//	                             receive a cancellation with that secret, or with only its hash
//	handled TICKET [payload=yes] [size=N] [error=…] [refused=no-handler]
//	                             the application replies
//	hold OBJECT SERVER=FROM … [heir] [doors=NODE+NODE]
//	                             store pointers received from FROM, nearest server first
//	met NODE[=1ms] …             add links
//	near NODE …                  set the near nodes of every key
//	serve OBJECT                 this node serves the object
//	hop KEY=NODE … | all=NODE    set next hops
//	stop | pass                  set the result of Config.Forward
//	live 10s                     set how long a node counts as likely alive after contact;
//	                             initially 0, so that no chosen server is tried
//	distrust                     restart without Config.Trusting
//	verdict NODE [dead]          deliver a probe result
//	full | room                  set whether the router's window is full
//	outstanding                  print the numbers of sends, inbound messages and timers
//	advance 1s                   advance virtual time
func TestDataDriven(t *testing.T) {
	setup := func(t *testing.T, path string) *harness { return newHarness(t, strings.Contains(path, "forward")) }
	envtest.RunFiles(t, "testdata/stories", setup, (*harness).run)
}

type harness struct {
	*envtest.Harness
	router    *routetest.Router
	served    *pointers.Served
	store     *pointers.Store
	links     links
	suspected map[idspace.ID]bool // neighbors that the router suspects of failure
	live      time.Duration       // how long a node counts as likely alive after contact
	c         *messages.Carrier
	calls     uint64
	stop      bool // makes Config.Forward refuse messages
	cfg       messages.Config
}

// noBoxes is the Sealer of an overlay in which no node can open a box.
type noBoxes struct{ messages.Sealer }

func (noBoxes) Key() []byte                               { return nil }
func (noBoxes) To(idspace.ID, *wire.SignedRecord) env.Box { return nil }

type links map[idspace.ID]time.Duration

func (l links) RTT(id idspace.ID) (time.Duration, bool)     { return l[id], l[id] > 0 }
func (l links) Where(idspace.ID) (c wire.Coord)             { return c }
func (l links) LikelyAlive(id idspace.ID, _ mono.Time) bool { return l[id] > 0 }

func (l links) LikelySince(lived, now mono.Time) bool { return now.Sub(lived) <= 10*time.Second }

func (l links) ByPrefix(r wire.ServerRef) (id idspace.ID, ok bool) {
	for id := range l { // unordered: at most one ID matches
		if wire.ServerRefTo(id) == r {
			return id, true
		}
	}
	return id, false
}

// neighbors is the fake messages.Links of the tests. It extends links with a configurable time for
// which a node counts as likely alive after the last contact.
type neighbors struct {
	links
	live *time.Duration
}

func (n neighbors) LikelySince(lived, now mono.Time) bool { return now.Sub(lived) < *n.live }

func newHarness(t testing.TB, forward bool) *harness {
	s := &harness{Harness: envtest.NewHarness(t), served: pointers.NewServed(pointers.Limits{}), links: make(links), suspected: make(map[idspace.ID]bool)}
	s.store = pointers.New(s.Env.Self, pointers.Limits{})
	cfg := messages.Config{Space: idspace.Hex, Self: s.Env.Self, Network: envtest.Network, Sends: 3, Inbound: 3, Sealer: noBoxes{}}
	if forward {
		cfg.Forward = func(u *env.Upcall) env.Transit {
			s.Env.Line("forward? %q from=%s", u.Payload, s.Env.Of(u.From))
			if s.stop {
				return env.Stop
			}
			return env.Pass
		}
	}
	s.router = routetest.New(s.Env)
	s.router.Default = s.Env.ID("n1")
	s.router.Hops[s.Env.Self] = s.Env.Self
	s.router.Open = func(id idspace.ID) bool { return s.links[id] > 0 && !s.suspected[id] }
	s.cfg = cfg
	s.reset(true)
	return s
}

// reset replaces the Carrier with a new one that has Config.Trusting set as given.
func (s *harness) reset(trusting bool) {
	s.cfg.Trusting = trusting
	if err := s.cfg.Validate(); err != nil {
		s.T.Fatal(err)
	}
	s.c = messages.New(s.cfg, messages.Deps{Router: s.router, Links: neighbors{s.links, &s.live}, Served: s.served, Store: s.store})
	s.router.Upcall = s.c
}

func (s *harness) run(t *testing.T, d *datadriven.TestData) string {
	if s.router.Configure(s.Harness, d) {
		return s.Env.Drain()
	}
	switch d.Cmd {
	case "send":
		s.send(d)
	case "cancel":
		s.c.OnCancel(s.Env, s.Call(d))
	case "located":
		s.located(d)
	case "reply":
		s.reply(d)
	case "lost":
		last := s.router.Last(s.Key(d.CmdArgs[0].Key))
		if d.HasArg("resent") {
			s.router.Resend(last)
		}
		s.router.Lose(s.Env, last, s.Refusal(envtest.Arg(d, "why", "")))
	case "arrive":
		s.arrive(d)
	case "handled":
		s.c.OnHandlerReply(s.Env, s.handled(d))
	case "hold":
		s.hold(d)
	case "met":
		for _, a := range d.CmdArgs {
			s.links[s.Env.ID(a.Key)] = time.Millisecond
			if len(a.Vals) > 0 {
				s.links[s.Env.ID(a.Key)] = s.Duration(a.Vals[0])
			}
		}
	case "live":
		s.live = s.Duration(d.CmdArgs[0].Key)
	case "silent":
		s.suspected[s.Env.ID(d.CmdArgs[0].Key)] = true
	case "doubt":
		p := s.store.Find(keyOf(s, d.CmdArgs[0].Key), s.Env.ID(d.CmdArgs[1].Key))
		s.store.RankLast(p.Server, s.Env.ID(envtest.Arg(d, "by", "")), s.Env.Now())
	case "serve":
		s.served.Add(keyOf(s, d.CmdArgs[0].Key))
	case "distrust":
		s.reset(false)
	case "verdict":
		s.c.OnVerdict(s.Env, &env.Verdict{Peer: s.Env.ID(d.CmdArgs[0].Key), For: env.Messages, Alive: !d.HasArg("dead")})
	case "stop", "pass":
		s.stop = d.Cmd == "stop"
	case "advance":
		s.Env.Advance(s.Duration(d.CmdArgs[0].Key), func(k env.TimerKey) { s.c.OnTimer(s.Env, k) })
	case "outstanding":
		sends, inbound := s.c.Outstanding()
		return fmt.Sprintf("sends=%d inbound=%d timers=%d\n", sends, inbound, s.Env.Timers())
	default:
		d.Fatalf(t, "no such command")
	}
	return s.Env.Drain()
}

func keyOf(s *harness, object string) pointers.Key {
	return pointers.Key{GUID: s.Env.ID(object), App: "app"}
}

func (s *harness) send(d *datadriven.TestData) {
	m := &env.SendRequest{
		Call: s.Call(d), Key: s.Object(d.CmdArgs[1].Key), App: envtest.App(d),
		Object: d.HasArg("object"), Exact: d.HasArg("exact"), Signed: d.HasArg("signed"), Repeat: d.HasArg("repeat"), Raced: d.HasArg("raced"), Payload: s.payload(d, "hi"),
	}
	m.Private = d.HasArg("private")
	m.Deadline, m.Zone = s.Deadline(d), envtest.Arg(d, "zone", "")
	if server := envtest.Arg(d, "server", ""); server != "" {
		m.Choice.Server.Server = s.Env.ID(server)
	}
	m.Choice.Silence, m.Choice.Declined = s.Duration(envtest.Arg(d, "silence", "0s")), s.IDs(envtest.Arg(d, "declined", ""))
	s.c.OnSend(s.Env, m)
}

// hold stores pointers with a lifetime of one minute.
func (s *harness) hold(d *datadriven.TestData) {
	copied := wire.Copy_COPY_PATH
	if d.HasArg("heir") {
		copied = wire.Copy_COPY_HEIR
	}
	for i, a := range d.CmdArgs[1:] {
		if len(a.Vals) == 0 || a.Key == "doors" {
			continue
		}
		guid, server := s.Env.ID(d.CmdArgs[0].Key), s.Env.ID(a.Key)
		rec := &wire.BatchRecord{Guid: guid[:], App: "app", Server: server[:], Generation: 1, Counter: 1, TtlS: 75}
		node := envtest.Node(a.Key, 1)
		opened, err := node.Node()
		if err != nil {
			s.T.Fatal(err)
		}
		meets := s.store.UpdateServer(server, node, opened)
		meets.Relays = s.doors(d)
		signed := envtest.Pointer(a.Key, rec)
		s.store.Put(pointers.Deposit{
			Signed: signed, Record: rec, Slice: pointers.NewBatchSlice(signed, rec, nil), Server: meets, From: s.Env.ID(a.Vals[0]),
			Copy: copied, Roots: 4, Latency: time.Duration(i+1) * time.Millisecond, TTLLeft: time.Minute, Deadline: s.Env.Now().Add(time.Minute),
		}, s.Env.Now())
	}
}

// doors parses the test argument doors=NODE+NODE, and returns these nodes in the packed format of a
// server's relays (the neighbors that can relay messages to the server).
func (s *harness) doors(d *datadriven.TestData) (packed []byte) {
	for _, door := range s.IDs(envtest.Arg(d, "doors", "")) {
		ref := wire.ServerRefTo(door)
		packed = append(packed, ref[:]...)
	}
	return packed
}

// path packs the IDs of the nodes in text, which has the form NODE+NODE.
func (s *harness) path(text string) []byte { return wire.PackIDs(s.IDs(text)) }

func (s *harness) located(d *datadriven.TestData) {
	m := &env.Located{Call: s.Call(d)}
	for _, a := range d.CmdArgs[1:] {
		if a.Key == "status" {
			m.Status = status(a.Vals[0])
			continue
		}
		if a.Key == "via" || a.Key == "doors" {
			continue
		}
		m.Replicas = append(m.Replicas, env.Replica{
			Server: s.Env.ID(a.Key), RTT: s.Duration(a.Vals[0]), Via: s.IDs(envtest.Arg(d, "via", "")), Doors: s.doors(d),
		})
	}
	s.c.OnLocated(s.Env, m)
}

func status(name string) env.Status {
	for status := env.OK; status < env.Limit; status++ {
		if strings.ReplaceAll(status.String(), " ", "-") == name {
			return status
		}
	}
	return env.Limit
}

func (s *harness) reply(d *datadriven.TestData) {
	m := &wire.Routed{Resent: d.HasArg("resent")}
	if why := envtest.Arg(d, "refused", ""); why != "" {
		m.Refusal = s.Refusal(why)
	}
	if d.HasArg("again") {
		m.RetryAfterMs = uint32(s.Duration(envtest.Arg(d, "again", "")).Milliseconds())
	}
	m.Body = wire.Pack(&wire.AppReply{Payload: []byte(envtest.Arg(d, "payload", "yes")), Error: envtest.Arg(d, "error", ""), Declined: d.HasArg("declined")})
	if d.HasArg("garbage") {
		m.Body = []byte{0xff}
	}
	s.router.Reply(s.Env, s.router.Last(s.Key(d.CmdArgs[0].Key)), m, s.Env.ID(envtest.Arg(d, "by", d.CmdArgs[0].Key)))
}

func (s *harness) arrive(d *datadriven.TestData) {
	key, from := s.Key(d.CmdArgs[1].Key), s.Env.ID(envtest.Arg(d, "from", "sender"))
	s.calls++
	body := &wire.AppMessage{
		App: "app", Payload: s.payload(d, "hi"), Via: s.path(envtest.Arg(d, "via", "")),
		Race: uint64(s.Int(envtest.Arg(d, "race", "0"))), Here: d.HasArg("here"),
	}
	if object := envtest.Arg(d, "guid", ""); object != "" {
		guid := s.Env.ID(object)
		body.Guid = guid[:]
	}
	m := &wire.Routed{
		Call: 1<<40 + s.calls, Key: key[:], BodyKind: wire.BodyKind_BODY_MESSAGE, Path: from[:], Exact: d.HasArg("exact"), Follow: d.HasArg("follow"),
		DeadlineMs: uint32(s.Duration(envtest.Arg(d, "deadline", "5s")).Milliseconds()),
	}
	if d.HasArg("secret") {
		body.Id = binary.BigEndian.Uint64(idOf(s.secret(d, "secret")))
	}
	if d.HasArg("cancel") {
		body.App, body.Payload = "/tapestry/cancel", append(s.secret(d, "cancel"), "app"...)
	}
	if d.HasArg("cancel-id") {
		body.App, body.Payload = "/tapestry/cancel", append(idOf(s.secret(d, "cancel-id")), "app"...)
	}
	if d.HasArg("signed") {
		body.Origin = s.origin(m, body, envtest.Arg(d, "signed", ""))
	}
	m.Body = wire.Pack(body)
	if d.HasArg("garbage") {
		m.Body = []byte{0xff}
	}
	s.router.Arrive(s.Env, d.CmdArgs[0].Key, m)
}

func (s *harness) secret(d *datadriven.TestData, arg string) []byte {
	return binary.BigEndian.AppendUint64(nil, uint64(s.Int(envtest.Arg(d, arg, ""))))
}

// idOf returns the ID of a message as docs/protocol/objects.md defines it.
func idOf(secret []byte) []byte {
	sum := sha256.Sum256(secret)
	return sum[:8]
}

// origin returns the signed record with which a sender authenticates message m. If wrong names a
// field, the record is signed for a message that differs from m in that field.
func (s *harness) origin(m *wire.Routed, body *wire.AppMessage, wrong string) *wire.SignedRecord {
	sender := newHarness(s.T, false)
	app, payload, key := body.App, body.Payload, wire.ID(m.Key)
	switch wrong {
	case "app":
		app = "other"
	case "payload":
		payload = []byte("other")
	case "key":
		key = s.Env.ID("other")
	}
	sender.c.OnSend(sender.Env, &env.SendRequest{Call: 1, Key: key, App: app, Payload: payload, Signed: true})
	sent := sender.router.Begun(1)
	if wrong != "call" {
		m.Call = sent.Call
	}
	signed, err := wire.Unpack(sent.Body, new(wire.AppMessage))
	if err != nil {
		s.T.Fatal(err)
	}
	return signed.Origin
}

func (s *harness) handled(d *datadriven.TestData) *env.HandlerReply {
	m := &env.HandlerReply{
		Ticket: uint64(s.Int(d.CmdArgs[0].Key)), Payload: s.payload(d, "yes"), Error: envtest.Arg(d, "error", ""),
	}
	if why := envtest.Arg(d, "refused", ""); why != "" {
		m.Refused = s.Refusal(why)
	}
	return m
}

func (s *harness) payload(d *datadriven.TestData, otherwise string) []byte {
	if size := envtest.Arg(d, "size", ""); size != "" {
		return make([]byte, s.Int(size))
	}
	return []byte(envtest.Arg(d, "payload", otherwise))
}

func (neighbors) AllWithin(time.Duration) bool { return false }
