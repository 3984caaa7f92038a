package membership_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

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
	"pgregory.net/rapid"
)

const (
	leafSide = 8
	slotSize = 3
)

// diversityFixture is a member that learns of nodes from several IP networks. A test node's name
// starts with its network: "net3.node" is in network "net3".
type diversityFixture struct {
	*envtest.Env
	member *membership.Member
	tables *surrogate.Tables
	links  *links.Table
}

// networkOf returns the network label of the named test node.
func networkOf(name string) string {
	network, _, _ := strings.Cut(name, ".")
	return network
}

func newDiversityFixture(t testing.TB, group func(name string) string) *diversityFixture {
	t.Helper()
	e := envtest.New("me")
	c := &diversityFixture{Env: e, links: links.New(links.Config{Cap: 4096}.WithDefaults())}
	c.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: e.Self,
		Map: neighbormap.New(idspace.Hex, e.Self, slotSize), Leaves: leafset.New(e.Self, leafSide),
	}
	deps := membership.Deps{
		Tables: c.tables, Links: c.links, Own: envtest.Node("me", 1),
		Router: routing.New(routing.Config{}.WithDefaults(), c.tables, c.links),
	}
	if group != nil {
		deps.Group = func(id idspace.ID, _ *wire.SignedRecord) string { return group(c.Of(id)) }
	}
	deps.Absence = absence.New(absence.Config{})
	m, err := membership.New(membership.Config{}.WithDefaults(), deps)
	if err != nil {
		t.Fatal(err)
	}
	c.member = m
	c.links.SetLifetime(time.Hour) // simulate low churn, so that slots keep backups
	m.OnJoin(c, &env.JoinRequest{Call: 1})
	return c
}

// arrive simulates a node that opens a link and responds to its probes with the given RTT.
func (c *diversityFixture) arrive(name string, rtt time.Duration) {
	id := c.ID(name)
	c.links.Open(id).Mine = wire.Use_USE_LEAF
	c.links.Sample(id, rtt)
	c.member.OnHello(c, id, &wire.Hello{Record: membership.RecordOf(name)})
	for range 2 { // two probes: one to measure the RTT, one to request the link
		c.member.OnVerdict(c, &env.Verdict{Peer: id, For: env.Membership, Alive: true, RTT: rtt})
	}
	c.Drain()
}

// count returns how many of ids are in the given network.
func (c *diversityFixture) count(ids []idspace.ID, network string) (n int) {
	for _, id := range ids {
		if networkOf(c.Of(id)) == network {
			n++
		}
	}
	return n
}

func (c *diversityFixture) slots() (slots [][]idspace.ID) {
	for level := range c.tables.Map.Levels() {
		for d := range idspace.Digit(16) {
			var ids []idspace.ID
			for _, n := range c.tables.Map.Slot(level, d) {
				ids = append(ids, n.ID)
			}
			slots = append(slots, ids)
		}
	}
	return slots
}

func TestDiversityLimitsOneNetwork(t *testing.T) {
	c := newDiversityFixture(t, networkOf)
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range 100 {
		c.arrive(fmt.Sprintf("net%d.node", i), time.Duration(50+rng.IntN(50))*time.Millisecond)
	}
	// The attacker adds ten times as many nodes, all in one network and closer than any other node.
	var evil []idspace.ID
	for i := range 1000 {
		name := fmt.Sprintf("evil.%d", i)
		c.arrive(name, time.Duration(1+rng.IntN(20))*time.Millisecond)
		evil = append(evil, c.ID(name))
	}
	for side, ids := range map[string][]idspace.ID{"clockwise": c.tables.Leaves.CW(), "counterclockwise": c.tables.Leaves.CCW()} {
		if len(ids) != leafSide || c.count(ids, "evil") != leafSide/2 {
			t.Errorf("%s: %d of %d are of one network, want half: %s", side, c.count(ids, "evil"), len(ids), c.List(ids))
		}
	}
	crowded := 0
	for _, slot := range c.slots() {
		if had := c.count(slot, "evil"); len(slot) == slotSize && had < slotSize {
			crowded++
		} else if had > 2 && c.others(slot[0], evil) >= slotSize {
			t.Errorf("one network fills a slot that had other candidates: %s", c.List(slot))
		}
	}
	if crowded < 10 {
		t.Errorf("only %d full slots hold an honest node, want at least 10", crowded)
	}
	// The attacker's half of the leaf set must consist of those attacker nodes that are closest on the
	// ring.
	slices.SortFunc(evil, func(a, b idspace.ID) int {
		return idspace.Compare(idspace.Clockwise(c.Self, a), idspace.Clockwise(c.Self, b))
	})
	for _, id := range evil[:leafSide/2] {
		if !c.tables.Leaves.Has(id) {
			t.Errorf("%s is next on the ring and not in the leaf set", c.Of(id))
		}
	}
	if err := c.tables.Leaves.Check(); err != nil {
		t.Error(err)
	}
	if err := c.tables.Map.Check(); err != nil {
		t.Error(err)
	}
}

// others returns how many of the 100 honest nodes belong in the same slot as id.
func (c *diversityFixture) others(id idspace.ID, evil []idspace.ID) (n int) {
	level := idspace.Hex.CommonPrefix(c.Self, id)
	for i := range 100 {
		if idspace.Hex.CommonPrefix(c.ID(fmt.Sprintf("net%d.node", i)), id) > level {
			n++
		}
	}
	return n
}

// The quota per IP network must not change the tables if all nodes are in one network, or if no
// node has a network label. Whatever the labels, the quota never keeps a node out of an empty slot.
func TestDiversityHasNoEffectWithoutChoice(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		one := newDiversityFixture(t, func(string) string { return "one" })
		none := newDiversityFixture(t, func(string) string { return "" })
		plain := newDiversityFixture(t, nil)
		some := newDiversityFixture(t, networkOf)
		for _, i := range rapid.SliceOfN(rapid.IntRange(0, 400), 0, 150).Draw(rt, "nodes") {
			name := fmt.Sprintf("%d.%d", i%3, i)
			rtt := time.Duration(1+i*7919%97) * time.Millisecond
			for _, c := range []*diversityFixture{one, none, plain, some} {
				c.arrive(name, rtt)
			}
			if some.tables.Map.FillsHole(some.ID(name)) {
				rt.Fatalf("%s is kept out of a hole", name)
			}
			if !slices.Equal(some.tables.Leaves.All(), plain.tables.Leaves.All()) && plain.tables.Leaves.Len() < 2*leafSide {
				rt.Fatalf("%s is kept out of a leaf set that is not full", name)
			}
		}
		for _, c := range []*diversityFixture{one, none} {
			if !slices.Equal(c.tables.Leaves.All(), plain.tables.Leaves.All()) || !slices.Equal(c.tables.Map.All(), plain.tables.Map.All()) {
				rt.Fatalf("leaves %s, without labels %s", c.List(c.tables.Leaves.All()), plain.List(plain.tables.Leaves.All()))
			}
		}
	})
}

// When churn rises, the slot capacity is reduced, so a slot may hold more entries than its
// capacity. A closer node must then replace exactly one entry, and package heartbeat must be told
// of the change.
func TestSlotCapacityReductionKeepsEntries(t *testing.T) {
	c := newDiversityFixture(t, networkOf)
	rng := rand.New(rand.NewPCG(2, 2))
	for i := range 200 {
		c.arrive(fmt.Sprintf("net%d.node%d", i%7, i), time.Duration(50+rng.IntN(50))*time.Millisecond)
	}
	full := c.tables.Map.Len()
	c.tables.Map.Bound(1)
	for i := range 400 {
		name := fmt.Sprintf("net%d.later%d", i%3, i)
		id, rtt := c.ID(name), time.Duration(1+rng.IntN(80))*time.Millisecond
		c.links.Open(id).Mine = wire.Use_USE_SPARE
		c.links.Sample(id, rtt)
		c.member.OnNamed(c, &env.HoleCandidate{Record: membership.RecordOf(name)})
		c.member.OnVerdict(c, &env.Verdict{Peer: id, For: env.Membership, Alive: true, RTT: rtt})
		c.Drain()
		if err := c.member.Check(); err != nil {
			t.Fatalf("after %d: %v", i, err)
		}
	}
	if n := c.tables.Map.Len(); n < full {
		t.Errorf("%d of %d neighbors remain, although none failed", n, full)
	}
}
