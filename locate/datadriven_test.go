package locate_test

import (
	"fmt"
	"hash/crc32"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest/routetest"
	"github.com/tapestry-dolr/tapestry/locate"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const roots = envtest.Roots

// TestDataDriven runs the data-driven tests in testdata/stories. The node under test is "me", and
// each command prints the Locator's actions. KEY is OBJECT#SALT. Commands:
//
//	locate CALL OBJECT [nearest|first|all [hedged|roots] [enough=2]] [fresh [prompt]] [explain]
//	       [zone=eu [local]] [without=SERVER+…] [limit=4] [deadline=5s] [for=messages]
//	       [early] [message]
//	cancel CALL
//	reply KEY by=NODE [over=NODE] [n=NUMBER] [found=SERVER~30ms/…] [refused=no-route]
//	      [bad=network|object|record|withdrawn|many|proof|batched] [names=NODE+…] [unsure]
//	      [confirmed=INDEX] [salts] [vouched|named]
//	                              reply to the last request for KEY, or to request n
//	lost KEY why=not-joined       the request could not be sent
//	verdict NODE dead|unreachable|silent|rtt=20ms
//	                              deliver a probe result; after a failure, the query to the node's
//	                              ID is answered by another node, by the node itself, or not at all
//	arrive LABEL KEY [limit=4] [spent=10ms] [here] [fresh] [message] [zone=eu [local]] [explain]
//	       [or-successor] [trusting [has-records]]
//	                              receive another node's lookup request
//	hold|withdraw OBJECT SERVER=10ms … [doors=2] [heir]
//	                              store pointers or tombstones; with heir, as a successor for salt 0
//	hop KEY=NODE … | all=NODE     set next hops
//	connected                     all nodes have open connections, so iterative queries are direct
//	rtt NODE=10ms …               set link RTTs
//	down NODE=(KEY,nearer|farther[,left]) …
//	                              neighbors die or leave
//	place NODE=30ms …             set one-dimensional network coordinates
//	zone NODE=eu/ber …            set the zones in node records
//	light NODE                    give a node the weight 10
//	silent NODE …                 neighbors become unresponsive
//	accuse OBJECT SERVER          a neighbor reports the server dead
//	bury SERVER                   this node declares the server dead
//	expire                        delete expired pointers
//	near NODE …                   set the near nodes of every key
//	site NODE                     set the site node of every key
//	full | room                   set whether the router's window is full
//	strangers 10s                 two overlays merge for this long
//	within 5ms                    set the RTT of the farthest neighbor; the default is 1h
//	holders KEY NODE …            set the root of a key and its successors; the default is unknown
//	relayed NODE                  only a neighbor reaches this node
//	probed NODE=10ms              it has no link, and has just responded to a probe
//	stale NODE                    its distance is due for another sample
//	disputed NODE                 its next probe contradicts an old distance
//	role client|member            set this node's role
//	leaves changed                the leaf set has just changed
//	roots 1                       restart with this number of roots
//	distrust                      restart without Config.Trusting
//	know NODE … [of=NUMBER]       set the known members and the overlay's size
//	nearest KEY                   print the known members by distance to KEY
//	audit OBJECT SALT …           start a placement audit
//	settle NODE …                 search for ring neighbors, starting at these nodes
//	advance 1s                    advance virtual time
//
// In reply, names lists the nodes closest to the key, and bad=batched is a valid replica from a
// batch. With salts, the reply covers all keys of an iterative query, and otherwise only the first.
func TestDataDriven(t *testing.T) {
	setup := func(t *testing.T, _ string) *harness { return newHarness(t) }
	envtest.RunFiles(t, "testdata/stories", setup, (*harness).run)
}

type harness struct {
	*envtest.Harness
	router *routetest.Router
	store  *pointers.Store
	links  *links
	zones  map[string]string
	light  map[string]int32 // weight offsets
	cfg    locate.Config
	l      *locate.Locator
	calls  uint64

	roots     int // zero for the default
	place     *place
	directory *directory
}

// links is a fake locate.Links with configurable RTTs and coordinates.
type links struct {
	self   idspace.ID
	rtts   map[idspace.ID]time.Duration
	silent map[idspace.ID]mono.Time // last contact with unresponsive nodes; all others count as heard just now
	now    func() mono.Time
	places map[idspace.ID]wire.Coord
}

func (l *links) RTT(id idspace.ID) (time.Duration, bool) {
	rtt, ok := l.rtts[id]
	return rtt, ok
}

func (l *links) Heard(id idspace.ID) (at mono.Time, ok bool) {
	at, silent := l.silent[id]
	if !silent {
		at = l.now()
	}
	_, ok = l.rtts[id]
	return at, ok
}

func (l *links) Coord() []byte { return l.place(l.self).Packed() }

// Where returns coordinates only for neighbors.
func (l *links) Where(id idspace.ID) (c wire.Coord) {
	if _, met := l.rtts[id]; met {
		c = l.place(id)
	}
	return c
}

func (l *links) place(id idspace.ID) wire.Coord { return l.places[id] }

// Asked implements locate.Placement. It logs the server that the Locator returned in a lookup.
func (s *harness) Asked(_ env.Env, sv *pointers.Server) { s.Env.Line("asked for %s", s.Env.Of(sv.ID)) }

// Sought implements locate.Placement. It does nothing, because the test node publishes nothing.
func (s *harness) Sought(env.Env, pointers.Key) {}

func newHarness(t testing.TB) *harness {
	s := &harness{Harness: envtest.NewHarness(t), zones: make(map[string]string), light: make(map[string]int32)}
	s.links = &links{self: s.Env.Self, now: s.Env.Now, rtts: make(map[idspace.ID]time.Duration), silent: make(map[idspace.ID]mono.Time), places: make(map[idspace.ID]wire.Coord)}
	s.router = routetest.New(s.Env)
	s.router.Default = s.Env.ID("n1")
	s.store = pointers.New(s.Env.Self, pointers.Limits{})
	s.directory = &directory{env: s.Env, size: 1}
	s.place = newPlace(s)
	s.reset(true)
	return s
}

// reset replaces the Locator with a new one that has Config.Trusting set as given.
func (s *harness) reset(trusting bool) {
	cfg := locate.Config{Space: idspace.Hex, Self: s.Env.Self, Network: envtest.Network, Roots: s.roots, Asks: 3, Trusting: trusting}
	if err := cfg.Validate(); err != nil {
		s.T.Fatal(err)
	}
	s.cfg = cfg
	s.l = locate.New(cfg, locate.Deps{
		Router: s.router, Links: s.links, Store: s.store, Placement: s, Directory: s.directory,
		View: s.place.view(),
	})
	s.router.Upcall = s.l
}

func (s *harness) run(t *testing.T, d *datadriven.TestData) string {
	if s.router.Configure(s.Harness, d) {
		return s.Env.Drain()
	}
	switch d.Cmd {
	case "locate":
		s.locate(d)
	case "cancel":
		s.l.OnCancel(s.Env, s.Call(d))
	case "reply":
		s.reply(d)
	case "lost":
		s.router.Lose(s.Env, s.request(d), s.Refusal(envtest.Arg(d, "why", "")))
	case "verdict":
		s.verdict(d)
	case "arrive":
		s.arrive(d)
	case "hold", "withdraw":
		s.hold(d)
	case "connected":
		s.Env.Connected = true
	case "rtt":
		for _, a := range d.CmdArgs {
			s.links.rtts[s.Env.ID(a.Key)] = s.Duration(a.Vals[0])
		}
	case "silent":
		for _, a := range d.CmdArgs {
			s.links.silent[s.Env.ID(a.Key)] = s.Env.Now()
		}
	case "place":
		for _, a := range d.CmdArgs {
			at := wire.Point{Error: 0.1}
			at.Vec[0] = s.Duration(a.Vals[0]).Seconds()
			s.links.places[s.Env.ID(a.Key)] = at.Pack()
		}
	case "zone":
		for _, a := range d.CmdArgs {
			s.zones[a.Key] = a.Vals[0]
		}
	case "light":
		s.light[d.CmdArgs[0].Key] = 10 - wire.DefaultWeight
	case "accuse":
		p := s.store.Find(pointers.Key{GUID: s.Object(d.CmdArgs[0].Key), App: "app"}, s.Env.ID(d.CmdArgs[1].Key))
		s.store.RankLast(p.Server, s.Env.ID("gossip"), s.Env.Now())
	case "bury":
		for _, a := range d.CmdArgs {
			s.store.HidePointers(s.Env.ID(a.Key), s.Env.Now())
		}
	case "expire":
		s.store.Expire(s.Env.Now(), math.MaxInt)
	case "advance":
		s.Env.Advance(s.Duration(d.CmdArgs[0].Key), func(k env.TimerKey) { s.l.OnTimer(s.Env, k) })
	case "down":
		s.down(d)
	case "strangers":
		s.l.OnStrangers(&env.Strangers{Until: s.Env.Now().Add(s.Duration(d.CmdArgs[0].Key))})
	case "site", "within", "holders", "relayed", "role", "leaves", "stale", "disputed", "probed":
		s.place.configure(d)
	case "timers":
		return fmt.Sprintln(s.Env.Timers())
	default:
		s.runIterative(t, d)
	}
	return s.Env.Drain()
}

func (s *harness) locate(d *datadriven.TestData) {
	m := &env.LocateRequest{
		Call: s.Call(d), GUID: s.Object(d.CmdArgs[1].Key), App: envtest.App(d),
		Limit: int(s.Int(envtest.Arg(d, "limit", "0"))), Goal: goalOf(d), Explain: d.HasArg("explain"),
		Fresh: d.HasArg("fresh"), Zone: envtest.Arg(d, "zone", ""), Local: d.HasArg("local"),
	}
	m.Enough, m.Prompt = int(s.Int(envtest.Arg(d, "enough", "0"))), d.HasArg("prompt")
	m.Early, m.ForMessage = d.HasArg("early"), d.HasArg("message")
	m.Without = s.IDs(envtest.Arg(d, "without", ""))
	m.Deadline = s.Deadline(d)
	if envtest.Arg(d, "for", "") == "messages" {
		m.For = env.Messages
	}
	s.l.OnLocate(s.Env, m)
}

func goalOf(d *datadriven.TestData) env.Goal {
	switch {
	case d.HasArg("roots"):
		return env.GoalRootList
	case d.HasArg("hedged"):
		return env.GoalHedgedList
	case d.HasArg("all"):
		return env.GoalList
	case d.HasArg("nearest"):
		return env.GoalNearest
	case d.HasArg("first"):
		return env.GoalFirst
	}
	return env.GoalMeasured
}

func (s *harness) verdict(d *datadriven.TestData) {
	peer, rtt := s.Env.ID(d.CmdArgs[0].Key), s.Duration(envtest.Arg(d, "rtt", "0s"))
	s.l.OnVerdict(s.Env, &env.Verdict{Peer: peer, For: env.Locate, Alive: d.HasArg("rtt"), RTT: rtt})
	switch {
	case d.HasArg("dead"):
		s.router.Reply(s.Env, s.router.Last(peer), new(wire.Routed), s.Env.ID("root"))
	case d.HasArg("unreachable"):
		s.router.Reply(s.Env, s.router.Last(peer), new(wire.Routed), peer)
	}
}

func (s *harness) reply(d *datadriven.TestData) {
	name, _, _ := strings.Cut(d.CmdArgs[0].Key, "#")
	m := &wire.Routed{}
	if why := envtest.Arg(d, "refused", ""); why != "" {
		m.Refusal = s.Refusal(why)
	}
	if name := envtest.Arg(d, "over", ""); name != "" {
		hop := s.Env.ID(name)
		m.Trail = hop[:]
	}
	body := new(wire.LocateReply)
	for found := range strings.FieldsSeq(strings.ReplaceAll(envtest.Arg(d, "found", ""), "/", " ")) {
		server, rtt, _ := strings.Cut(found, "~")
		body.Replicas = append(body.Replicas, s.found(name, server, s.Duration(rtt), envtest.Arg(d, "bad", "")))
	}
	names := strings.FieldsFunc(envtest.Arg(d, "names", ""), func(r rune) bool { return r == '+' })
	if by := envtest.Arg(d, "by", ""); by != "" && !d.HasArg("unlisted") { // An honest responder lists itself.
		names = append(names, by)
	}
	for _, name := range names {
		s.Env.ID(name) // register the name for the output
		body.Nearest = append(body.Nearest, envtest.Node(name, 1))
	}
	for _, f := range body.Replicas {
		if d.HasArg("vouched") || d.HasArg("named") {
			f.Pointer, f.Name, f.Generation, f.Counter = nil, uint64(crc32.ChecksumIEEE(f.Server.Payload)), 1, 1
		}
		if d.HasArg("named") {
			f.Server = nil
		}
	}
	if index := envtest.Arg(d, "confirmed", ""); index != "" {
		body.Confirmed = []*wire.ConfirmedReplica{{Index: uint32(s.Int(index))}}
	}
	if d.HasArg("salts") {
		body.Salts = 1<<wire.MaxRoots - 1
	}
	body.Unsure = d.HasArg("unsure")
	if server, since, ok := strings.Cut(envtest.Arg(d, "silent", ""), "~"); ok {
		id := s.Env.ID(server)
		body.Silent, body.SilentS = id[:], uint32(s.Duration(since)/time.Second)
	}
	m.Body = wire.Pack(body)
	if d.HasArg("garbage") {
		m.Body = []byte{0xff}
	}
	if d.HasArg("explain") {
		by := s.Env.ID(envtest.Arg(d, "by", "root"))
		m.Notes = []*wire.HopNote{{Node: by[:], Rule: wire.Rule_RULE_ROOT, Pointers: uint32(len(body.Replicas))}}
	}
	s.router.Reply(s.Env, s.request(d), m, s.Env.ID(envtest.Arg(d, "by", "root")))
}

// found builds a replica for a lookup reply. If bad is not empty, it names a defect to build in;
// the exception is "batched", which gives a valid replica from a batch.
func (s *harness) found(object, server string, rtt time.Duration, bad string) *wire.FoundReplica {
	if bad == "object" {
		object = "another"
	}
	guid, id := s.Object(object), s.Env.ID(server)
	rec := &wire.BatchRecord{
		Guid: guid[:], App: "app", Server: id[:], Generation: 1, Counter: 1, TtlS: 75, Withdrawn: bad == "withdrawn",
	}
	if bad == "network" {
		rec.Network = "other"
	}
	var proof []byte
	switch bad {
	case "many":
		rec = envtest.UnprovableBatch(rec)
	case "batched", "proof":
		rec, proof = envtest.Batch(rec, 2, 4)
	}
	under := uint32(2)
	if bad == "proof" {
		under = 1 // the proof is invalid for this salt
	}
	node := server
	if bad == "record" {
		node = "somebody"
	}
	return &wire.FoundReplica{
		Pointer: envtest.Pointer(server, rec), Proof: proof, Under: under, Coord: s.links.place(id).Packed(), RttUs: uint64(rtt.Microseconds()),
		Server: envtest.Seal(wire.NodeKind, node, &wire.NodeRecord{
			Network: envtest.Network, Peer: []byte(node), Generation: 1, Version: 1, Zone: s.zones[node], WeightOffset: s.light[node],
		}),
	}
}

func (s *harness) arrive(d *datadriven.TestData) {
	name, _, _ := strings.Cut(d.CmdArgs[1].Key, "#")
	guid, key, from := s.Object(name), s.Key(d.CmdArgs[1].Key), s.Env.ID("asker")
	s.calls++
	m := &wire.Routed{
		Call: 1<<40 + s.calls, Key: key[:], BodyKind: wire.BodyKind_BODY_LOCATE, Path: from[:],
		SpentUs: uint64(s.Duration(envtest.Arg(d, "spent", "10ms")).Microseconds()), Explain: d.HasArg("explain"),
		Body: wire.Pack(&wire.Locate{
			Guid: guid[:], App: "app", Limit: uint32(s.Int(envtest.Arg(d, "limit", "4"))), Here: d.HasArg("here"),
			Fresh: d.HasArg("fresh"), Cached: d.HasArg("message"), Zone: envtest.Arg(d, "zone", ""), Local: d.HasArg("local"),
			Coord: s.links.place(from).Packed(), Nearest: uint32(s.Int(envtest.Arg(d, "nearest", "0"))),
			OrSuccessor: d.HasArg("or-successor"), Trusting: d.HasArg("trusting"), HasRecords: d.HasArg("has-records"),
		}),
	}
	if d.HasArg("garbage") {
		m.Body = []byte{0xff}
	}
	s.router.Arrive(s.Env, d.CmdArgs[0].Key, m)
	for _, note := range m.Notes {
		s.Env.Line("note %s %d", note.Rule.Name(), note.Pointers)
	}
}

// hold stores pointers or tombstones with a lifetime of one minute.
func (s *harness) hold(d *datadriven.TestData) {
	for _, a := range d.CmdArgs[1:] {
		if a.Key == "doors" || a.Key == "left" || a.Key == "heir" {
			continue
		}
		f := s.found(d.CmdArgs[0].Key, a.Key, 0, map[string]string{"withdraw": "withdrawn"}[d.Cmd])
		rec, err := f.Pointer.Pointer()
		if err != nil {
			s.T.Fatal(err)
		}
		node, err := f.Server.Node()
		if err != nil {
			s.T.Fatal(err)
		}
		server := s.store.UpdateServer(s.Env.ID(a.Key), f.Server, node)
		server.Coord = s.links.place(server.ID)
		for range s.Int(envtest.Arg(d, "doors", "0")) {
			server.Relays = append(server.Relays, make([]byte, 8)...)
		}
		kind := wire.Copy_COPY_PATH
		if d.HasArg("heir") {
			kind = wire.Copy_COPY_HEIR
		}
		s.store.Put(pointers.Deposit{
			Copy:   kind,
			Signed: f.Pointer, Record: rec, Slice: pointers.NewBatchSlice(f.Pointer, rec, nil), Server: server, From: server.ID, Roots: roots,
			Latency: s.Duration(a.Vals[0]), TTLLeft: s.Duration(envtest.Arg(d, "left", "1m")), Deadline: s.Env.Now().Add(time.Minute),
		}, s.Env.Now())
	}
}

// request returns the number of the request given by the argument n, or else of the last request
// for the command's key.
func (s *harness) request(d *datadriven.TestData) int {
	if n := envtest.Arg(d, "n", ""); n != "" {
		return int(s.Int(n))
	}
	return s.router.Last(s.Key(d.CmdArgs[0].Key))
}

// down tells the Locator that nodes have died or left. The test command states whether each node is
// nearer to a key than this node, or farther; down first checks that this is true.
func (s *harness) down(d *datadriven.TestData) {
	for _, a := range d.CmdArgs {
		id, why := s.Env.ID(a.Key), env.Dead
		key, wanted := a.Vals[0], a.Vals[1] == "nearer"
		if got := idspace.Hex.Closer(id, s.Env.Self, s.Key(key)); got != wanted {
			d.Fatalf(s.T, "%s is nearer to %s than me: %v", a.Key, key, got)
		}
		if len(a.Vals) > 2 {
			why = env.Left
		} else {
			s.l.Absence.OnDeath(s.Env.Now(), id)
		}
		s.l.OnDown(s.Env, &env.Down{Peer: id, Why: why})
	}
}
