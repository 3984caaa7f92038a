package membership_test

import (
	"fmt"
	"slices"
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
)

// rankFixture is a member at the origin of the coordinate space, with a full leaf set and one slot
// full of neighbors 100 ms away. It records the member's probes and record requests.
type rankFixture struct {
	*envtest.Env
	member *membership.Member
	tables *surrogate.Tables
	links  *links.Table
	others []string // names of further nodes that belong in the full slot
	probed []string
	asked  []string // names of the nodes whose records were requested
}

func (s *rankFixture) Post(m env.Local) {
	if p, ok := m.(*env.Probe); ok {
		s.probed = append(s.probed, s.Of(p.Peer))
	}
}

func (s *rankFixture) Send(_ idspace.ID, m wire.Message) {
	if q, ok := m.(*wire.RecordRequest); ok {
		for _, r := range wire.Refs(q.Refs) {
			for _, name := range s.others {
				if r.Matches(s.ID(name)) {
					s.asked = append(s.asked, name)
				}
			}
		}
	}
}

func newRankFixture(t *testing.T, change func(*membership.Config)) *rankFixture {
	t.Helper()
	e := envtest.New("me")
	s := &rankFixture{Env: e, links: links.New(links.Config{}.WithDefaults())}
	s.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: e.Self,
		Map: neighbormap.New(idspace.Hex, e.Self, 3), Leaves: leafset.New(e.Self, 1),
	}
	cfg := membership.Config{RowPeriod: time.Hour, LeafPeriod: time.Hour}.WithDefaults()
	change(&cfg)
	var err error
	s.member, err = membership.New(cfg, membership.Deps{
		Tables: s.tables, Links: s.links, Own: envtest.Node("me", 1), Absence: absence.New(absence.Config{}),
		Router: routing.New(routing.Config{}.WithDefaults(), s.tables, s.links),
	})
	if err != nil {
		t.Fatal(err)
	}
	s.links.Begin(e.Rand())
	for range 100 {
		s.links.Observe(wire.Point{Error: 0.1}.Pack(), time.Millisecond)
	}
	s.fillTables()
	return s
}

// fillTables fills the leaf set with the adjacent ring nodes, and one slot with three nodes whose
// IDs are far from this node's.
func (s *rankFixture) fillTables() {
	var pool []string
	for i := range 400 {
		pool = append(pool, fmt.Sprintf("n%d", i))
	}
	slices.SortFunc(pool, func(a, b string) int { return idspace.Compare(s.ID(a), s.ID(b)) })
	at, _ := slices.BinarySearchFunc(pool, s.Self, func(name string, id idspace.ID) int { return idspace.Compare(s.ID(name), id) })
	seats := []string{pool[(at+len(pool)-1)%len(pool)], pool[at%len(pool)]}
	far := (idspace.Hex.Digit(s.Self, 0) + 8) & 15
	for _, name := range pool {
		if idspace.Hex.Digit(s.ID(name), 0) == far {
			s.others = append(s.others, name)
		}
	}
	seats = append(seats, s.others[:3]...)
	s.others = s.others[3:]
	var all []membership.InitialNeighbor
	for _, name := range seats {
		s.member.OnHello(s, s.ID(name), &wire.Hello{Record: envtest.Node(name, 1)})
		s.links.Open(s.ID(name)).Mine = wire.Use_USE_LEAF
		all = append(all, membership.InitialNeighbor{Peer: s.ID(name), RTT: 100 * time.Millisecond})
	}
	s.member.Warm(s, all)
}

// at returns a coordinate at the given distance from the origin.
func at(far time.Duration) wire.Coord {
	return wire.Point{Vec: [wire.CoordDims]float64{0, 0, far.Seconds()}, Error: 0.1}.Pack()
}

// deliver lists the first len(far) nodes of s.others in m, a Records or Row message, and delivers m
// to the member. far[i] is the RTT that the network coordinate of node i implies; 0 means that the
// node has no coordinate.
func (s *rankFixture) deliver(m wire.Message, far ...time.Duration) {
	var refs, coords []byte
	var records []*wire.SignedRecord
	for i, d := range far {
		c := at(d)
		if d == 0 {
			c = wire.Coord{}
		}
		coords = append(coords, c[:]...)
		refs = wire.AppendRef(refs, wire.RefTo(s.ID(s.others[i]), 1))
		records = append(records, envtest.Node(s.others[i], 1))
	}
	from := s.tables.Map.All()[0].ID
	switch m := m.(type) {
	case *wire.Records:
		m.Records, m.Coords = records, coords
		s.member.OnRecords(s, from, m)
	case *wire.Row:
		m.Refs, m.Coords = refs, coords
		s.member.OnRow(s, from, m)
	}
}

func (s *rankFixture) expect(t *testing.T, what string, got []string, candidates ...int) {
	t.Helper()
	var want []string
	for _, i := range candidates {
		want = append(want, s.others[i])
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s: %v, want %v", what, got, want)
	}
}

const ms = time.Millisecond

// Among nodes that would have the same role in the tables, the node that is closest by network
// coordinate is probed first. Nodes without a coordinate are probed last.
func TestRankProbesClosestFirst(t *testing.T) {
	s := newRankFixture(t, func(c *membership.Config) { c.Probes = 1 })
	for _, n := range s.tables.Map.Slot(0, idspace.Hex.Digit(s.ID(s.others[0]), 0)) {
		s.tables.Map.Remove(n.ID) // make room for three candidates
	}
	s.deliver(&wire.Records{}, 80*ms, 0, 20*ms, 50*ms)
	for range 3 {
		s.member.OnVerdict(s, &env.Verdict{Peer: s.ID(s.probed[len(s.probed)-1])})
	}
	s.expect(t, "probed", s.probed, 2, 3, 0, 1)
}

// When a peer lists unknown nodes for a full slot, the member requests only some of their records.
// It requests a node's record if the node's coordinate implies less than 0.9 times a neighbor's
// RTT, or if the node would become the slot's sampled peer.
func TestRankRequestsRecordsOfCloseNodes(t *testing.T) {
	s := newRankFixture(t, func(*membership.Config) {})
	s.deliver(&wire.Row{}, 0, 0, 0, 0)
	s.expect(t, "requested as sampled peer", s.asked, 2)
	s.asked = nil
	s.deliver(&wire.Row{}, 95*ms, 80*ms, 0, 150*ms)
	s.expect(t, "requested records", s.asked, 1, 2)
	s.expect(t, "probed", s.probed)
}

// At each periodic row exchange, the member probes the non-neighbor that is closest by network
// coordinate. The measured RTT then overrides the coordinate until the measurement expires.
func TestImproveProbesBestCandidate(t *testing.T) {
	s := newRankFixture(t, func(*membership.Config) {})
	rows := func() {
		s.member.OnTimer(s, env.TimerKey{Machine: env.Membership, What: 1})
	}
	s.deliver(&wire.Records{}, 80*ms, 0, 20*ms, 95*ms)
	rows()
	s.expect(t, "probed", s.probed, 2)
	s.member.OnVerdict(s, &env.Verdict{Peer: s.ID(s.others[2]), Alive: true, RTT: 120 * ms, Coord: at(20 * ms)})
	s.deliver(&wire.Records{}, 80*ms, 0, 20*ms, 95*ms)
	rows()
	s.expect(t, "probed after the second exchange", s.probed, 2, 0)
	s.member.OnVerdict(s, &env.Verdict{Peer: s.ID(s.others[0]), Alive: true, RTT: 85 * ms, Coord: at(80 * ms)})
	s.expect(t, "probed after the measurement", s.probed, 2, 0, 0)
	s.member.OnVerdict(s, &env.Verdict{Peer: s.ID(s.others[0]), Alive: true, RTT: 85 * ms, Coord: at(80 * ms)})
	if !s.tables.Map.Has(s.ID(s.others[0])) {
		t.Error("a candidate that is clearly nearer was not admitted")
	}
	rows()
	s.expect(t, "probed after all were measured", s.probed, 2, 0, 0)
	s.Advance(11*time.Minute, func(env.TimerKey) {})
	s.deliver(&wire.Records{}, 0, 0, 20*ms, 0)
	rows()
	if again := s.probed[3:]; !slices.Contains(again, s.others[2]) {
		t.Errorf("probed after the measurement expired: %v, want %s among them", again, s.others[2])
	}
}

// Random exploration probes eventually find a close node whose coordinate is falsely reported as
// distant.
func TestExplorationOvercomesFalseCoordinates(t *testing.T) {
	s := newRankFixture(t, func(*membership.Config) {})
	s.deliver(&wire.Records{}, 300*ms, 300*ms, 300*ms)
	for range 60 {
		s.Advance(30*time.Second, func(env.TimerKey) {})
		s.deliver(&wire.Row{}, 300*ms, 300*ms, 300*ms)
		for len(s.probed) > 0 {
			who := s.ID(s.probed[0])
			s.probed = s.probed[1:]
			rtt := 200 * ms
			if who == s.ID(s.others[1]) {
				rtt = 10 * ms
			}
			s.member.OnVerdict(s, &env.Verdict{Peer: who, Alive: true, RTT: rtt, Coord: at(300 * ms)})
		}
		if s.tables.Map.Has(s.ID(s.others[1])) {
			return
		}
	}
	t.Error("the near node was never found")
}
