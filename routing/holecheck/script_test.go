package holecheck_test

import (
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
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/routing/holecheck"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

type script struct {
	*envtest.Env
	checker *holecheck.Checker
	tables  *surrogate.Tables
	call    uint64     // call ID of the latest query
	by      idspace.ID // the neighbor that can reach every unreachable node
}

func (s *script) Send(to idspace.ID, m wire.Message) {
	if w, ok := m.(*wire.Witness); ok {
		s.call = w.Call
	}
	s.Env.Send(to, m)
}

// TestDataDriven runs the scripts in testdata/stories; -rewrite regenerates the expected output.
// The node under test has ID 8. Other nodes are written as an ID prefix, or as a name that is
// hashed (gus is 70f3, oda is 7308). The commands are:
//
//	new NEIGHBORS                     create the node with these neighbors, joined by "+"
//	vouched                           extend the covered span over the whole leaf set
//	judge KEY [without=A+B]           check the holes on the route to KEY, excluding A and B
//	reply FROM [names=A+B] [stale]    FROM replies to the latest (or an unknown) query
//	judged NODE alive|dead|by OTHER   probe result for NODE; "by": only OTHER can reach it
//	question FROM PREFIX path=A+B [hops=0]   FROM sends a query about the hole PREFIX
//	back FROM path=A+B                FROM sends a reply for this node to forward
//	away NODE OTHER                   NODE is unreachable except through OTHER
//	add|remove|suspect NODE           change the tables
//	strangers                         another overlay is discovered
//	advance DURATION                  advance the clock and fire timers
func TestDataDriven(t *testing.T) {
	envtest.RunScenarios(t, "testdata/stories", newScript, (*script).run)
}

func newScript(t *testing.T, d *datadriven.TestData) *script {
	s := &script{Env: envtest.New("me")}
	s.Self = s.named("8")
	s.Names.SetName(s.Self, "me")
	s.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: s.Self, Map: neighbormap.New(idspace.Hex, s.Self, 3), Leaves: leafset.New(s.Self, 1),
	}
	s.checker = holecheck.New(s.tables, func(id idspace.ID) *wire.SignedRecord { return envtest.Node(s.Of(id), 1) },
		func(idspace.ID) idspace.ID { return s.by },
		func(idspace.ID) (time.Duration, bool) { return 0, false })
	for _, name := range names(d.CmdArgs[0].Key) {
		s.add(s.named(name))
	}
	return s
}

func names(joined string) []string {
	return strings.FieldsFunc(joined, func(r rune) bool { return r == '+' })
}

func (s *script) named(name string) idspace.ID {
	if name == "me" {
		return s.Self
	}
	id, err := idspace.Parse((name + idspace.ID{}.String())[:2*idspace.Size])
	if err != nil {
		return s.ID(name)
	}
	s.Names.SetName(id, name)
	return id
}

func (s *script) add(id idspace.ID) {
	s.tables.Map.Insert(neighbormap.Neighbor{ID: id, RTT: time.Millisecond})
	s.tables.Leaves.Insert(id)
}

func (s *script) run(t *testing.T, d *datadriven.TestData) {
	arg := func(i int) string {
		if i < len(d.CmdArgs) {
			return d.CmdArgs[i].Key
		}
		return ""
	}
	switch d.Cmd {
	case "vouched":
		s.tables.Leaves.VouchAll()
	case "judge":
		var excluded []idspace.ID
		if len(d.CmdArgs) > 1 {
			for _, name := range names(d.CmdArgs[1].Vals[0]) {
				excluded = append(excluded, s.named(name))
			}
		}
		found, by := s.checker.Judge(s, s.named(arg(0)), excluded)
		s.Line("%s", map[routing.Holes]string{
			routing.HolesEmpty: "empty", routing.HolesRelayed: "relayed by " + s.Of(by), routing.HolesAsked: "asked", routing.HolesUnknown: "unknown",
		}[found])
	case "reply", "back", "question":
		s.message(d)
	case "judged":
		judged := &env.HoleCandidateResult{Peer: s.named(arg(0)), Alive: arg(1) == "alive"}
		if arg(1) == "by" {
			judged.Alive, judged.By = true, s.named(arg(2))
		}
		s.checker.OnJudged(s, judged)
	case "away":
		s.tables.Away, s.by = append(s.tables.Away, s.named(arg(0))), s.named(arg(1))
	case "strangers":
		s.checker.OnStrangers()
	case "advance":
		span, err := time.ParseDuration(arg(0))
		if err != nil {
			t.Fatal(err)
		}
		s.Advance(span, func(k env.TimerKey) { s.checker.OnTimer(s, k) })
	default:
		s.change(t, d, s.named(arg(0)))
	}
}

func (s *script) change(t *testing.T, d *datadriven.TestData, id idspace.ID) {
	c := &env.Changed{}
	switch d.Cmd {
	case "add":
		s.add(id)
		c.Added = []idspace.ID{id}
	case "remove":
		s.tables.Map.Remove(id)
		s.tables.Leaves.Remove(id)
		c.Removed = []idspace.ID{id}
	case "suspect":
		s.tables.Map.SetState(id, neighbormap.Suspect)
	default:
		t.Fatalf("%s: unknown command %q", d.Pos, d.Cmd)
	}
	s.checker.OnChanged(s, c)
}

func (s *script) message(d *datadriven.TestData) {
	from := s.named(d.CmdArgs[0].Key)
	var path []byte
	for _, a := range d.CmdArgs {
		if a.Key == "path" {
			for _, name := range names(a.Vals[0]) {
				id := s.named(name)
				path = append(path, id[:]...)
			}
		}
	}
	if d.Cmd == "question" {
		prefix := d.CmdArgs[1].Key
		hole, hops := s.named(prefix), wire.MaxWitnesses-1
		if d.HasArg("hops") {
			hops = 0
		}
		s.checker.OnWitness(s, from, &wire.Witness{Call: 5, Hole: hole[:], Digits: uint32(len(prefix)), HopsLeft: uint32(hops), Path: path})
		return
	}
	m := &wire.WitnessReply{Call: s.call, Path: path}
	if d.HasArg("stale") {
		m.Call++
	}
	for _, a := range d.CmdArgs {
		if a.Key == "names" {
			for _, name := range names(a.Vals[0]) {
				s.ID(name)
				m.Named = append(m.Named, envtest.Node(name, 1))
			}
		}
	}
	s.checker.OnWitnessReply(s, from, m)
}
