package calls_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

type streamCloser struct{ tapestry.HandlerFunc }

func (streamCloser) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) { s.Close() }

func TestOpenStreamSpreadsAndFailsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBusyObject(t)
		servers := []*tapestry.Node{b.addServer("near"), b.addServer("near"), b.addServer("near"), b.addServer("far")}
		for _, n := range servers {
			n.Handle("app", streamCloser{})
		}
		expectServers := func(want ...*tapestry.Node) {
			t.Helper()
			got := map[tapestry.ID]int{}
			for range 60 {
				ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
				s, server, err := b.sender.OpenStream(ctx, b.guid, "app")
				cancel()
				if err != nil {
					t.Fatal(err)
				}
				s.Close()
				got[server.ID]++
			}
			for _, n := range want {
				if got[n.ID()] == 0 || len(got) != len(want) {
					t.Errorf("streams went to %v, want %d servers including %v", got, len(want), n.ID())
				}
			}
		}
		expectServers()
		expectServers(servers[:3]...)
		if err := servers[0].UnpublishObject(t.Context(), b.guid, "app"); err != nil {
			t.Fatal(err)
		}
		expectServers(servers[1:3]...)
		b.Kill(servers[1])
		expectServers(servers[2])
	})
}

// A server that has no room for another stream remains a choice, and the others need no lookup.
func TestOpenStreamSpillsOverWithoutLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBusyObject(t)
		near, far := b.addServer("near"), b.addServer("far")
		b.streamed() // The object is now busy.
		near.Handle("app", streamCloser{})
		far.Handle("app", streamCloser{})
		open := func() (network.Stream, tapestry.ID) {
			s, server, err := b.sender.OpenStream(t.Context(), b.guid, "app")
			if err != nil {
				t.Fatal(err)
			}
			return s, server.ID
		}
		before := b.sender.Status().FramesOut
		var held []network.Stream
		for by := near.ID(); by == near.ID(); {
			var s network.Stream
			s, by = open()
			held = append(held, s)
		}
		for _, s := range held {
			s.Close()
		}
		for range 20 {
			s, by := open()
			s.Close()
			if by != near.ID() {
				t.Fatal("the near server is still avoided")
			}
		}
		if frames := b.sender.Status().FramesOut - before; frames > 20 {
			t.Errorf("%d frames on links, more than one background lookup needs", frames)
		}
	})
}

// Right after a crash, a lookup may return only dead servers.
func TestOpenStreamLooksBeyondDeadServers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBusyObject(t)
		near, far := b.addServer("near"), b.addServer("far")
		far.Handle("app", streamCloser{})
		time.Sleep(time.Second)
		b.Kill(near)
		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		s, server, err := b.sender.OpenStream(ctx, b.guid, "app", tapestry.Limit(1))
		if err != nil || server.ID != far.ID() {
			t.Fatalf("stream to %v, want %v: %v", server.ID, far.ID(), err)
		}
		s.Close()
	})
}

func TestRouteToObjectSpreadsAndSelectsZones(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		zones := []string{"eu/a", "eu/b", "eu/c", "us"}
		for _, zone := range append(zones, "home") {
			o.SetRTT(zone, "us", 20*time.Millisecond)
		}
		client, g := o.Add("home"), tapestry.GUIDFromBytes([]byte("busy"))
		servers := map[string]*tapestry.Node{}
		for _, zone := range zones {
			servers[zone] = o.Add(zone)
			servers[zone].Handle("app", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return []byte(zone), nil }))
			if err := servers[zone].PublishObject(t.Context(), g, "app"); err != nil {
				t.Fatal(err)
			}
		}
		send := func(from *tapestry.Node, count int, opts ...tapestry.SendOption) map[string]int {
			got := map[string]int{}
			for range count {
				d, err := from.RouteToObject(t.Context(), g, "app", nil, opts...)
				if err != nil {
					t.Fatal(err)
				}
				got[string(d.Reply)]++
			}
			return got
		}
		expect := func(got map[string]int, want ...string) {
			t.Helper()
			if !slices.Equal(slices.Sorted(maps.Keys(got)), want) {
				t.Errorf("messages went to %v, want %v", got, want)
			}
		}
		send(client, 100)
		got := send(client, 1500)
		expect(got, "eu/a", "eu/b", "eu/c")
		for _, count := range got {
			if count < 375 || count > 630 {
				t.Errorf("uneven shares %v, want 25 to 42 %% each", got)
			}
		}
		if err := servers["eu/c"].Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
		expect(send(client, 100), "eu/a", "eu/b")
		expect(send(client, 30, tapestry.PreferZone("us/east")), "us")
		expect(send(client, 30, tapestry.OnlyZone("eu/b")), "eu/b")
		expect(send(servers["eu/a"], 30), "eu/a")
		expect(send(servers["eu/a"], 30, tapestry.OnlyZone("")), "eu/a")
		expect(send(servers["eu/a"], 30, tapestry.OnlyZone("us")), "us")

		if _, err := client.RouteToObject(t.Context(), g, "app", nil, tapestry.OnlyZone("asia")); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("zone without servers: %v", err)
		}
		if _, err := client.RouteToObject(t.Context(), g, "app", nil, tapestry.OnlyZone("eu"), tapestry.Raced()); !errors.Is(err, tapestry.ErrOption) {
			t.Errorf("zone with Raced: %v", err)
		}
	})
}
