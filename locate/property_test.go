package locate_test

import (
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/tapestry-dolr/tapestry/internal/test/envtest"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// TestLookupEndsExactlyOnce interleaves lookups, replies, refusals, probe results, cancellations
// and timeouts at random. Every lookup must have exactly one outcome, or at most one if it was
// canceled, and no state may remain at the end.
func TestLookupEndsExactlyOnce(t *testing.T) {
	t.Run("trusting", func(t *testing.T) { testLookupEndsExactlyOnce(t, true) })
	t.Run("iterative", func(t *testing.T) { testLookupEndsExactlyOnce(t, false) })
}

func testLookupEndsExactlyOnce(t *testing.T, trusting bool) {
	rapid.Check(t, func(rt *rapid.T) {
		s := newHarness(t)
		s.reset(trusting)
		for _, name := range rapid.SliceOfDistinct(member, rapid.ID).Draw(rt, "members") {
			s.directory.members = append(s.directory.members, s.Env.ID(name))
		}
		s.directory.size = float64(rapid.IntRange(1, 100).Draw(rt, "size"))
		if rapid.Bool().Draw(rt, "site") {
			s.place.siteNode = s.Env.ID("s1")
			s.links.rtts[s.place.siteNode] = time.Millisecond
		}
		canceled := make(map[env.Call]bool)
		var calls env.Call
		audits := 0
		pass := func(d time.Duration) { s.Env.Advance(d, func(k env.TimerKey) { s.l.OnTimer(s.Env, k) }) }
		server := rapid.SampledFrom([]string{"me", "s1", "s2", "s3", "s4"})
		rt.Repeat(map[string]func(*rapid.T){
			"locate": func(rt *rapid.T) {
				calls++
				var without []idspace.ID
				for _, name := range rapid.SliceOfDistinct(server, rapid.ID).Draw(rt, "without") {
					without = append(without, s.Env.ID(name))
				}
				s.l.OnLocate(s.Env, &env.LocateRequest{
					Call: calls, GUID: s.Object("x"), App: "app", Limit: rapid.IntRange(0, 5).Draw(rt, "limit"),
					Goal: env.Goal(rapid.Uint8Max(uint8(env.GoalHedgedEvery)).Draw(rt, "goal")), Explain: rapid.Bool().Draw(rt, "explain"), Without: without,
					Early: rapid.Bool().Draw(rt, "early"), ForMessage: rapid.Bool().Draw(rt, "message"),
					Fresh:    rapid.Bool().Draw(rt, "fresh"),
					Deadline: s.Env.Now().Add(time.Duration(rapid.IntRange(0, 6).Draw(rt, "deadline")) * time.Second),
				})
			},
			"cancel": func(rt *rapid.T) {
				if call := env.Call(rapid.IntRange(1, 20).Draw(rt, "call")); call <= calls {
					canceled[call] = true
					s.l.OnCancel(s.Env, call)
				}
			},
			"answer": func(rt *rapid.T) { replyAtRandom(rt, s, server) },
			"audit": func(rt *rapid.T) {
				s.l.OnAudit(s.Env, &env.Audit{GUID: s.Object("x"), App: "app", Salts: rapid.SliceOfDistinct(rapid.IntRange(0, roots-1), rapid.ID).Draw(rt, "salts")})
				audits++
			},
			"settle": func(rt *rapid.T) {
				m := new(env.Settle)
				for _, name := range rapid.SliceOfNDistinct(member, 1, 20, rapid.ID).Draw(rt, "by") {
					if name != "me" { // package membership never passes this node's own ID
						m.By = append(m.By, s.Env.ID(name))
					}
				}
				s.l.OnSettle(s.Env, m)
			},
			"verdict": func(rt *rapid.T) {
				s.l.OnVerdict(s.Env, &env.Verdict{
					Peer: s.Env.ID(server.Draw(rt, "peer")), For: env.Locate, Alive: rapid.Bool().Draw(rt, "alive"),
					RTT: time.Duration(rapid.IntRange(0, 9).Draw(rt, "rtt")) * time.Millisecond,
				})
			},
			"advance": func(rt *rapid.T) { pass(time.Duration(rapid.IntRange(1, 2000).Draw(rt, "ms")) * time.Millisecond) },
			"move": func(rt *rapid.T) {
				s.router.Default = s.Env.ID(rapid.SampledFrom([]string{"me", "n1"}).Draw(rt, "hop"))
			},
		})
		pass(time.Minute)
		for call := env.Call(1); call <= calls; call++ {
			if n := s.Env.Ended(call); n > 1 || (n == 0 && !canceled[call]) {
				rt.Fatalf("call %d ended %d times\n%s", call, n, s.Env.Drain())
			}
		}
		if n := strings.Count(s.Env.Drain(), "post audited x/app"); n != audits {
			rt.Fatalf("%d audits had %d results", audits, n)
		}
		if asks, calls, probes := s.l.Outstanding(); asks != 0 || calls != 0 || probes != 0 || s.Env.Timers() != 0 {
			rt.Fatalf("%d requests, %d calls, %d probes and %d timers are left", asks, calls, probes, s.Env.Timers())
		}
	})
}

// member generates the name of a member. Some members are also servers.
var member = rapid.SampledFrom(strings.Fields("me s1 s2 s3 a b c d e f g h i j k l m n o p q r s t u v w x y z"))

// replyAtRandom gives a random response to one of the recent requests, even if it already has one.
func replyAtRandom(t *rapid.T, s *harness, server *rapid.Generator[string]) {
	if s.router.Requests() == 0 {
		return
	}
	n := rapid.IntRange(max(1, s.router.Requests()-20), s.router.Requests()).Draw(t, "request")
	m, body := new(wire.Routed), new(wire.LocateReply)
	switch rapid.IntRange(0, 5).Draw(t, "how") {
	case 0:
		m.Refusal = wire.Refusal(rapid.IntRange(1, 7).Draw(t, "refusal"))
	case 1:
		s.router.Lose(s.Env, n, wire.Refusal(rapid.IntRange(1, 7).Draw(t, "why")))
		return
	case 2, 3:
		for _, name := range rapid.SliceOfNDistinct(server, 1, 4, rapid.ID).Draw(t, "servers") {
			bad := rapid.SampledFrom([]string{"", "", "withdrawn"}).Draw(t, "bad")
			body.Replicas = append(body.Replicas, s.found("x", name, time.Duration(rapid.IntRange(0, 9).Draw(t, "rtt"))*time.Millisecond, bad))
		}
	}
	for _, name := range rapid.SliceOfN(member, 0, wire.MaxNearest).Draw(t, "nearest") {
		body.Nearest = append(body.Nearest, envtest.Node(name, 1))
	}
	if rapid.IntRange(0, 3).Draw(t, "confirms") == 3 {
		body.Confirmed = []*wire.ConfirmedReplica{{Index: rapid.Uint32Max(2).Draw(t, "index")}}
	}
	body.Unsure = rapid.Bool().Draw(t, "unsure")
	m.Body = wire.Pack(body)
	s.router.Reply(s.Env, n, m, idspace.ID{1})
}
