package routing_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// post brings envelopes from router to router, but keeps those to nodes that have none.
type post struct {
	stations map[idspace.ID]*station
	kept     map[idspace.ID][]*wire.Routed
	lost     func(to idspace.ID, m *wire.Routed) bool // keeps this one, too
}

// station is one router of several.
type station struct {
	*envtest.Env
	post    *post
	self    idspace.ID
	router  *routing.Router
	tables  *surrogate.Tables
	links   *links.Table
	probed  []idspace.ID
	refuses bool // answers no request
	drained bool
}

func (p *post) station(self string, neighbors ...string) *station {
	s := &station{Env: envtest.New(self), post: p, self: digits(self)}
	s.tables = &surrogate.Tables{
		Space: idspace.Hex, Self: s.self, Map: neighbormap.New(idspace.Hex, s.self, 3), Leaves: leafset.New(s.self, 8),
	}
	table := links.New(links.Config{}.WithDefaults())
	s.links = table
	s.router = routing.New(routing.Config{}.WithDefaults(), s.tables, table)
	s.router.Serve(wire.BodyKind_BODY_MESSAGE, s)
	s.router.Serve(wire.BodyKind_BODY_LOCATE, s)
	for _, n := range neighbors {
		id := digits(n)
		s.tables.Map.Insert(neighbormap.Neighbor{ID: id, RTT: 10 * time.Millisecond})
		table.Open(id).Mine = wire.Use_USE_SOLE
		table.Sample(id, 10*time.Millisecond)
	}
	p.stations[s.self] = s
	return s
}

func (s *station) activate() *station {
	s.tables.Phase = surrogate.Active
	s.router.OnActivated(s)
	return s
}

func (s *station) Send(to idspace.ID, m wire.Message) {
	at := s.post.stations[to]
	switch m := m.(type) {
	case *wire.Routed:
		m = m.Copy()
		if at == nil || s.post.lost != nil && s.post.lost(to, m) {
			s.post.kept[to] = append(s.post.kept[to], m)
			return
		}
		at.router.OnRouted(at, s.self, m)
	case *wire.Ack:
		if at != nil {
			at.router.OnAck(at, s.self, m)
		}
	}
}

func (s *station) Post(m env.Local) {
	switch m := m.(type) {
	case *env.Drained:
		s.drained = true
	case *env.Probe:
		s.probed = append(s.probed, m.Peer)
	}
}

func (s *station) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	if !at.Root || s.refuses {
		return routing.Continue
	}
	s.router.Answer(e, r, []byte("served"), wire.Refusal_REFUSAL_NONE)
	return routing.Consumed
}
func (s *station) OnReply(env.Env, *wire.Routed)              {}
func (s *station) OnLost(env.Env, *wire.Routed, wire.Refusal) {}

func (s *station) pass(d time.Duration) {
	s.Advance(d, func(k env.TimerKey) { s.router.OnTimer(s, k) })
}

// from is a request that a has sent to b, by a way of 50 ms.
func from(origin string, key string, kind wire.BodyKind) *wire.Routed {
	a, k := digits(origin), digits(key)
	return &wire.Routed{
		Call: 5, Tx: 7, Key: k[:], BodyKind: kind, Path: a[:], HopsLeft: 20, DeadlineMs: 5000, SpentUs: 50_000,
	}
}

// TestTheOriginLearnsThatARefusedMessageWasSentTwice: b1 hears nothing from 41 for a while, and
// gives the message to 42, which may deliver it. Then 41 refuses its copy. If the origin took that
// for proof that nothing was delivered, it would send the message to another server
// (docs/protocol.md §6.7).
func TestTheOriginLearnsThatARefusedMessageWasSentTwice(t *testing.T) {
	p := &post{stations: map[idspace.ID]*station{}, kept: map[idspace.ID][]*wire.Routed{}}
	hop := p.station("b1", "a", "41", "42").activate()
	slow := p.station("41", "a", "b1").activate()
	slow.refuses = true
	late := true
	p.lost = func(to idspace.ID, _ *wire.Routed) bool { return late && to == slow.self }

	hop.router.OnRouted(hop, digits("a"), from("a", "41", wire.BodyKind_BODY_MESSAGE))
	hop.pass(150 * time.Millisecond)
	if first, second := p.kept[slow.self], p.kept[digits("42")]; len(first) != 1 || len(second) != 1 || !second[0].Resent {
		t.Fatalf("sent %v to the slow node and %v to the other", first, second)
	}
	late = false
	slow.pass(150 * time.Millisecond)
	slow.router.OnRouted(slow, hop.self, p.kept[slow.self][0])
	got := p.kept[digits("a")]
	if len(got) != 1 || got[0].Refusal == wire.Refusal_REFUSAL_NONE {
		t.Fatalf("the origin gets %v", got)
	}
	if !got[0].Resent {
		t.Error("the refusal does not say that the message was sent twice")
	}
}

// TestAJoiningNodeIsDrainedByTheAnswersToWhatItHasPassedOn: it has passed a request on to a member
// that is closer to the key. As soon as that has answered, nothing more is to come.
func TestAJoiningNodeIsDrainedByTheAnswersToWhatItHasPassedOn(t *testing.T) {
	p := &post{stations: map[idspace.ID]*station{}, kept: map[idspace.ID][]*wire.Routed{}}
	joining := p.station("8", "a", "9")
	p.station("9", "a", "8").activate()
	joining.router.Defer(joining, digits("9"))
	joining.router.OnRouted(joining, digits("a"), from("a", "9", wire.BodyKind_BODY_LOCATE))
	if got := p.kept[digits("a")]; len(got) != 1 || string(got[0].Body) != "served" {
		t.Fatalf("the origin gets %v", got)
	}
	joining.router.Hold(joining)
	if joining.drained {
		return
	}
	waited := time.Duration(0)
	for ; !joining.drained && waited < 10*time.Second; waited += 10 * time.Millisecond {
		joining.pass(10 * time.Millisecond)
	}
	t.Errorf("the node holds all requests for %v more", waited)
}

// TestAReplyFindsAnotherWayIfTheLinkToTheOriginIsDead: the origin lives and has just asked by way
// of b1, but was not heard on its own link for 20 s. What goes there is lost.
func TestAReplyFindsAnotherWayIfTheLinkToTheOriginIsDead(t *testing.T) {
	p := &post{stations: map[idspace.ID]*station{}, kept: map[idspace.ID][]*wire.Routed{}}
	root := p.station("9", "a", "b1").activate()
	root.pass(20 * time.Second)
	m := from("a", "9", wire.BodyKind_BODY_LOCATE)
	by := digits("b1")
	m.Path = append(m.Path, by[:]...)
	for range 3 { // the origin asks again
		root.router.OnRouted(root, by, m)
		root.pass(3 * time.Second)
	}
	if len(p.kept[by]) == 0 {
		t.Errorf("all %d replies have gone over the dead link", len(p.kept[digits("a")]))
	}
}

// TestAMessageThatHasNotLeftDoesNotCountAsSentTwice: 41 cannot be dialed, so it does not have the
// message. What was sent before that may have arrived.
func TestAMessageThatHasNotLeftDoesNotCountAsSentTwice(t *testing.T) {
	for _, left := range []bool{false, true} {
		p := &post{stations: map[idspace.ID]*station{}, kept: map[idspace.ID][]*wire.Routed{}}
		hop := p.station("b1", "a", "41", "42").activate()
		hop.router.OnRouted(hop, digits("a"), from("a", "41", wire.BodyKind_BODY_MESSAGE))
		since := hop.Now()
		if left {
			since = since.Add(time.Millisecond)
		}
		hop.router.OnUnreachable(hop, &env.Unreachable{Peer: digits("41"), Since: since})
		if other := p.kept[digits("42")]; left != (len(other) == 0) || !left && other[0].Resent {
			t.Errorf("has left: %v; the other node gets %v", left, other)
		}
	}
}
