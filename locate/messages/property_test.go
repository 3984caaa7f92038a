package messages_test

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"pgregory.net/rapid"
)

// TestSendEndsExactlyOnce interleaves sends, replies, refusals, handler replies, cancellations and
// timeouts at random. Every send must have exactly one outcome, or at most one if it was canceled,
// and no state may remain at the end.
func TestSendEndsExactlyOnce(t *testing.T) {
	t.Run("trusting", func(t *testing.T) { testSendEndsExactlyOnce(t, true) })
	t.Run("checking", func(t *testing.T) { testSendEndsExactlyOnce(t, false) })
}

func testSendEndsExactlyOnce(t *testing.T, trusting bool) {
	rapid.Check(t, func(rt *rapid.T) {
		s := newHarness(t, false)
		s.reset(trusting)
		s.served.Add(keyOf(s, "y"))
		canceled := make(map[env.Call]bool)
		var calls env.Call
		pass := func(d time.Duration) { s.Env.Advance(d, func(k env.TimerKey) { s.c.OnTimer(s.Env, k) }) }
		call := func(rt *rapid.T) env.Call { return env.Call(rapid.IntRange(1, 20).Draw(rt, "call")) }
		rt.Repeat(map[string]func(*rapid.T){
			"send": func(rt *rapid.T) {
				calls++
				object, again := rapid.Bool().Draw(rt, "object"), rapid.Bool().Draw(rt, "more than once")
				s.c.OnSend(s.Env, &env.SendRequest{
					Call: calls, Key: s.Env.ID(rapid.SampledFrom([]string{"me", "b", "x", "y"}).Draw(rt, "key")), App: "app",
					Object: object, Raced: object && again, Repeat: !object && again, Exact: rapid.Bool().Draw(rt, "exact"), Signed: rapid.Bool().Draw(rt, "signed"),
					Deadline: s.Env.Now().Add(time.Duration(rapid.IntRange(0, 6).Draw(rt, "deadline")) * time.Second),
				})
			},
			"located": func(rt *rapid.T) {
				m := &env.Located{Call: call(rt), Status: rapid.SampledFrom([]env.Status{env.OK, env.OK, env.Absent, env.Unknown}).Draw(rt, "status"), Iterative: rapid.Bool().Draw(rt, "walked")}
				for _, name := range rapid.SliceOfN(rapid.SampledFrom([]string{"me", "s1", "s2", "s3"}), 0, 3).Draw(rt, "servers") {
					m.Replicas = append(m.Replicas, env.Replica{Server: s.Env.ID(name)})
				}
				s.c.OnLocated(s.Env, m)
			},
			"cancel": func(rt *rapid.T) {
				if c := call(rt); c <= calls {
					canceled[c] = true
					s.c.OnCancel(s.Env, c)
				}
			},
			"handled": func(rt *rapid.T) {
				s.c.OnHandlerReply(s.Env, &env.HandlerReply{
					Ticket: uint64(rapid.IntRange(1, 20).Draw(rt, "ticket")), Refused: wire.Refusal(rapid.IntRange(0, 4).Draw(rt, "refused")),
				})
			},
			"verdict": func(rt *rapid.T) {
				peer := s.Env.ID(rapid.SampledFrom([]string{"b", "s1", "s2", "s3"}).Draw(rt, "peer"))
				s.c.OnVerdict(s.Env, &env.Verdict{Peer: peer, For: env.Messages, Alive: rapid.Bool().Draw(rt, "alive")})
			},
			"answer":  func(rt *rapid.T) { replyAtRandom(rt, s) },
			"advance": func(rt *rapid.T) { pass(time.Duration(rapid.IntRange(1, 2000).Draw(rt, "ms")) * time.Millisecond) },
		})
		pass(time.Minute)
		for c := env.Call(1); c <= calls; c++ {
			if n := s.Env.Ended(c); n > 1 || (n == 0 && !canceled[c]) {
				rt.Fatalf("call %d ended %d times\n%s", c, n, s.Env.Drain())
			}
		}
		if sends, inbound := s.c.Outstanding(); sends != 0 || inbound != 0 || s.Env.Timers() != 0 {
			rt.Fatalf("%d sends, %d messages and %d timers are left", sends, inbound, s.Env.Timers())
		}
	})
}

// replyAtRandom gives a random response to one of the recent requests, even if it already has one.
func replyAtRandom(t *rapid.T, s *harness) {
	if s.router.Requests() == 0 {
		return
	}
	n := rapid.IntRange(max(1, s.router.Requests()-10), s.router.Requests()).Draw(t, "request")
	m := &wire.Routed{Body: wire.Pack(&wire.AppReply{Payload: []byte("yes")}), Resent: rapid.Bool().Draw(t, "resent")}
	switch rapid.IntRange(0, 3).Draw(t, "how") {
	case 0, 1:
		m.Refusal = wire.Refusal(rapid.IntRange(1, 7).Draw(t, "refusal"))
	case 2:
		s.router.Lose(s.Env, n, wire.Refusal(rapid.IntRange(1, 7).Draw(t, "why")))
		return
	}
	s.router.Reply(s.Env, n, m, s.Env.ID("b"))
}
