package placement_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// TestDataDriven runs the data-driven tests in testdata/stories against a single Placer, whose node
// is named "me". The output of each command is what the Placer sent, posted and emitted.
//
// Setup and inspection:
//
//	new [per-server=N] [per-object=N] [per-node=N] [window=N] [many=N]
//	know NODE=RTT …          add neighbors to the tables
//	forget NODE …            remove neighbors from the tables
//	lifetime DURATION        set the estimated lifetime of neighbors
//	route OBJECT#SALT …      print the next hop and the successors
//	store                    print the stored pointers
//	advance DURATION         advance virtual time
//
// Incoming messages:
//
//	arrive OBJECT [server=me] [from=me] [salt=0] [next=NODE]
//	\ta routed publish request
//	deposit OBJECT#SALT … from=NODE server=NODE [copy=path]
//	refresh from=NODE server=NODE [copy=path] [count=N] [confirm] [dead=NODE] [demand=NODE]
//	\tthe digest matches unless count is given
//	listing from=NODE server=NODE [copy=path] [more] [less]
//	\tlists the stored pointers, with one added or removed
//	wanted from=NODE server=NODE [copy=path]
//	\trequests all pointers of the branch
//	reply from=NODE [differ=SERVER/COPY] [stale=SERVER/COPY] [old]
//	\tanswers the last confirmation request, or an outdated one
//
// Local events:
//
//	changed [added=NODE] [removed=NODE] [dead=NODE]
//	hand-over NODE [generation=GENERATION]
//	\tNODE joins; "-" means that this node leaves
//	returned SERVER
//	\ta lookup has returned SERVER
//	audited OBJECT SALT=(have:NODE+…,lack:NODE+…) … [digits=N]
//	\tan audit result; with digits, it applies to all keys with that prefix length
//	self VERSION
//	\tthis node has a new node record
//	activated
//
// Messages about a server accept [relays=(NODE,NODE)]. Signed records accept [seq=1.1] [withdrawn]
// [network=NAME] [ttl=3600] [left=3600] [generation=1] [record=NODE]. Lease tokens accept
// [token=0] [forged] [age=0s].
func TestDataDriven(t *testing.T) {
	envtest.RunScenarios(t, "testdata/stories", newHarnessFromArgs, func(s *harness, t *testing.T, d *datadriven.TestData) { s.run(t, d) })
}

// harness drives a single Placer and records its output.
type harness struct {
	*envtest.Env
	nodeTables
	t       testing.TB
	placer  *placement.Placer
	lastSeq map[idspace.ID]uint64 // ID of the last confirmation request to each neighbor
}

var _ env.Env = (*harness)(nil)

// Send checks that m can be encoded, and records it in the test output.
func (s *harness) Send(to idspace.ID, m wire.Message) {
	if _, err := wire.AppendFrame(nil, m); err != nil {
		s.t.Fatalf("%v: %v", m.Kind(), err)
	}
	if m, ok := m.(*wire.Refresh); ok && m.Seq != 0 {
		s.lastSeq[to] = m.Seq
	}
	s.Line("send %s: %s", s.Of(to), formatMessage(s.Names, m))
}

// SendDial records the dial and then the message.
func (s *harness) SendDial(to idspace.ID, m wire.Message, _ env.Priority) {
	s.Line("dial %s", s.Of(to))
	s.Send(to, m)
}

func newHarnessFromArgs(t *testing.T, d *datadriven.TestData) *harness {
	limits := pointers.Limits{
		PerServer: int(number(t, d, "per-server", 0)), PerObject: int(number(t, d, "per-object", 0)), PerNode: int(number(t, d, "per-node", 0)),
	}
	return newHarness(t, limits, placement.Config{Window: int(number(t, d, "window", 0)), ManyServers: int(number(t, d, "many", 0))})
}

func newHarness(t testing.TB, limits pointers.Limits, cfg placement.Config, adjust ...func(*placement.Deps)) *harness {
	s := &harness{Env: envtest.New("me"), t: t, lastSeq: make(map[idspace.ID]uint64)}
	s.nodeTables = newNodeTables(idspace.Hex, s.Self, limits)
	cfg.Space, cfg.Self, cfg.Network = idspace.Hex, s.Self, envtest.Network
	cfg.Record, cfg.Lease = nodeRecord("me", 1, 1), chainOf("me", 1)
	deps := s.deps()
	deps.Peers = unknownPeers{}
	for _, f := range adjust {
		f(&deps)
	}
	s.placer = placement.New(cfg, deps)
	return s
}

func (s *harness) run(t *testing.T, d *datadriven.TestData) {
	s.t = t
	s.do(d)
	if err := s.store.Check(); err != nil {
		d.Fatalf(t, "%v", err)
	}
}

func (s *harness) do(d *datadriven.TestData) {
	switch d.Cmd {
	case "know", "forget", "route", "store", "changed", "lifetime":
		s.runTableCommand(d)
	case "arrive", "deposit", "refresh", "listing", "wanted", "reply":
		s.runMessageCommand(d)
	case "hand-over":
		s.placer.OnHandOver(s, &env.HandOver{To: s.ID(d.CmdArgs[0].Key), Generation: uint64(number(s.t, d, "generation", 1))})
	case "returned":
		s.placer.Asked(s, s.store.Server(wire.ServerRefTo(s.ID(d.CmdArgs[0].Key))))
	case "self":
		version, _ := strconv.ParseUint(d.CmdArgs[0].Key, 10, 64)
		s.placer.OnSelf(s, &env.SelfChanged{Record: nodeRecord("me", 1, version)})
	case "activated":
		s.placer.OnActivated(s)
	case "audited":
		s.audited(d)
	case "advance":
		s.Advance(parseDuration(s.t, d.CmdArgs[0].Key), func(k env.TimerKey) { s.placer.OnTimer(s, k) })
	default:
		d.Fatalf(s.t, "unknown command")
	}
}

// audited parses an "audited" command and delivers the audit result to the Placer.
func (s *harness) audited(d *datadriven.TestData) {
	m := &env.Audited{GUID: s.ID(d.CmdArgs[0].Key), App: "app", Roots: make([]env.Surrounding, roots)}
	for _, a := range d.CmdArgs[1:] {
		salt, err := strconv.Atoi(a.Key)
		if a.Key == "digits" {
			digits, _ := strconv.Atoi(a.Vals[0])
			m.Sample = true
			for salt := range m.Roots {
				m.Roots[salt].Digits = digits
			}
			continue
		}
		if err != nil {
			s.t.Fatal(err)
		}
		for _, val := range a.Vals {
			what, names, _ := strings.Cut(val, ":")
			at := map[string]*[]idspace.ID{"have": &m.Roots[salt].Have, "lack": &m.Roots[salt].Lack}[what]
			for name := range strings.SplitSeq(names, "+") {
				*at = append(*at, s.ID(name))
			}
		}
	}
	s.placer.OnAudited(s, m)
}

func (s *harness) runTableCommand(d *datadriven.TestData) {
	switch d.Cmd {
	case "know":
		for _, a := range d.CmdArgs {
			s.addNeighbor(s.ID(a.Key), parseDuration(s.t, a.Vals[0]))
		}
	case "forget":
		for _, a := range d.CmdArgs {
			s.removeNeighbor(s.ID(a.Key))
		}
	case "route":
		for _, a := range d.CmdArgs {
			object, salt := s.salted(a.Key)
			key := idspace.Hex.Salted(object, salt, roots)
			s.Line("%s to %s, successors %s", a.Key, s.Of(s.tables.Course(key).To), s.List(s.tables.Heirs(key, 2)))
		}
	case "lifetime":
		s.links.SetLifetime(parseDuration(s.t, d.CmdArgs[0].Key))
	case "store":
		s.describeStore()
	case "changed":
		s.placer.OnChanged(s, &env.Changed{Added: s.ids(d, "added"), Removed: s.ids(d, "removed"), Dead: s.ids(d, "dead")})
	}
}

func (s *harness) runMessageCommand(d *datadriven.TestData) {
	from := s.ID(arg(d, "from", "me"))
	switch d.Cmd {
	case "arrive":
		s.arrive(d, from)
	case "deposit":
		dispatch(s.placer, s, from, s.deposit(d))
	case "refresh":
		dispatch(s.placer, s, from, s.refresh(d, from))
	case "listing":
		s.placer.OnListing(s, from, s.listing(d, from))
	case "wanted":
		server := s.ID(arg(d, "server", "s"))
		s.placer.OnWanted(s, from, &wire.Wanted{Server: server[:], Copy: copyOf(d), Prints: s.fingerprints(s.branch(d, from, true))})
	case "reply":
		m := &wire.RefreshReply{Seq: s.lastSeq[from], Differ: s.branchNames(d, "differ"), Stale: s.branchNames(d, "stale")}
		if d.HasArg("old") {
			m.Seq = 1
		}
		s.placer.OnRefreshReply(s, from, m)
	}
}

// The following methods build incoming messages from test commands.

func (s *harness) arrive(d *datadriven.TestData, from idspace.ID) {
	guid, salt := s.ID(d.CmdArgs[0].Key), int(number(s.t, d, "salt", 0))
	server := arg(d, "server", "me")
	next := s.tables.Course(idspace.Hex.Salted(guid, salt, roots)).To
	if d.HasArg("next") {
		next = s.ID(arg(d, "next", ""))
	}
	m := &wire.Publish{
		Pointer: s.pointer(d, server, guid), Server: s.record(d, server), Salt: uint32(salt), Roots: roots,
		LeftS: uint32(number(s.t, d, "left", recordS)), Pulse: s.pulse(d, server),
	}
	if server == "me" {
		m.Pulse = s.placer.Pulse(s.Now())
	}
	result, err := s.placer.Arrive(s, placement.Arrival{Publish: m, From: from, Next: next, Latency: 20 * time.Millisecond})
	if err != nil {
		s.Line("error: %v", err)
		return
	}
	s.Line("%v, on to %s", result.Kind, s.Of(next))
}

func (s *harness) deposit(d *datadriven.TestData) *wire.Deposit {
	server := arg(d, "server", "s")
	m := &wire.Deposit{Server: s.record(d, server), Copy: copyOf(d), Pulse: s.pulse(d, server)}
	for _, a := range d.CmdArgs {
		if strings.Contains(a.Key, "#") {
			guid, salt := s.salted(a.Key)
			m.Laid = append(m.Laid, &wire.Laid{
				Pointer: s.pointer(d, arg(d, "signer", server), guid), Salt: uint32(salt), Roots: roots,
				LeftS: uint32(number(s.t, d, "left", recordS)), LatencyUs: uint64(number(s.t, d, "latency", 1000)),
			})
		}
	}
	return m
}

func (s *harness) refresh(d *datadriven.TestData, from idspace.ID) *wire.Refresh {
	m := &wire.Refresh{}
	if d.HasArg("confirm") {
		m.Seq = 7
	}
	for _, dead := range s.ids(d, "dead") {
		ref := wire.ServerRefTo(dead)
		m.Dead = append(m.Dead, ref[:]...)
	}
	for _, demanded := range s.ids(d, "demand") {
		ref := wire.ServerRefTo(demanded)
		m.Asked = append(m.Asked, ref[:]...)
	}
	if !d.HasArg("server") {
		return m
	}
	server := arg(d, "server", "")
	pulse := s.pulse(d, server)
	b := wire.Branch{
		Server: wire.ServerRefTo(s.ID(server)), Copy: copyOf(d), Index: pulse.Index, Age: time.Duration(pulse.AgeMs) * time.Millisecond,
	}
	copy(b.Token[:], pulse.Token)
	if held := s.branch(d, from, false); held != nil {
		b.Count, b.Sum = held.Digest()
	}
	b.Count = uint32(number(s.t, d, "count", int64(b.Count)))
	m.Branches = wire.AppendBranch(nil, b)
	return m
}

func (s *harness) listing(d *datadriven.TestData, from idspace.ID) *wire.Listing {
	server := s.ID(arg(d, "server", "s"))
	m := &wire.Listing{Server: server[:], Copy: copyOf(d), High: 1<<64 - 1, Pulse: s.pulse(d, arg(d, "server", "s"))}
	m.Prints = s.fingerprints(s.branch(d, from, false))
	if d.HasArg("less") {
		m.Prints = m.Prints[8:]
	}
	if d.HasArg("more") {
		m.Prints = wire.AppendPrint(m.Prints, 42)
	}
	return m
}

func (s *harness) fingerprints(b *pointers.Branch) (packed []byte) {
	if b != nil {
		for l := range b.All() {
			packed = wire.AppendPrint(packed, l.Fingerprint())
		}
	}
	return packed
}

func (s *harness) branch(d *datadriven.TestData, peer idspace.ID, out bool) *pointers.Branch {
	if sv := s.store.Server(wire.ServerRefTo(s.ID(arg(d, "server", "s")))); sv != nil {
		return sv.Branch(peer, copyOf(d), out)
	}
	return nil
}

func (s *harness) pointer(d *datadriven.TestData, server string, guid idspace.ID) *wire.SignedRecord {
	id := s.ID(server)
	rec := &wire.BatchRecord{
		Network: arg(d, "pointer-network", ""), Guid: guid[:], App: "app", Server: id[:], Withdrawn: d.HasArg("withdrawn"),
		TtlS: uint32(number(s.t, d, "ttl", recordS)),
	}
	if _, err := fmt.Sscanf(arg(d, "seq", "1.1"), "%d.%d", &rec.Generation, &rec.Counter); err != nil {
		s.t.Fatal(err)
	}
	if d.HasArg("many") {
		rec = envtest.UnprovableBatch(rec)
	}
	return envtest.Pointer(server, rec)
}

func (s *harness) record(d *datadriven.TestData, server string) *wire.SignedRecord {
	server = arg(d, "record", server)
	s.ID(server)
	generation := uint64(number(s.t, d, "generation", 1))
	rec := &wire.NodeRecord{Network: arg(d, "network", envtest.Network), Peer: []byte(server), Generation: generation, Version: 1}
	if !d.HasArg("leaseless") {
		anchor := chainOf(server, generation).Anchor()
		rec.Lease = anchor[:]
	}
	return envtest.Seal(wire.NodeKind, server, rec)
}

func (s *harness) pulse(d *datadriven.TestData, server string) *wire.Pulse {
	index := uint32(number(s.t, d, "token", 0))
	token := chainOf(arg(d, "record", server), uint64(number(s.t, d, "generation", 1))).Token(index)
	if d.HasArg("forged") {
		token[0] ^= 1
	}
	pulse := &wire.Pulse{Index: index, Token: token[:], AgeMs: uint32(parseDuration(s.t, arg(d, "age", "0s")).Milliseconds())}
	for _, relay := range s.ids(d, "relays") {
		ref := wire.ServerRefTo(relay)
		pulse.Doors = append(pulse.Doors, ref[:]...)
	}
	return pulse
}

// The following methods print the store's contents to the test output.

func (s *harness) describeStore() {
	for _, p := range s.store.Sorted() {
		left := p.Deadline().Sub(s.Now()).Round(time.Millisecond)
		if left > 24*time.Hour {
			left = p.Expires().Sub(s.Now())
		}
		line := fmt.Sprintf("%s of %s %v %v left=%v latency=%v", s.Of(p.GUID()), s.Of(p.Server.ID), p.Sequence(), p.State, left, p.Latency)
		for _, l := range p.PlacementList() {
			arrow := "←"
			if l.CurrentBranch().Out {
				arrow = "→"
			}
			line += fmt.Sprintf(" %s#%d%s%s", l.CurrentBranch().Copy.Name(), l.Salt, arrow, s.Of(l.CurrentBranch().Peer))
		}
		s.Line("%s", line)
	}
	stats := s.store.Stats()
	s.Line("pointers=%d servers=%d refused=%d evicted=%d expired=%d", stats.Pointers, stats.Servers, stats.Refused, stats.Evicted, stats.Expired)
}

// The following helpers parse the arguments of test commands.

func arg(d *datadriven.TestData, name, def string) string {
	for _, a := range d.CmdArgs {
		if a.Key == name && len(a.Vals) > 0 {
			return a.Vals[0]
		}
	}
	return def
}

func number(t testing.TB, d *datadriven.TestData, name string, def int64) int64 {
	n, err := strconv.ParseInt(arg(d, name, fmt.Sprint(def)), 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func parseDuration(t testing.TB, text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func copyOf(d *datadriven.TestData) wire.Copy {
	return wire.Copy(wire.Copy_value["COPY_"+strings.ToUpper(arg(d, "copy", "path"))])
}

// salted parses an argument of the form OBJECT#SALT.
func (s *harness) salted(text string) (object idspace.ID, salt int) {
	name, digits, _ := strings.Cut(text, "#")
	salt, err := strconv.Atoi(digits)
	if err != nil {
		s.t.Fatal(err)
	}
	return s.ID(name), salt
}

func (s *harness) ids(d *datadriven.TestData, name string) (ids []idspace.ID) {
	for _, a := range d.CmdArgs {
		if a.Key == name {
			for _, v := range a.Vals {
				ids = append(ids, s.ID(v))
			}
		}
	}
	return ids
}

// branchNames parses the SERVER/COPY values of an argument into packed branch names.
func (s *harness) branchNames(d *datadriven.TestData, name string) (packed []byte) {
	for _, a := range d.CmdArgs {
		for _, v := range a.Vals {
			if a.Key == name {
				server, kind, _ := strings.Cut(v, "/")
				packed = wire.AppendBranchName(packed, wire.BranchName{
					Server: wire.ServerRefTo(s.ID(server)), Copy: wire.Copy(wire.Copy_value["COPY_"+strings.ToUpper(kind)]),
				})
			}
		}
	}
	return packed
}
