package publish_test

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest/routetest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/publish"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

const roots = 4

// TestDataDriven runs the data-driven tests in testdata/stories. The node under test is "me", and
// each command prints the Publisher's actions. KEY is OBJECT#SALT. Commands:
//
//	publish CALL OBJECT [deadline=5s] [explain]
//	unpublish CALL OBJECT [deadline=5s]
//	batch|take-back CALL o=1-40    publish or withdraw a batch of numbered objects
//	placed|missing COUNTER o=1-40  report the roots' results for a batch
//	cancel CALL
//	withdraw | activated           leave gracefully, or become a member
//	reply KEY by=NODE [held=1.2] [refused=limit [limit=NUMBER] [again=MS]]
//	                               reply to the last request for KEY
//	lost KEY why=not-joined        the last request for KEY could not be sent
//	arrive LABEL OBJECT server=NODE seq=1.2 [salt=0] [left=3600] [path=a/b] [spent=10] [withdrawn]
//	                               receive another node's publish request
//	hop KEY=NODE … | all=NODE      set next hops
//	restart OBJECT …               restart, with these objects from the last run
//	sought OBJECT                  a lookup for the object passes this node
//	forgotten                      batches can no longer be renewed
//	unheard | heard                set whether holders of copies still lack tombstones
//	settled OBJECT server=NODE     the holders have the tombstone, or have timed out
//	distrust [room=5]              restart without Config.Trusting
//	doubt NODE …                   mark nodes as implausible roots
//	surveyed OBJECT SALT=(have:NODE+…,lack:NODE+…) … [digits=1]
//	                               deliver an audit result; with digits, that of a sample,
//	                               valid for all keys with a common prefix of that length
//	window 2 period=30m life=1h    restart with this Config.Window
//	store | served | late          print the pointers, the served objects, or Late
//	advance 1s                     advance virtual time
//
// Pointers are stored by a real Placer without neighbors. Package placement tests their forwarding.
func TestDataDriven(t *testing.T) {
	datadriven.Walk(t, "testdata/stories", func(t *testing.T, path string) {
		s := newHarness(t)
		datadriven.RunTest(t, path, s.run)
	})
}

type harness struct {
	t                    testing.TB
	env                  *envtest.Env
	router               *routetest.Router
	unsettled, failRenew bool

	store       *pointers.Store
	served      *pointers.Served
	placer      *placement.Placer
	cfg         publish.Config
	p           *publish.Publisher
	calls       uint64
	batchLog    strings.Builder
	implausible implausibleRoots
}

// implausibleRoots is a fake publish.Directory: the set of nodes that are implausible as any root.
type implausibleRoots map[idspace.ID]bool

func (d implausibleRoots) Doubts(_ env.Env, root, _ idspace.ID) bool { return d[root] }

// surveyed delivers the result of a placement audit.
func (s *harness) surveyed(d *datadriven.TestData) {
	m := &env.Surveyed{Survey: env.Survey{GUID: s.object(d.CmdArgs[0].Key), App: "app"}, Roots: make([]env.Surrounding, roots)}
	for _, a := range d.CmdArgs[1:] {
		if a.Key == "digits" {
			m.Sample = true
			for salt := range m.Roots {
				m.Roots[salt].Digits = int(s.number(a.Vals[0]))
			}
			continue
		}
		salt := int(s.number(a.Key))
		m.Salts = append(m.Salts, salt)
		for _, val := range a.Vals {
			what, names, _ := strings.Cut(val, ":")
			at := map[string]*[]idspace.ID{"have": &m.Roots[salt].Have, "lack": &m.Roots[salt].Lack}[what]
			for _, name := range strings.Split(names, "+") {
				*at = append(*at, s.env.ID(name))
			}
		}
	}
	s.p.OnSurveyed(s.env, m)
}

func newHarness(t testing.TB) *harness {
	s := &harness{t: t, env: envtest.New("me"), implausible: make(implausibleRoots)}
	s.cfg = publish.Config{
		Space: idspace.Hex, Self: s.env.Self, Network: envtest.Network, Generation: 7, Record: envtest.Node("me", 1),
		Trusting: true,
	}
	s.build(pointers.Limits{PerObject: 3, PerServer: 5, Served: 5})
	return s
}

func (s *harness) build(limits pointers.Limits) {
	if err := s.cfg.Validate(); err != nil {
		s.t.Fatal(err)
	}
	s.router = routetest.New(s.env)
	s.router.Default = s.env.ID("n1")
	s.store = pointers.New(s.env.Self, limits)
	s.served = pointers.NewServed(limits)
	s.placer = placement.New(placement.Config{
		Space: idspace.Hex, Self: s.env.Self, Network: envtest.Network, Record: s.cfg.Record, Lease: envtest.Lease("me"),
	}, placement.Deps{
		Router: noNearNodes{}, Links: links.New(links.Config{}.WithDefaults()), Store: s.store,
		Tables: &surrogate.Tables{
			Space: idspace.Hex, Self: s.env.Self, Map: neighbormap.New(idspace.Hex, s.env.Self, 3), Leaves: leafset.New(s.env.Self, 4),
		},
	})
	s.p = publish.New(s.cfg, publish.Deps{Router: s.router, Placement: fakePlacement{s.placer, &s.unsettled, &s.batchLog, &s.failRenew}, Store: s.store, Served: s.served, Directory: s.implausible})
	s.router.Upcall = s.p
}

// fakePlacement wraps a real Placer. It logs batches instead of placing them, and lets tests
// control the results of Settled and Renew.
type fakePlacement struct {
	*placement.Placer
	unsettled *bool
	log       *strings.Builder // receives one line per Serve and successful Renew
	failRenew *bool            // makes Renew fail
}

// Serve logs the batch.
func (c fakePlacement) Serve(e env.Env, name uint64, signed *wire.SignedRecord, part *batch.Part, until mono.Time) {
	rec, err := signed.Batch()
	if err != nil {
		panic(err)
	}
	withdrawn := ""
	if rec.Withdrawn {
		withdrawn = " withdrawn"
	}
	fmt.Fprintf(c.log, "serve %d: %d objects of %q seq=%d.%d%s for %v\n", name, rec.Objects(), rec.App, rec.Generation, rec.Counter, withdrawn,
		until.Sub(e.Now()))
}

// Renew logs the renewed record, unless renewals are set to fail.
func (c fakePlacement) Renew(e env.Env, _ *wire.SignedRecord, rec *wire.BatchRecord) bool {
	if !*c.failRenew {
		fmt.Fprintf(c.log, "%v: renew %d objects of %q seq=%d.%d\n", time.Duration(e.Now()).Round(time.Second), rec.Objects(), rec.App,
			rec.Generation, rec.Counter)
	}
	return !*c.failRenew
}

func (c fakePlacement) Settled(env.Env, *pointers.Pointer) bool { return !*c.unsettled }

// noNearNodes is a router for the Placer that has no near nodes.
type noNearNodes struct{}

func (noNearNodes) Near(idspace.ID) []idspace.ID    { return nil }
func (noNearNodes) Surroundings() (none idspace.ID) { return none }

func (s *harness) run(t *testing.T, d *datadriven.TestData) string {
	s.t = t
	switch d.Cmd {
	case "store":
		return s.describeStore()
	case "late":
		return fmt.Sprintln(s.p.Late(s.env.Now()).Round(10 * time.Millisecond))
	case "served":
		return s.describeServed()
	}
	s.do(d)
	for _, check := range []func() error{s.store.Check, s.served.Check} {
		if err := check(); err != nil {
			d.Fatalf(t, "%v", err)
		}
	}
	defer s.batchLog.Reset()
	return s.batchLog.String() + s.env.Drain()
}

func (s *harness) do(d *datadriven.TestData) {
	switch d.Cmd {
	case "window":
		s.cfg.Window = int(s.number(d.CmdArgs[0].Key))
		s.cfg.Period, s.cfg.Life = s.duration(arg(d, "period", "30m")), s.duration(arg(d, "life", "1h"))
		s.build(pointers.Limits{PerObject: 3, PerServer: 5, Served: 5})
	case "publish":
		s.p.OnPublish(s.env, &env.PublishRequest{
			Call: s.call(d), GUID: s.object(d.CmdArgs[1].Key), App: s.app(d), Deadline: s.deadline(d), Explain: d.HasArg("explain"),
		})
	case "unpublish":
		s.p.OnUnpublish(s.env, &env.UnpublishRequest{
			Call: s.call(d), GUID: s.object(d.CmdArgs[1].Key), App: s.app(d), Deadline: s.deadline(d),
		})
	case "room":
		s.build(pointers.Limits{Served: int(s.number(d.CmdArgs[0].Key))})
	case "batch":
		s.p.OnPublishBatch(s.env, &env.PublishBatchRequest{Call: s.call(d), App: s.app(d), Part: s.part(d), Deadline: s.deadline(d)})
	case "take-back":
		s.p.OnUnpublishBatch(s.env, &env.UnpublishBatchRequest{Call: s.call(d), App: s.app(d), Part: s.part(d), Deadline: s.deadline(d)})
	case "placed", "missing":
		for range s.number(arg(d, "times", "4")) {
			for _, guid := range s.objects(d) {
				s.p.OnPlaced(s.env, uint64(s.number(d.CmdArgs[0].Key)), guid, d.Cmd == "placed")
			}
		}
	case "member":
		s.router.Left = arg(d, "not", "") != ""
	case "cancel":
		s.p.OnCancel(s.env, s.call(d))
	case "withdraw":
		s.p.OnWithdraw(s.env)
	case "activated":
		s.p.OnActivated()
	case "reply":
		s.reply(d)
	case "lost":
		s.router.Lose(s.env, s.request(d), s.refusal(arg(d, "why", "")))
	case "arrive":
		s.arrive(d)
	case "hop":
		s.hops(d)
	case "restart":
		s.restart(d)
	case "sought":
		s.p.OnSought(s.env, pointers.Key{GUID: s.object(d.CmdArgs[0].Key), App: s.app(d)})
	case "distrust":
		s.cfg.Trusting = false
		s.build(pointers.Limits{PerObject: 3, PerServer: 5, Served: int(s.number(arg(d, "room", "5")))})
	case "doubt":
		for _, a := range d.CmdArgs {
			s.implausible[s.env.ID(a.Key)] = true
		}
	case "surveyed":
		s.surveyed(d)
	case "forgotten":
		s.failRenew = true
	case "unheard":
		s.unsettled = true
	case "heard":
		s.unsettled = false
	case "settled":
		s.p.OnSettled(s.env, &env.Settled{GUID: s.object(d.CmdArgs[0].Key), App: s.app(d), Server: s.env.ID(arg(d, "server", "me"))})
	case "advance":
		s.advance(s.duration(d.CmdArgs[0].Key))
	default:
		d.Fatalf(s.t, "no such command")
	}
}

// restart simulates a restart with a new generation. The arguments are the objects of the last run.
func (s *harness) restart(d *datadriven.TestData) {
	s.cfg.Generation++
	var kept []pointers.Key
	for _, a := range d.CmdArgs {
		kept = append(kept, pointers.Key{GUID: s.object(a.Key), App: "app"})
	}
	s.cfg.FromLastRun = slices.Values(kept)
	s.build(pointers.Limits{PerObject: 3, PerServer: 5, Served: 5})
}

// part builds a batch of the numbered objects given by the argument o.
func (s *harness) part(d *datadriven.TestData) *batch.Part {
	part, err := batch.Build(idspace.Hex, s.objects(d), roots)
	if err != nil {
		d.Fatalf(s.t, "%v", err)
	}
	return part
}

// objects returns the IDs of the numbered objects in the range given by the argument o, as in
// o=3-7.
func (s *harness) objects(d *datadriven.TestData) (guids []idspace.ID) {
	var first, last int
	if _, err := fmt.Sscanf(arg(d, "o", ""), "%d-%d", &first, &last); err != nil {
		d.Fatalf(s.t, "o: %v", err)
	}
	for i := first; i <= last; i++ {
		guids = append(guids, s.env.ID(fmt.Sprint("o", i)))
	}
	return guids
}

// object names the object and its salted keys.
func (s *harness) object(name string) idspace.ID {
	guid := s.env.ID(name)
	for salt := range roots {
		s.env.Call(idspace.Hex.Salted(guid, salt, roots), fmt.Sprintf("%s#%d", name, salt))
	}
	return guid
}

func (s *harness) reply(d *datadriven.TestData) {
	m := &wire.Routed{}
	if why := arg(d, "refused", ""); why != "" {
		m.Refusal = s.refusal(why)
		m.Limit = wire.Limit(s.number(arg(d, "limit", "0")))
		m.RetryAfterMs = uint32(s.number(arg(d, "again", "0")))
	} else {
		generation, counter := s.sequence(arg(d, "held", "0.0"))
		m.Body = wire.Pack(&wire.PublishReply{HeldGeneration: generation, HeldCounter: counter})
	}
	s.router.Reply(s.env, s.request(d), m, s.env.ID(arg(d, "by", "root")))
}

func (s *harness) arrive(d *datadriven.TestData) {
	server := arg(d, "server", "s1")
	guid, id := s.object(d.CmdArgs[1].Key), s.env.ID(server)
	generation, counter := s.sequence(arg(d, "seq", "1.1"))
	left, salt := s.number(arg(d, "left", "3600")), s.number(arg(d, "salt", "0"))
	key := idspace.Hex.Salted(guid, int(s.number(arg(d, "key", fmt.Sprint(salt)))), roots)
	var path []byte
	for _, name := range strings.Split(arg(d, "path", server), "/") {
		hop := s.env.ID(name)
		path = append(path, hop[:]...)
	}
	rec := &wire.BatchRecord{
		Network: arg(d, "network", ""), Guid: guid[:], App: "app", Server: id[:],
		Generation: generation, Counter: counter, Withdrawn: d.HasArg("withdrawn"),
		LifeS: uint32(s.number(arg(d, "life", "3600"))),
	}
	if d.HasArg("many") {
		rec = envtest.Many(rec)
	}
	s.calls++
	s.router.Arrive(s.env, d.CmdArgs[0].Key, &wire.Routed{
		Call: 1<<40 + s.calls, Key: key[:], BodyKind: wire.BodyKind_BODY_PUBLISH, Path: path,
		SpentUs: 1000 * uint64(s.number(arg(d, "spent", "10"))), Explain: d.HasArg("explain"),
		Body: wire.Pack(&wire.Publish{
			Pointer: envtest.Pointer(server, rec),
			Server:  envtest.Node(arg(d, "record", server), 1), Salt: uint32(salt), Roots: roots, LeftS: uint32(left),
			Pulse: envtest.Pulse(arg(d, "record", server), uint32(s.number(arg(d, "token", "0")))),
		}),
	})
}

func (s *harness) hops(d *datadriven.TestData) {
	for _, a := range d.CmdArgs {
		if a.Key == "all" {
			s.router.Default = s.env.ID(a.Vals[0])
			clear(s.router.Hops)
			continue
		}
		s.router.Hops[s.key(a.Key)] = s.env.ID(a.Vals[0])
	}
}

func (s *harness) describeStore() string {
	var b strings.Builder
	for _, p := range s.store.Sorted() {
		fmt.Fprintf(&b, "%s at %s seq=%v %v latency=%v left=%v counts=%v", s.env.Of(p.GUID()), s.env.Of(p.Server.ID),
			p.Sequence(), p.State, p.Latency, p.Expires().Sub(s.env.Now()), p.Deadline().Sub(s.env.Now()))
		for _, l := range p.PlacementList() {
			fmt.Fprintf(&b, " #%d←%s", l.Salt, s.env.Of(l.CurrentBranch().Peer))
		}
		b.WriteString("\n")
	}
	fmt.Fprintf(&b, "refused=%d evicted=%d expired=%d\n", s.store.Stats().Refused, s.store.Stats().Evicted, s.store.Stats().Expired)
	return b.String()
}

func (s *harness) describeServed() string {
	var b strings.Builder
	for _, o := range s.served.Sorted() {
		fmt.Fprintf(&b, "%s seq=%v established=%v stands=%v kept=%v\n",
			s.env.Of(o.GUID), o.Sequence(), o.AnyAck, o.Placed, o.FromLastRun)
	}
	return b.String()
}

func arg(d *datadriven.TestData, name, otherwise string) string {
	for _, a := range d.CmdArgs {
		if a.Key == name && len(a.Vals) > 0 {
			return a.Vals[0]
		}
	}
	return otherwise
}

func (s *harness) call(d *datadriven.TestData) env.Call { return env.Call(s.number(d.CmdArgs[0].Key)) }

// key reads OBJECT#SALT.
func (s *harness) key(text string) idspace.ID {
	name, salt, _ := strings.Cut(text, "#")
	return idspace.Hex.Salted(s.object(name), int(s.number(salt)), roots)
}

func (s *harness) request(d *datadriven.TestData) int { return s.router.Last(s.key(d.CmdArgs[0].Key)) }

// app is the application; "\\xff" stands for a name that is no text.
func (s *harness) app(d *datadriven.TestData) string {
	return strings.ReplaceAll(arg(d, "app", "app"), `\xff`, "\xff")
}

func (s *harness) number(text string) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

func (s *harness) sequence(text string) (generation, counter uint64) {
	if _, err := fmt.Sscanf(text, "%d.%d", &generation, &counter); err != nil {
		s.t.Fatal(err)
	}
	return generation, counter
}

func (s *harness) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.t.Fatal(err)
	}
	return d
}

func (s *harness) deadline(d *datadriven.TestData) (at mono.Time) {
	if in := arg(d, "deadline", ""); in != "" {
		return s.env.Now().Add(s.duration(in))
	}
	return 0
}

func (s *harness) refusal(name string) wire.Refusal {
	for r := range wire.Refusal_name {
		if wire.Refusal(r).Name() == name {
			return wire.Refusal(r)
		}
	}
	s.t.Fatalf("no refusal %q", name)
	return 0
}
