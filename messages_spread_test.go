package tapestry_test

import (
	"context"
	"errors"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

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
