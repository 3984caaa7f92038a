package choice

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A fakeNetwork counts the background work, which never ends.
type fakeNetwork struct{ lists, fullLists, polls, probes int }

func (n *fakeNetwork) Poll(Target, []env.Replica, uint, time.Duration, func([]env.Replica)) {
	n.polls++
}

func (n *fakeNetwork) List(Target, func([]env.Replica))                    { n.lists++ }
func (n *fakeNetwork) ListAll(Target, func([]env.Replica))                 { n.fullLists++ }
func (n *fakeNetwork) Measure(idspace.ID, bool, func(time.Duration, bool)) { n.probes++ }
func (*fakeNetwork) ZoneOf(env.Replica) string                             { return "" }
func (*fakeNetwork) IsConnected(env.Replica) bool                          { return true }
func (*fakeNetwork) WeightOf(env.Replica) int                              { return wire.DefaultWeight }
func (*fakeNetwork) Avoided(string, idspace.ID, replicas.Reason)           {}

var (
	near = env.Replica{Server: idspace.ID{1}, RTT: 20 * time.Millisecond}
	far  = env.Replica{Server: idspace.ID{2}, RTT: 80 * time.Millisecond}
)

func inBubble(t *testing.T, test func(*testing.T, *Chooser, *fakeNetwork)) {
	synctest.Test(t, func(t *testing.T) {
		n := new(fakeNetwork)
		test(t, New(idspace.ID{9}, n, rand.New(rand.NewPCG(1, 0))), n)
	})
}

func idOf(i int) idspace.ID { return idspace.Hash(fmt.Append(nil, i)) }

// send starts a message as the core does, and returns the chosen server.
func send(c *Chooser, object int, servers ...env.Replica) (*Selector, idspace.ID) {
	target := Target{Object: pointers.Key{GUID: idOf(object), App: "app"}}
	s := &Selector{Call: c.Begin(target, Message, time.Now().Add(2*time.Second))}
	if choice, _ := s.Choose(false); !choice.Server.Server.IsZero() {
		return s, choice.Server.Server
	}
	s.Found(servers, false)
	return s, servers[s.Select(servers)].Server
}

func TestOnlyObjectsInUseCostBackgroundWork(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, n *fakeNetwork) {
		for object := range maxServers + 1 {
			for range inUseCalls - 1 {
				s, by := send(c, object, near, env.Replica{Server: idOf(object)})
				s.End(Answered, by)
			}
		}
		if servers := c.poolOf("app").servers.Len(); *n != (fakeNetwork{}) || c.objects.Len() != maxObjects || servers != maxServers {
			t.Errorf("%+v, %d objects and %d servers", *n, c.objects.Len(), servers)
		}
		for range 100 {
			send(c, maxServers)
		}
		if *n != (fakeNetwork{lists: 1, probes: 2}) {
			t.Errorf("an object in use has caused %+v", *n)
		}
	})
}

func TestRootsAreAskedWhenTheOnlyKnownServerFails(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		s, _ := send(c, 1, near)
		if s.Found([]env.Replica{near}, false) {
			t.Error("a healthy server is not enough")
		}
		time.Sleep(2 * time.Second) // bubble: see inBubble
		s.End(TimedOut, idspace.ID{})
		s, _ = send(c, 2, near)
		if !s.Found([]env.Replica{near}, false) || s.Found([]env.Replica{near}, true) {
			t.Error("want exactly one lookup at the roots")
		}
	})
}

func TestServerThatHasDeclinedBeatsADeadOne(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		dead := env.Replica{Server: near.Server, Suspect: true}
		for range 2 {
			s, by := send(c, 1, far, dead)
			if s.End(Declined, by); by != far.Server {
				t.Fatalf("the message went to %v", by)
			}
		}
	})
}

func TestBacklogSpillsToAServerThatReturnsErrors(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		lost := 0
		for range 80 {
			if s, by := send(c, 1, near, far); by == far.Server {
				s.End(Erred, by)
			} else {
				lost++
			}
			time.Sleep(25 * time.Millisecond) // bubble: see inBubble
		}
		if lost > 23 { // three, and a quarter of the timeout
			t.Errorf("%d messages went to the server that hangs", lost)
		}
	})
}

func TestMessageIsOfferedToABoundedNumberOfServers(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		s, _ := send(c, 1, near)
		for i := 1; i <= wire.MaxFound; i++ {
			if again := s.End(Declined, idOf(i)); again != (i < wire.MaxFound) {
				t.Errorf("after %d servers, again is %v", i, again)
			}
		}
	})
}

func TestProbeRefutesAReportOfDeath(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		paused := env.Replica{Server: near.Server, Suspect: true}
		s, by := send(c, 1, far, paused)
		s.End(Answered, by)
		time.Sleep(time.Second) // bubble: see inBubble
		s.onProbed(s.serverOf(paused), time.Now().Add(-near.RTT), near.RTT, true)
		s.onListed([]env.Replica{far, paused}, time.Now())
		if _, by := send(c, 1); by != near.Server {
			t.Errorf("the message went to %v", by)
		}
	})
}

// The core may prefer a lookup to the chosen server, and then has the server chosen again.
func TestTrialSurvivesALookup(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		s, _ := send(c, 1, near, far)
		time.Sleep(2 * time.Second) // bubble: see inBubble
		s.End(TimedOut, idspace.ID{})
		for range 2 {
			s, by := send(c, 1)
			s.End(Answered, by)
			time.Sleep(400 * time.Millisecond) // bubble: see inBubble
		}
		trial, _ := send(c, 1)
		if trial.Select([]env.Replica{near, far}) != 0 {
			t.Error("the trial is lost")
		}
		if _, by := send(c, 1, near, far); by != far.Server {
			t.Error("a second call has joined the trial")
		}
	})
}

func TestServerThatHasLeftGetsNoMessage(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		send(c, 1, near, far)
		c.Forget(near.Server)
		if _, by := send(c, 1); by != far.Server {
			t.Errorf("the message went to %v", by)
		}
	})
}

func TestSilentServerGetsOneMessageWithoutALookup(t *testing.T) {
	for silence, want := range map[time.Duration]int{maxSilence: 3, maxSilence + 1: 1} {
		inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
			first, by := send(c, 1, near)
			first.End(Answered, by)
			time.Sleep(silence) // bubble: see inBubble
			direct := 0
			for range 3 {
				s := &Selector{Call: c.Begin(first.target, Message, time.Now().Add(time.Second))}
				if choice, _ := s.Choose(false); choice.Server.Server == near.Server {
					direct++
				}
			}
			if direct != want {
				t.Errorf("after %v, %d messages were sent without a lookup, want %d", silence, direct, want)
			}
		})
	}
}

func TestStalledServerIsAvoided(t *testing.T) {
	inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
		s, stalled := send(c, 1, near, far)
		s.Stalled()
		if _, by := send(c, 1); by == stalled {
			t.Errorf("the next message went to %v too", by)
		}
	})
}

func TestPartialListExtendsOnlyACurrentOne(t *testing.T) {
	for _, c := range []struct {
		complete bool
		age      time.Duration
		want     int
	}{{false, 0, 2}, {false, listTTL, 2}, {false, listTTL + 1, 1}, {true, 0, 1}} {
		var o object
		began := time.Unix(1, 0)
		o.add([]env.Replica{near}, true, began)
		o.add([]env.Replica{far}, c.complete, began.Add(c.age))
		if len(o.servers) != c.want || o.servers[0].Server != far.Server {
			t.Errorf("%+v: %v", c, o.servers)
		}
	}
}

func TestIdleObjectsAndServersExpire(t *testing.T) {
	for idle, want := range map[time.Duration]int{0: 1, maxIdle: 1, maxIdle + 1: 0} {
		inBubble(t, func(t *testing.T, c *Chooser, _ *fakeNetwork) {
			s, by := send(c, 1, near)
			s.End(Answered, by)
			time.Sleep(idle) // bubble: see inBubble
			c.Forget(far.Server)
			if objects, servers := c.objects.Len(), c.poolOf("app").servers.Len(); objects != want || servers != want {
				t.Errorf("after %v: %d objects and %d servers, want %d", idle, objects, servers, want)
			}
		})
	}
}
