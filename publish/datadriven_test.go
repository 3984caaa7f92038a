package publish_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest/routetest"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

const roots = envtest.Roots

// TestDataDriven runs the data-driven tests in testdata/stories. The node under test is "me", and
// each command prints the Publisher's actions. KEY is OBJECT#SALT. Commands:
//
//	publish CALL OBJECT [deadline=5s] [explain] [if-served]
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
//	audited OBJECT SALT=(have:NODE+…,lack:NODE+…) … [digits=1]
//	                               deliver an audit result; with digits, that of a sample,
//	                               valid for all keys with a common prefix of that length
//	window 2 period=30m ttl=1h     restart with this Config.Window
//	store | served | late          print the pointers, the served objects, or Late
//	advance 1s                     advance virtual time
//
// Pointers are stored by a real Placer without neighbors. Package placement tests their forwarding.
func TestDataDriven(t *testing.T) {
	setup := func(t *testing.T, _ string) *harness { return newHarness(t) }
	envtest.RunFiles(t, "testdata/stories", setup, (*harness).run)
}

type harness struct {
	*envtest.Harness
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

// implausibleRoots is a fake publish.Directory. Doubts returns true for the nodes in the set,
// whatever the key.
type implausibleRoots map[idspace.ID]bool

func (d implausibleRoots) Doubts(_ env.Env, root, _ idspace.ID) bool { return d[root] }

// audited runs the "audited" command, which gives the Publisher the result of a placement audit.
func (s *harness) audited(d *datadriven.TestData) {
	m := &env.Audited{GUID: s.Object(d.CmdArgs[0].Key), App: "app", Roots: make([]env.Surrounding, roots)}
	for _, a := range d.CmdArgs[1:] {
		if a.Key == "digits" {
			m.Sample = true
			for salt := range m.Roots {
				m.Roots[salt].Digits = int(s.Int(a.Vals[0]))
			}
			continue
		}
		salt := int(s.Int(a.Key))
		m.Salts = append(m.Salts, salt)
		for _, val := range a.Vals {
			what, names, _ := strings.Cut(val, ":")
			at := map[string]*[]idspace.ID{"have": &m.Roots[salt].Have, "lack": &m.Roots[salt].Lack}[what]
			for name := range strings.SplitSeq(names, "+") {
				*at = append(*at, s.Env.ID(name))
			}
		}
	}
	s.p.OnAudited(s.Env, m)
}

func newHarness(t testing.TB) *harness {
	s := &harness{Harness: envtest.NewHarness(t), implausible: make(implausibleRoots)}
	s.cfg = publish.Config{
		Space: idspace.Hex, Self: s.Env.Self, Network: envtest.Network, Generation: 7, Record: envtest.Node("me", 1),
		Trusting: true,
	}
	s.build(pointers.Limits{PerObject: 3, PerServer: 5, Served: 5})
	return s
}

func (s *harness) build(limits pointers.Limits) {
	if err := s.cfg.Validate(); err != nil {
		s.T.Fatal(err)
	}
	s.router = routetest.New(s.Env)
	s.router.Default = s.Env.ID("n1")
	s.store = pointers.New(s.Env.Self, limits)
	s.served = pointers.NewServed(limits)
	s.placer = placement.New(placement.Config{
		Space: idspace.Hex, Self: s.Env.Self, Network: envtest.Network, Record: s.cfg.Record, Lease: envtest.Lease("me"),
	}, placement.Deps{
		Router: noNearNodes{}, Links: links.New(links.Config{}.WithDefaults()), Store: s.store,
		Tables: &surrogate.Tables{
			Space: idspace.Hex, Self: s.Env.Self, Map: neighbormap.New(idspace.Hex, s.Env.Self, 3), Leaves: leafset.New(s.Env.Self, 4),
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

// noNearNodes is a stub router for the Placer. Near returns no nodes, so that no pointers are
// copied to nearby neighbors.
type noNearNodes struct{}

func (noNearNodes) Near(idspace.ID) []idspace.ID    { return nil }
func (noNearNodes) Surroundings() (none idspace.ID) { return none }

func (s *harness) run(t *testing.T, d *datadriven.TestData) string {
	switch d.Cmd {
	case "store":
		return s.describeStore()
	case "late":
		return fmt.Sprintln(s.p.Late(s.Env.Now()).Round(10 * time.Millisecond))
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
	return s.batchLog.String() + s.Env.Drain()
}

func (s *harness) do(d *datadriven.TestData) {
	switch d.Cmd {
	case "window":
		s.cfg.Window = int(s.Int(d.CmdArgs[0].Key))
		s.cfg.Period, s.cfg.TTL = s.Duration(envtest.Arg(d, "period", "30m")), s.Duration(envtest.Arg(d, "ttl", "1h"))
		s.build(pointers.Limits{PerObject: 3, PerServer: 5, Served: 5})
	case "publish":
		s.p.OnPublish(s.Env, &env.PublishRequest{
			Call: s.Call(d), GUID: s.Object(d.CmdArgs[1].Key), App: envtest.App(d), Deadline: s.Deadline(d),
			Explain: d.HasArg("explain"), IfServed: d.HasArg("if-served"),
		})
	case "unpublish":
		s.p.OnUnpublish(s.Env, &env.UnpublishRequest{
			Call: s.Call(d), GUID: s.Object(d.CmdArgs[1].Key), App: envtest.App(d), Deadline: s.Deadline(d),
		})
	case "room":
		s.build(pointers.Limits{Served: int(s.Int(d.CmdArgs[0].Key))})
	case "batch":
		s.p.OnPublishBatch(s.Env, &env.PublishBatchRequest{Call: s.Call(d), App: envtest.App(d), Part: s.part(d), Deadline: s.Deadline(d)})
	case "take-back":
		s.p.OnUnpublishBatch(s.Env, &env.UnpublishBatchRequest{Call: s.Call(d), App: envtest.App(d), Part: s.part(d), Deadline: s.Deadline(d)})
	case "placed", "missing":
		for range s.Int(envtest.Arg(d, "times", "4")) {
			for _, guid := range s.objects(d) {
				s.p.OnPlaced(s.Env, uint64(s.Int(d.CmdArgs[0].Key)), guid, d.Cmd == "placed")
			}
		}
	case "member":
		s.router.Left = envtest.Arg(d, "not", "") != ""
	case "cancel":
		s.p.OnCancel(s.Env, s.Call(d))
	case "withdraw":
		s.p.OnWithdraw(s.Env)
	case "activated":
		s.p.OnActivated()
	case "reply":
		s.reply(d)
	case "lost":
		s.router.Lose(s.Env, s.request(d), s.Refusal(envtest.Arg(d, "why", "")))
	case "arrive":
		s.arrive(d)
	case "hop":
		if d.HasArg("all") {
			clear(s.router.Hops)
		}
		s.router.Configure(s.Harness, d)
	case "restart":
		s.restart(d)
	case "sought":
		s.p.OnSought(s.Env, pointers.Key{GUID: s.Object(d.CmdArgs[0].Key), App: envtest.App(d)})
	case "distrust":
		s.cfg.Trusting = false
		s.build(pointers.Limits{PerObject: 3, PerServer: 5, Served: int(s.Int(envtest.Arg(d, "room", "5")))})
	case "doubt":
		for _, a := range d.CmdArgs {
			s.implausible[s.Env.ID(a.Key)] = true
		}
	case "audited":
		s.audited(d)
	case "forgotten":
		s.failRenew = true
	case "unheard":
		s.unsettled = true
	case "heard":
		s.unsettled = false
	case "settled":
		s.p.OnSettled(s.Env, &env.Settled{GUID: s.Object(d.CmdArgs[0].Key), App: envtest.App(d), Server: s.Env.ID(envtest.Arg(d, "server", "me"))})
	case "advance":
		s.advance(s.Duration(d.CmdArgs[0].Key))
	default:
		d.Fatalf(s.T, "no such command")
	}
}

// restart simulates a restart with a new generation. The arguments are the objects of the last run.
func (s *harness) restart(d *datadriven.TestData) {
	s.cfg.Generation++
	var kept []pointers.Key
	for _, a := range d.CmdArgs {
		kept = append(kept, pointers.Key{GUID: s.Object(a.Key), App: "app"})
	}
	s.cfg.FromLastRun = slices.Values(kept)
	s.build(pointers.Limits{PerObject: 3, PerServer: 5, Served: 5})
}

// part builds a batch of the numbered objects given by the argument o.
func (s *harness) part(d *datadriven.TestData) *batch.Part {
	part, err := batch.Build(idspace.Hex, s.objects(d), roots)
	if err != nil {
		d.Fatalf(s.T, "%v", err)
	}
	return part
}

// objects returns the IDs of the numbered objects in the range given by the argument o, as in
// o=3-7.
func (s *harness) objects(d *datadriven.TestData) (guids []idspace.ID) {
	var first, last int
	if _, err := fmt.Sscanf(envtest.Arg(d, "o", ""), "%d-%d", &first, &last); err != nil {
		d.Fatalf(s.T, "o: %v", err)
	}
	for i := first; i <= last; i++ {
		guids = append(guids, s.Env.ID(fmt.Sprint("o", i)))
	}
	return guids
}

func (s *harness) reply(d *datadriven.TestData) {
	m := &wire.Routed{}
	if why := envtest.Arg(d, "refused", ""); why != "" {
		m.Refusal = s.Refusal(why)
		m.Limit = wire.Limit(s.Int(envtest.Arg(d, "limit", "0")))
		m.RetryAfterMs = uint32(s.Int(envtest.Arg(d, "again", "0")))
	} else {
		generation, counter := s.sequence(envtest.Arg(d, "held", "0.0"))
		m.Body = wire.Pack(&wire.PublishReply{HeldGeneration: generation, HeldCounter: counter})
	}
	s.router.Reply(s.Env, s.request(d), m, s.Env.ID(envtest.Arg(d, "by", "root")))
}

func (s *harness) arrive(d *datadriven.TestData) {
	server := envtest.Arg(d, "server", "s1")
	guid, id := s.Object(d.CmdArgs[1].Key), s.Env.ID(server)
	generation, counter := s.sequence(envtest.Arg(d, "seq", "1.1"))
	left, salt := s.Int(envtest.Arg(d, "left", "3600")), s.Int(envtest.Arg(d, "salt", "0"))
	key := idspace.Hex.Salted(guid, int(s.Int(envtest.Arg(d, "key", fmt.Sprint(salt)))), roots)
	var path []byte
	for name := range strings.SplitSeq(envtest.Arg(d, "path", server), "/") {
		hop := s.Env.ID(name)
		path = append(path, hop[:]...)
	}
	rec := &wire.BatchRecord{
		Network: envtest.Arg(d, "network", ""), Guid: guid[:], App: "app", Server: id[:],
		Generation: generation, Counter: counter, Withdrawn: d.HasArg("withdrawn"),
		TtlS: uint32(s.Int(envtest.Arg(d, "ttl", "3600"))),
	}
	if d.HasArg("many") {
		rec = envtest.UnprovableBatch(rec)
	}
	s.calls++
	s.router.Arrive(s.Env, d.CmdArgs[0].Key, &wire.Routed{
		Call: 1<<40 + s.calls, Key: key[:], BodyKind: wire.BodyKind_BODY_PUBLISH, Path: path,
		SpentUs: 1000 * uint64(s.Int(envtest.Arg(d, "spent", "10"))), Explain: d.HasArg("explain"),
		Body: wire.Pack(&wire.Publish{
			Pointer: envtest.Pointer(server, rec),
			Server:  envtest.Node(envtest.Arg(d, "record", server), 1), Salt: uint32(salt), Roots: roots, LeftS: uint32(left),
			Pulse: envtest.Pulse(envtest.Arg(d, "record", server), uint32(s.Int(envtest.Arg(d, "token", "0")))),
		}),
	})
}

func (s *harness) describeStore() string {
	var b strings.Builder
	for _, p := range s.store.Sorted() {
		fmt.Fprintf(&b, "%s at %s seq=%v %v latency=%v left=%v counts=%v", s.Env.Of(p.GUID()), s.Env.Of(p.Server.ID),
			p.Sequence(), p.State, p.Latency, p.Expires().Sub(s.Env.Now()), p.Deadline().Sub(s.Env.Now()))
		for _, l := range p.PlacementList() {
			fmt.Fprintf(&b, " #%d←%s", l.Salt, s.Env.Of(l.CurrentBranch().Peer))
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
			s.Env.Of(o.GUID), o.Sequence(), o.AnyAck, o.Placed, o.FromLastRun)
	}
	return b.String()
}

func (s *harness) request(d *datadriven.TestData) int { return s.router.Last(s.Key(d.CmdArgs[0].Key)) }

func (s *harness) sequence(text string) (generation, counter uint64) {
	if _, err := fmt.Sscanf(text, "%d.%d", &generation, &counter); err != nil {
		s.T.Fatal(err)
	}
	return generation, counter
}
