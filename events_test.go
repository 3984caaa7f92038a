package tapestry_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// allEvents lists every event type that a node emits.
var allEvents = []any{
	new(tapestry.EvtReady), new(tapestry.EvtNeighborJoined), new(tapestry.EvtNeighborSuspected),
	new(tapestry.EvtNeighborAlive), new(tapestry.EvtNeighborDead), new(tapestry.EvtNeighborLeft),
	new(tapestry.EvtNeighborUnlinked), new(tapestry.EvtNeighborChanged), new(tapestry.EvtNeighborAttributes),
}

func subscribe(t *testing.T, h host.Host, buffer int) event.Subscription {
	t.Helper()
	sub, err := h.EventBus().Subscribe(allEvents, eventbus.BufSize(buffer))
	if err != nil {
		t.Fatal(err)
	}
	return sub
}

// drainEvents returns a description of each event received so far: its type and the name of the
// node that it concerns.
func drainEvents(sub event.Subscription, names map[tapestry.ID]string) (all []string) {
	for {
		synctest.Wait()
		select {
		case ev := <-sub.Out():
			all = append(all, describe(ev, names))
		default:
			return all
		}
	}
}

func describe(ev any, names map[tapestry.ID]string) string {
	kind := strings.ToLower(strings.TrimPrefix(strings.TrimPrefix(fmt.Sprintf("%T", ev), "tapestry.Evt"), "Neighbor"))
	about := func(e tapestry.NeighborEvent) string {
		if e.Network != tapestry.DefaultNetwork || tapestry.NodeIDFromPeer(e.Peer) != e.ID {
			return fmt.Sprintf("%s with wrong network or ID: %+v", kind, e)
		}
		return kind + " " + names[e.ID]
	}
	switch ev := ev.(type) {
	case tapestry.EvtReady:
		return kind + " " + names[ev.ID]
	case tapestry.EvtNeighborJoined:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborSuspected:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborAlive:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborDead:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborLeft:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborUnlinked:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborChanged:
		return fmt.Sprintf("%s zone=%s addrs=%d", about(ev.NeighborEvent), ev.Zone, len(ev.Addrs))
	case tapestry.EvtNeighborAttributes:
		return fmt.Sprintf("%s %v", about(ev.NeighborEvent), ev.Attributes)
	}
	return fmt.Sprintf("%T", ev)
}

func TestEventsReportNeighborLifecycle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sim := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := sim.Hosts(3)
		names := map[tapestry.ID]string{}
		for i, h := range hosts {
			names[tapestry.NodeIDFromPeer(h.ID())] = string(rune('a' + i))
		}
		sub := subscribe(t, hosts[0], 64)
		defer sub.Close()
		expect := func(when string, want ...string) {
			t.Helper()
			got := drainEvents(sub, names)
			for _, w := range want {
				if !slices.Contains(got, w) {
					t.Errorf("%s: %q is not among %q", when, w, got)
				}
			}
		}
		seeds := tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])})
		nodetest.Start(t, hosts[0])
		expect("founded", "ready a")
		b, c := nodetest.Start(t, hosts[1], seeds), nodetest.Start(t, hosts[2], seeds)
		time.Sleep(nodetest.SettleTime)
		expect("joined", "joined b", "joined c")

		sim.Cut(1, 0)
		sim.Cut(0, 1)
		suspected := false
		for cut := time.Now(); !suspected && time.Since(cut) < 2*time.Minute; {
			time.Sleep(100 * time.Millisecond)
			suspected = slices.Contains(drainEvents(sub, names), "suspected b")
		}
		if !suspected {
			t.Error("b was not suspected after its link was cut")
		}
		sim.Heal(1, 0)
		sim.Heal(0, 1)
		time.Sleep(nodetest.SettleTime)
		if got := drainEvents(sub, names); !slices.Contains(got, "alive b") && !slices.Contains(got, "joined b") {
			t.Errorf("healed: %q: want b alive or joined", got)
		}

		b.Close()
		nodetest.Start(t, hosts[1], seeds, tapestry.WithZone("new"))
		time.Sleep(nodetest.SettleTime)
		expect("restarted", "changed b zone=new addrs=1")
		if err := c.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(nodetest.SettleTime)
		expect("left", "left c")
		sim.Crash(1)
		time.Sleep(2 * time.Minute)
		expect("crashed", "suspected b", "dead b")
	})
}

func TestEventsReplayReadyToLateSubscriber(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host()
		n := nodetest.Start(t, h)
		time.Sleep(time.Second)
		sub := subscribe(t, h, 8)
		defer sub.Close()
		if got := drainEvents(sub, map[tapestry.ID]string{n.ID(): "me"}); !slices.Equal(got, []string{"ready me"}) {
			t.Errorf("%q", got)
		}
	})
}

// A subscriber that never reads blocks neither the node nor Close. The dropped events are counted
// in Status.EventsLost.
func TestEventsAreDroppedForBlockedSubscriber(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sim := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := sim.Hosts(2)
		sub := subscribe(t, hosts[0], 1)
		n := nodetest.Start(t, hosts[0])
		seeds := tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])})
		for range 150 { // overflow the event queue, slowly enough to avoid link backoff
			other := nodetest.Start(t, hosts[1], seeds)
			time.Sleep(12 * time.Second)
			if err := other.Leave(t.Context()); err != nil {
				t.Fatal(err)
			}
			other.Close()
		}
		if s := n.Status(); s.EventsLost == 0 || !s.Ready {
			t.Errorf("%d events lost: want some", s.EventsLost)
		}
		begin := time.Now()
		if err := n.Close(); err != nil || time.Since(begin) > time.Second {
			t.Errorf("closed after %v: %v", time.Since(begin), err)
		}
		sub.Close()
	})
}

func TestEventsReportNeighborAttributes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(3)
		sub := subscribe(t, hosts[0], 64)
		defer func() { sub.Close() }()
		set := func(n *tapestry.Node, name, value string) {
			if err := n.SetAttribute(name, value); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Start(t, hosts[0])
		b := nodetest.Start(t, hosts[1], tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
		names := map[tapestry.ID]string{b.ID(): "b"}
		expectAttributes := func(want string) {
			t.Helper()
			time.Sleep(5 * time.Minute)
			var got []string
			for _, ev := range drainEvents(sub, names) {
				if strings.HasPrefix(ev, "attributes") {
					got = append(got, ev)
				}
			}
			if !slices.Equal(got, []string{"attributes b " + want}) {
				t.Errorf("%q, want %s once", got, want)
			}
		}
		set(b, "load", "0.5")
		set(b, "version", "1.2")
		expectAttributes("map[load:0.5 version:1.2]")
		set(b, "load", "")
		expectAttributes("map[version:1.2]")
		set(b, "version", "")
		expectAttributes("map[]")
		b.Close()
		b = nodetest.Start(t, hosts[1], tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
		set(b, "load", "0")
		expectAttributes("map[load:0]")

		sub.Close()
		sub = subscribe(t, hosts[2], 64)
		nodetest.Start(t, hosts[2], tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
		expectAttributes("map[load:0]") // a new neighbor requests the current attributes
	})
}
