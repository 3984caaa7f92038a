package publish_test

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// TestCallEndsExactlyOnce interleaves calls, replies, refusals, route changes, cancellations and
// timeouts at random. Every call must have exactly one outcome, or at most one if it was canceled,
// and the tables must stay consistent after every step.
func TestCallEndsExactlyOnce(t *testing.T) {
	t.Run("trusting", func(t *testing.T) { testCallEndsExactlyOnce(t, true) })
	t.Run("auditing", func(t *testing.T) { testCallEndsExactlyOnce(t, false) })
}

func testCallEndsExactlyOnce(t *testing.T, trusting bool) {
	rapid.Check(t, func(rt *rapid.T) {
		s := newHarness(t)
		s.cfg.Trusting = trusting
		s.build(pointers.Limits{PerObject: 3, PerServer: 5, Served: 5})
		canceled := make(map[env.Call]bool)
		var calls env.Call
		object := rapid.Custom(func(rt *rapid.T) idspace.ID {
			return s.Object(rapid.SampledFrom([]string{"x", "y", "z"}).Draw(rt, "object"))
		})
		deadline := func(rt *rapid.T) int64 { return int64(rapid.IntRange(0, 6).Draw(rt, "deadline")) }
		actions := map[string]func(*rapid.T){
			"publish": func(rt *rapid.T) {
				calls++
				s.p.OnPublish(s.Env, &env.PublishRequest{
					Call: calls, GUID: object.Draw(rt, "guid"), App: "app", Explain: rapid.Bool().Draw(rt, "explain"),
					Deadline: s.Env.Now().Add(time.Duration(deadline(rt)) * time.Second),
				})
			},
			"unpublish": func(rt *rapid.T) {
				calls++
				s.p.OnUnpublish(s.Env, &env.UnpublishRequest{
					Call: calls, GUID: object.Draw(rt, "guid"), App: "app",
					Deadline: s.Env.Now().Add(time.Duration(deadline(rt)) * time.Second),
				})
			},
			"cancel": func(rt *rapid.T) {
				call := env.Call(rapid.IntRange(1, 20).Draw(rt, "call"))
				if call <= calls {
					canceled[call] = true
					s.p.OnCancel(s.Env, call)
				}
			},
			"answer": func(rt *rapid.T) { replyAtRandom(rt, s) },
			"audit": func(rt *rapid.T) {
				m := &env.Audited{
					GUID: object.Draw(rt, "guid"), App: "app", Salts: []int{0, 1, 2, 3}[:rapid.IntRange(1, 4).Draw(rt, "salts")],
				}
				for range roots {
					m.Roots = append(m.Roots, env.Surrounding{Have: someNodes(rt, s, "have"), Lack: someNodes(rt, s, "lack")})
				}
				s.p.OnAudited(s.Env, m)
			},
			"doubt":   func(rt *rapid.T) { s.implausible[s.Env.ID("root")] = rapid.Bool().Draw(rt, "doubt") },
			"advance": func(rt *rapid.T) { s.advance(time.Duration(rapid.IntRange(1, 3000).Draw(rt, "ms")) * time.Millisecond) },
			"move": func(rt *rapid.T) {
				s.router.Default = s.Env.ID(rapid.SampledFrom([]string{"me", "n1", "n2"}).Draw(rt, "hop"))
			},
			"leave": func(rt *rapid.T) {
				if rapid.IntRange(0, 5).Draw(rt, "leave") == 0 {
					s.p.OnWithdraw(s.Env)
				}
			},
			"return": func(*rapid.T) { s.p.OnActivated() },
			"":       func(rt *rapid.T) { s.check(rt) },
		}
		rt.Repeat(actions)
		s.advance(time.Minute)
		for call := env.Call(1); call <= calls; call++ {
			if n := s.Env.Ended(call); n > 1 || (n == 0 && !canceled[call]) {
				rt.Fatalf("call %d ended %d times\n%s", call, n, s.Env.Drain())
			}
		}
		if jobs := s.p.Outstanding(); jobs != 0 {
			rt.Fatalf("%d calls are still waiting", jobs)
		}
	})
}

func someNodes(rt *rapid.T, s *harness, label string) (ids []idspace.ID) {
	for i := range rapid.IntRange(0, 3).Draw(rt, label) {
		ids = append(ids, s.Env.ID(label+string(rune('a'+i))))
	}
	return ids
}

func (s *harness) advance(d time.Duration) {
	s.Env.Advance(d, func(k env.TimerKey) {
		if k.Machine == env.Placement {
			s.placer.OnTimer(s.Env, k)
			return
		}
		s.p.OnTimer(s.Env, k)
	})
}

func (s *harness) check(t *rapid.T) {
	for _, check := range []func() error{s.store.Check, s.served.Check} {
		if err := check(); err != nil {
			t.Fatal(err)
		}
	}
}

// replyAtRandom gives a random response to one of the recent requests, even if it already has one.
func replyAtRandom(t *rapid.T, s *harness) {
	if s.router.Requests() == 0 {
		return
	}
	n := rapid.IntRange(max(1, s.router.Requests()-20), s.router.Requests()).Draw(t, "request")
	m := &wire.Routed{Body: wire.Pack(&wire.PublishReply{
		HeldGeneration: uint64(rapid.IntRange(0, 8).Draw(t, "generation")),
		HeldCounter:    uint64(rapid.IntRange(0, 20).Draw(t, "counter")),
	})}
	switch rapid.IntRange(0, 5).Draw(t, "how") {
	case 0:
		m.Refusal = wire.Refusal(rapid.IntRange(1, 11).Draw(t, "refusal"))
		m.Limit, m.RetryAfterMs = wire.Limit(rapid.Int32().Draw(t, "limit")), rapid.Uint32().Draw(t, "again")
	case 1:
		s.router.Lose(s.Env, n, wire.Refusal(rapid.IntRange(1, 11).Draw(t, "why")))
		return
	}
	s.router.Reply(s.Env, n, m, s.Env.ID("root"))
}
