package choice

import (
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// answer sends a message that the chosen server answers after its RTT, and returns that server.
func answer(c *Chooser, object int, servers ...env.Replica) idspace.ID {
	s, by := send(c, object, servers...)
	time.Sleep(s.attempt.Server.RTT) // bubble: see inBubble
	s.End(Answered, by)
	return by
}

func timeOut(s *Selector) {
	time.Sleep(time.Until(s.deadline)) // bubble: see inBubble
	s.End(TimedOut, idspace.ID{})
}

func TestRetryLeavesAServerThatHangsForOneObject(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		hung, _ := send(c, 1, near, far)
		for range 99 {
			answer(c, 2, near, far)
		}
		timeOut(hung)
		if _, by := send(c, 1, near, far); by != far.Server {
			t.Error("the retry went to the same server")
		}
		if answer(c, 2) != near.Server {
			t.Error("the other object has moved")
		}
	})
}

func TestObjectThatNoServerServesMovesNoOther(t *testing.T) {
	for _, result := range []Result{Declined, TimedOut} {
		inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
			moved := 0
			for i := range 50 {
				for object := range 3 {
					if s, by := send(c, object, near); result == TimedOut {
						timeOut(s)
					} else {
						s.End(Declined, by)
					}
				}
				if answer(c, 3, near, far) != near.Server && i >= 10 {
					moved++
				}
			}
			if moved > 0 {
				t.Errorf("result %d: %d of 40 calls have moved", result, moved)
			}
		})
	}
}

func TestDeclinedMessageSkipsAServerThatHangs(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		passedOn := 0
		for range 400 {
			s, by := send(c, 1, near, far)
			if by == near.Server && s.End(Declined, by) {
				if choice, _ := s.Choose(false); choice.Server.Server.IsZero() && s.Select([]env.Replica{far}) < 0 {
					s.End(Abandoned, idspace.ID{})
					time.Sleep(10 * time.Millisecond) // bubble: see inBubble
					continue
				}
			}
			passedOn++
			timeOut(s)
		}
		if passedOn < 2 || passedOn > 10 {
			t.Errorf("%d of 400 messages went to the server that hangs", passedOn)
		}
	})
}

func TestShortDeadlineKeepsCallsFromAFarServer(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		s, _ := send(c, 1, near, far)
		timeOut(s)
		for timeout, want := range map[time.Duration]env.Replica{far.RTT: near, far.RTT + 1: far} {
			next := &Selector{Call: c.Begin(s.target, Message, time.Now().Add(timeout))}
			both := []env.Replica{near, far}
			if got := both[next.Select(both)]; got.Server != want.Server {
				t.Errorf("with a timeout of %v, the message went %v away", timeout, got.RTT)
			}
			next.End(Abandoned, idspace.ID{})
		}
	})
}

func equalServers(count int) (all []env.Replica) {
	for i := range count {
		all = append(all, env.Replica{Server: idOf(i), RTT: near.RTT})
	}
	return all
}

func TestAllServersAreListedOnlyIfAFullReplyHasNoGoodOne(t *testing.T) {
	for count, want := range map[int]int{1: 0, wire.MaxFound - 1: 0, wire.MaxFound: 1} {
		inBubble(t, func(t *testing.T, c *Chooser, n *fakeNetwork) {
			servers := equalServers(count)
			for range 4 * count {
				answer(c, 1, servers...)
			}
			if n.fullLists != 0 {
				t.Errorf("%d good servers have caused a full list", count)
			}
			for range 4 * count {
				s, _ := send(c, 1, servers...)
				s.Found(servers, true)
				timeOut(s)
			}
			if n.fullLists != want {
				t.Errorf("%d servers that hang: %d full lists, want %d", count, n.fullLists, want)
			}
		})
	}
}

func TestSparesAreBoundedAndUntriedOnesComeFirst(t *testing.T) {
	for _, others := range []int{0, 1, maxSpares, maxSpares + 1} {
		inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
			all := equalServers(wire.MaxFound + others)
			s, _ := send(c, 1, all[:wire.MaxFound]...)
			s.onListedAll(all, time.Now())
			if got, want := len(s.object.servers), wire.MaxFound+min(others, maxSpares); got != want {
				t.Fatalf("with %d others, %d servers are known, want %d", others, got, want)
			}
			if others > maxSpares {
				s.Select(all[wire.MaxFound : wire.MaxFound+1])
				timeOut(s)
				s.onListedAll(all, time.Now())
				if indexOf(s.object.servers, all[len(all)-1].Server) < 0 {
					t.Error("a spare that hangs hides an untried server")
				}
			}
		})
	}
}

func TestEvidenceAboutFormerServersIsBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		s, _ := send(c, 1, near)
		for _, r := range equalServers(2 * maxServers) {
			s.Found([]env.Replica{r}, true)
			answer(c, 1)
		}
		if got := len(s.object.uses); got > 2*(wire.MaxFound+maxSpares) {
			t.Errorf("the object has evidence about %d servers", got)
		}
	})
}

func TestCallWithoutTimeForItsLookupStartsOneInTheBackground(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, n *fakeNetwork) {
		for range 2 * inUseCalls {
			s := &Selector{Call: c.Begin(Target{}, Message, time.Now().Add(time.Millisecond))}
			s.Choose(false)
			time.Sleep(time.Millisecond) // bubble: see inBubble
			s.End(Abandoned, idspace.ID{})
		}
		if n.lists != 1 {
			t.Errorf("%d lookups, want 1", n.lists)
		}
	})
}

func TestObjectThatIsSlowByNatureMovesNoOther(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		type call struct {
			*Selector
			by idspace.ID
		}
		var inFlight []call
		var last idspace.ID
		for i := range 400 {
			for range 3 {
				s, by := send(c, 1, near)
				inFlight = append(inFlight, call{s, by})
			}
			if i < 200 {
				time.Sleep(far.RTT) // bubble: see inBubble
			} else {
				last = answer(c, 2, near, far)
			}
			for time.Since(inFlight[0].began) > time.Second {
				inFlight[0].End(Answered, inFlight[0].by)
				inFlight = inFlight[1:]
			}
		}
		if last != near.Server {
			t.Error("the quick object still goes to the far server")
		}
	})
}
