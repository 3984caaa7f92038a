package messages_test

import (
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// If a message gets no reply, a second copy is sent directly to the server. That copy must be
// marked as Resent. The server may have delivered the first copy and then restarted, and only the
// mark lets it refuse the duplicate.
func TestDirectCopyIsMarkedResent(t *testing.T) {
	s := newHarness(t, false)
	s.reset(false)
	server := s.Env.ID("s1")
	s.c.OnSend(s.Env, &env.SendRequest{Call: 1, Key: s.Env.ID("x"), App: "app", Object: true})
	s.c.OnLocated(s.Env, &env.Located{Call: 1, Replicas: []env.Replica{{Server: server}}})
	s.Env.Advance(1500*time.Millisecond, func(k env.TimerKey) { s.c.OnTimer(s.Env, k) })
	s.c.OnVerdict(s.Env, &env.Verdict{Peer: server, For: env.Messages, Alive: true})
	if n := s.router.Requests(); n != 2 {
		t.Fatalf("%d copies were sent, want 2", n)
	}
	if s.router.Begun(1).Resent || !s.router.Begun(2).Resent {
		t.Errorf("copies have resent=%v and %v, want false and true", s.router.Begun(1).Resent, s.router.Begun(2).Resent)
	}
}

// A message with Repeat set is attempted twice, and the second attempt has two copies in flight.
// The refusal of the first attempt must not be mistaken for the refusal of one of those copies.
func TestRefusalAffectsOnlyItsAttempt(t *testing.T) {
	s := newHarness(t, false)
	s.reset(false)
	node := s.Env.ID("b")
	s.c.OnSend(s.Env, &env.SendRequest{Call: 1, Key: node, App: "app", Exact: true, Repeat: true})
	s.Env.Advance(3*time.Second, func(k env.TimerKey) { s.c.OnTimer(s.Env, k) })
	s.c.OnVerdict(s.Env, &env.Verdict{Peer: node, For: env.Messages, Alive: true})
	if n := s.router.Requests(); n != 3 || s.router.Begun(2).Call != s.router.Begun(3).Call {
		t.Fatalf("%d requests were sent, want 3, of which the last two are one call", n)
	}
	refuse := func(request int, why wire.Refusal) {
		s.router.Reply(s.Env, request, &wire.Routed{Refusal: why}, s.Env.ID("n1"))
	}
	refuse(1, wire.Refusal_REFUSAL_NO_ROUTE)
	refuse(2, wire.Refusal_REFUSAL_NO_HANDLER)
	s.Env.Drain()
	s.router.Reply(s.Env, 3, &wire.Routed{Refusal: wire.Refusal_REFUSAL_NO_HANDLER, Resent: true}, node)
	if got := s.Env.Drain(); !strings.Contains(got, "outcome 1 no handler") {
		t.Errorf("outcome after all attempts were refused = %q, want no handler", got)
	}
}
