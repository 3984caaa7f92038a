package membership

import (
	"fmt"
	"testing"
	"time"

	"pgregory.net/rapid"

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

// fataler is implemented by both *testing.T and *rapid.T.
type fataler interface{ Fatal(args ...any) }

// fixture is an active member whose neighbors the test adds, removes and remeasures. It records the
// link uses reported to heartbeat.
type fixture struct {
	*envtest.Env
	member *Member
	links  *links.Table
	known  map[idspace.ID]env.Use
}

func (v *fixture) Post(m env.Local) {
	if u, ok := m.(*env.Use); ok {
		if u.Use == wire.Use_USE_NONE {
			delete(v.known, u.Peer)
		} else {
			v.known[u.Peer] = *u
		}
	}
}

func newFixture(tb fataler, side, slot int) *fixture {
	e := envtest.New("me")
	v := &fixture{Env: e, links: links.New(links.Config{}.WithDefaults()), known: make(map[idspace.ID]env.Use)}
	tables := &surrogate.Tables{
		Space: idspace.Hex, Self: e.Self,
		Map: neighbormap.New(idspace.Hex, e.Self, slot), Leaves: leafset.New(e.Self, side),
	}
	m, err := New(Config{}.WithDefaults(), Deps{
		Tables: tables, Links: v.links, Own: envtest.Node("me", 1), Absence: absence.New(absence.Config{}),
		Router: routing.New(routing.Config{}.WithDefaults(), tables, v.links),
	})
	if err != nil {
		tb.Fatal(err)
	}
	v.member = m
	m.tables.Phase = surrogate.Active
	return v
}

func (v *fixture) anyName(t *rapid.T) string {
	return fmt.Sprintf("n%d", rapid.IntRange(0, 60).Draw(t, "node"))
}

// admit simulates a successful probe of a random node.
func (v *fixture) admit(t *rapid.T) {
	name := v.anyName(t)
	id := v.ID(name)
	if v.member.tables.Has(id) {
		return
	}
	rtt := time.Duration(rapid.IntRange(1, 40).Draw(t, "ms")) * time.Millisecond
	v.member.OnHello(v, id, &wire.Hello{Record: RecordOf(name)})
	v.links.Open(id).Mine = wire.Use_USE_SPARE
	v.links.Sample(id, rtt)
	v.member.candidates.probing[id] = wire.Use_USE_SPARE
	v.member.OnVerdict(v, &env.Verdict{Peer: id, For: env.Membership, Alive: true, RTT: rtt})
	v.release()
}

func (v *fixture) leave(t *rapid.T) {
	id := v.ID(v.anyName(t))
	v.links.Close(id)
	v.member.OnDown(v, &env.Down{Peer: id, Why: rapid.SampledFrom([]env.DownReason{env.Dead, env.Left, env.Unlinked}).Draw(t, "why")})
	v.release()
}

// measure changes the RTT of a random node and runs a row exchange, which re-sorts the slots.
func (v *fixture) measure(t *rapid.T) {
	id := v.ID(v.anyName(t))
	for range 30 {
		v.links.Sample(id, time.Duration(rapid.IntRange(1, 40).Draw(t, "ms"))*time.Millisecond)
	}
	v.member.maintainMap(v)
	v.release()
}

func (v *fixture) suspect(t *rapid.T) {
	id := v.ID(v.anyName(t))
	if rapid.Bool().Draw(t, "suspect") {
		v.member.OnSuspect(v, &env.Suspect{Peer: id})
	} else {
		v.member.OnUp(v, &env.Up{Peer: id})
	}
}

// release closes the unused links, as heartbeat would.
func (v *fixture) release() {
	for _, l := range append([]*links.Link(nil), v.links.All()...) {
		if _, used := v.known[l.ID]; !used {
			v.links.Close(l.ID)
		}
	}
	v.Drain()
}

// announceChanges updates the link uses that it reports to heartbeat incrementally, by inspecting
// only the nodes whose position changed. The result must equal a full recomputation from the
// tables.
func TestReportedUsesMatchTables(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		v := newFixture(t, rapid.IntRange(1, 4).Draw(t, "side"), rapid.IntRange(1, 3).Draw(t, "slot"))
		t.Repeat(map[string]func(*rapid.T){
			"admit": v.admit, "admit2": v.admit, "leave": v.leave, "measure": v.measure, "suspect": v.suspect,
			"": func(t *rapid.T) { v.check(t) },
		})
	})
}

func (v *fixture) check(t *rapid.T) {
	if err := v.member.Check(); err != nil {
		t.Fatal(err)
	}
	uses := v.member.neighbors.uses()
	for _, u := range uses {
		if v.known[u.Peer] != u {
			t.Fatalf("%s is used as %v, heartbeat was told %v", v.Of(u.Peer), u, v.known[u.Peer])
		}
	}
	if len(uses) != len(v.known) {
		t.Fatalf("heartbeat was told of %d, %d are in the tables", len(v.known), len(uses))
	}
}
