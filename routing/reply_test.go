package routing_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// testNetwork delivers envelopes synchronously between test nodes. Envelopes addressed to any other
// ID are stored in undelivered.
type testNetwork struct {
	nodes       map[idspace.ID]*testNode
	undelivered map[idspace.ID][]*wire.Routed
	intercept   func(to idspace.ID, m *wire.Routed) bool // optional; true diverts m to undelivered
}

// testNode is a router in a testNetwork, together with its Env and upcall.
type testNode struct {
	*envtest.Env
	net     *testNetwork
	self    idspace.ID
	router  *routing.Router
	tables  *surrogate.Tables
	links   *links.Table
	probed  []idspace.ID
	refuses bool // the upcall consumes no requests
	drained bool
}

func (p *testNetwork) addNode(self string, neighbors ...string) *testNode {
	s := &testNode{Env: envtest.New(self), net: p, self: digits(self)}
	s.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: s.self, Map: neighbormap.New(idspace.Hex, s.self, 3), Leaves: leafset.New(s.self, 8),
	}
	table := links.New(links.Config{}.WithDefaults())
	s.links = table
	s.router = routing.New(routing.Config{}.WithDefaults(), s.tables, table)
	s.router.Serve(wire.BodyKind_BODY_MESSAGE, s)
	s.router.Serve(wire.BodyKind_BODY_LOCATE, s)
	for _, n := range neighbors {
		s.addNeighbor(n)
	}
	p.nodes[s.self] = s
	return s
}

func (s *testNode) addNeighbor(prefix string) {
	id := digits(prefix)
	s.tables.Map.Insert(neighbormap.Neighbor{ID: id, RTT: 10 * time.Millisecond})
	s.links.Open(id).Mine = wire.Use_USE_SOLE
	s.links.Sample(id, 10*time.Millisecond)
}

func (s *testNode) activate() *testNode {
	s.tables.Phase = surrogate.Active
	s.router.OnActivated(s)
	return s
}

func (s *testNode) Send(to idspace.ID, m wire.Message) {
	at := s.net.nodes[to]
	switch m := m.(type) {
	case *wire.Routed:
		m = m.Copy()
		if at == nil || (s.net.intercept != nil && s.net.intercept(to, m)) {
			s.net.undelivered[to] = append(s.net.undelivered[to], m)
			return
		}
		at.router.OnRouted(at, s.self, m)
	case *wire.Ack:
		if at != nil {
			at.router.OnAck(at, s.self, m)
		}
	}
}

func (s *testNode) Post(m env.Local) {
	switch m := m.(type) {
	case *env.Drained:
		s.drained = true
	case *env.Probe:
		s.probed = append(s.probed, m.Peer)
	}
}

func (s *testNode) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	if !at.Root || s.refuses {
		return routing.Continue
	}
	s.router.Answer(e, r, []byte("served"), wire.Refusal_REFUSAL_NONE)
	return routing.Consumed
}
func (s *testNode) OnReply(env.Env, *wire.Routed)              {}
func (s *testNode) OnLost(env.Env, *wire.Routed, wire.Refusal) {}

func (s *testNode) advance(d time.Duration) {
	s.Advance(d, func(k env.TimerKey) { s.router.OnTimer(s, k) })
}

// requestFrom returns a request for key as received directly from origin over a link with an RTT of
// 50 ms.
func requestFrom(origin string, key string, kind wire.BodyKind) *wire.Routed {
	a, k := digits(origin), digits(key)
	return &wire.Routed{
		Call: 5, Tx: 7, Key: k[:], BodyKind: kind, Path: a[:], HopsLeft: 20, DeadlineMs: 5000, SpentUs: 50_000,
	}
}

// Node b1 gets no acknowledgement from node 41 and resends the message to node 42, which may
// deliver it. Node 41 then refuses its own copy. The refusal must be marked as Resent; otherwise
// the origin would assume that nothing was delivered and send the message to another server
// (docs/protocol/README.md §6.7).
func TestRefusalOfResentMessageIsMarked(t *testing.T) {
	p := &testNetwork{nodes: map[idspace.ID]*testNode{}, undelivered: map[idspace.ID][]*wire.Routed{}}
	hop := p.addNode("b1", "a", "41", "42").activate()
	slow := p.addNode("41", "a", "b1").activate()
	slow.refuses = true
	late := true
	p.intercept = func(to idspace.ID, _ *wire.Routed) bool { return late && to == slow.self }

	hop.router.OnRouted(hop, digits("a"), requestFrom("a", "41", wire.BodyKind_BODY_MESSAGE))
	hop.advance(150 * time.Millisecond)
	if first, second := p.undelivered[slow.self], p.undelivered[digits("42")]; len(first) != 1 || len(second) != 1 || !second[0].Resent {
		t.Fatalf("sent %v to the slow node and %v to the other", first, second)
	}
	late = false
	slow.advance(150 * time.Millisecond)
	slow.router.OnRouted(slow, hop.self, p.undelivered[slow.self][0])
	got := p.undelivered[digits("a")]
	if len(got) != 1 || got[0].Refusal == wire.Refusal_REFUSAL_NONE {
		t.Fatalf("origin received %v", got)
	}
	if !got[0].Resent {
		t.Error("refusal is not marked as Resent")
	}
}

// A joining node forwards a request to a member that is closer to the key. Once that member has
// replied, no forwarded request is outstanding, so Hold must post env.Drained immediately.
func TestJoiningNodeDrainsOnProxiedReply(t *testing.T) {
	p := &testNetwork{nodes: map[idspace.ID]*testNode{}, undelivered: map[idspace.ID][]*wire.Routed{}}
	joining := p.addNode("8", "a", "9")
	p.addNode("9", "a", "8").activate()
	joining.router.Defer(joining, digits("9"))
	joining.router.OnRouted(joining, digits("a"), requestFrom("a", "9", wire.BodyKind_BODY_LOCATE))
	if got := p.undelivered[digits("a")]; len(got) != 1 || string(got[0].Body) != "served" {
		t.Fatalf("origin received %v", got)
	}
	joining.router.Hold(joining)
	if joining.drained {
		return
	}
	waited := time.Duration(0)
	for ; !joining.drained && waited < 10*time.Second; waited += 10 * time.Millisecond {
		joining.advance(10 * time.Millisecond)
	}
	t.Errorf("Drained was delayed by %v", waited)
}

// The origin sends a request to the root through node b1. The direct link between root and origin
// drops everything and has been idle for 20 s. The root's direct reply is lost, so the root must
// fall back to replying through b1.
func TestDirectReplyFallsBackToPath(t *testing.T) {
	p := &testNetwork{nodes: map[idspace.ID]*testNode{}, undelivered: map[idspace.ID][]*wire.Routed{}}
	root := p.addNode("9", "a", "b1").activate()
	root.advance(20 * time.Second)
	m := requestFrom("a", "9", wire.BodyKind_BODY_LOCATE)
	by := digits("b1")
	m.Path = append(m.Path, by[:]...)
	for range 3 { // the origin retries
		root.router.OnRouted(root, by, m)
		root.advance(3 * time.Second)
	}
	if len(p.undelivered[by]) == 0 {
		t.Errorf("all %d replies were sent over the dead link", len(p.undelivered[digits("a")]))
	}
}

// Node 41 cannot be dialed. A message queued after it became unreachable was never transmitted, so
// it is rerouted without the Resent mark. A message sent earlier may have arrived, so it is not
// rerouted.
func TestUnsentMessageIsNotMarkedResent(t *testing.T) {
	for _, left := range []bool{false, true} {
		p := &testNetwork{nodes: map[idspace.ID]*testNode{}, undelivered: map[idspace.ID][]*wire.Routed{}}
		hop := p.addNode("b1", "a", "41", "42").activate()
		hop.router.OnRouted(hop, digits("a"), requestFrom("a", "41", wire.BodyKind_BODY_MESSAGE))
		since := hop.Now()
		if left {
			since = since.Add(time.Millisecond)
		}
		hop.router.OnUnreachable(hop, &env.Unreachable{Peer: digits("41"), Since: since})
		if other := p.undelivered[digits("42")]; left != (len(other) == 0) || (!left && other[0].Resent) {
			t.Errorf("transmitted: %v; other node received %v", left, other)
		}
	}
}
