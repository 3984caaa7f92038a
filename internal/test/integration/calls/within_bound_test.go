package calls_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// newDetour returns a caller and a server with the given RTT. Four other nodes are 4 ms from the
// caller, and side from the server.
func newDetour(t *testing.T, direct, side time.Duration) (o *tapestrytest.Overlay, caller, server *tapestry.Node) {
	o = tapestrytest.NewOverlay(tapestry.WithTrustedMembers())
	t.Cleanup(o.Close)
	o.SetRTT("caller", "between", 4*time.Millisecond)
	o.SetRTT("between", "server", side)
	o.SetRTT("caller", "server", direct)
	for range 4 {
		o.Add("between")
	}
	caller, server = o.Add("caller"), o.Add("server")
	server.Handle("app", streamCloser{func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }})
	time.Sleep(time.Minute) // bubble: the caller's
	for i := range 6 {
		if err := server.PublishObject(t.Context(), nodetest.Object(i), "app"); err != nil {
			t.Fatal(err)
		}
	}
	return o, caller, server
}

// Calls take the direct path, so a shorter detour does not make a server near.
func TestWithinPrefersOwnDistance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, caller, _ := newDetour(t, 80*time.Millisecond, 4*time.Millisecond)
		for turn := range 6 {
			if server, err := callWithin(t.Context(), turn, caller, nodetest.Object(turn), regionBound); !errors.Is(err, tapestry.ErrNotNearby) {
				t.Errorf("call %d: %v at %v, %v", turn, server.ID, server.RTT, err)
			}
		}
	})
}

// A server that seems to be just beyond the bound is probed, but only briefly.
func TestWithinDoesNotAwaitFarServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o, caller, _ := newDetour(t, 12*time.Millisecond, 9*time.Millisecond)
		o.SetRTT("caller", "server", time.Minute) // The nodes between them still list it.
		for turn := range 60 {
			began := time.Now()
			_, err := callWithin(t.Context(), turn, caller, nodetest.Object(turn%6), regionBound)
			if took := time.Since(began); !errors.Is(err, tapestry.ErrNotNearby) || took > 15*regionBound {
				t.Errorf("call %d: %v after %v", turn, err, took)
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
}

// Calls with and without the option do not share their choice, and the bound comes before weights.
func TestWithinKeepsItsOwnChoice(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRegions(t, 3, homeRTT)
		from, canary, stable, us := r.members[0], r.members[1], r.members[2], r.far[0]
		g := r.publish(us)
		err := errors.Join(canary.PublishObject(t.Context(), g, "app"), stable.PublishObject(t.Context(), g, "app"))
		share := func(canaryWeight, stableWeight int) (near, all map[tapestry.ID]int) {
			if err := errors.Join(err, canary.SetWeight(canaryWeight), stable.SetWeight(stableWeight)); err != nil {
				t.Fatal(err)
			}
			time.Sleep(30 * time.Second)
			near, all = map[tapestry.ID]int{}, map[tapestry.ID]int{}
			for turn := range 100 {
				d, err := from.RouteToObject(t.Context(), g, "app", nil)
				server, nearErr := callWithin(t.Context(), 1+turn%2, from, g, regionBound)
				if err := errors.Join(err, nearErr); err != nil {
					t.Fatal(err)
				}
				all[d.Replica.ID]++
				near[server.ID]++
			}
			return near, all
		}
		if near, all := share(0, 0); near[us.ID()] > 0 || all[us.ID()] < 90 {
			t.Errorf("the distant server got %d calls with the option, and %d without", near[us.ID()], all[us.ID()])
		}
		if near, _ := share(0, 100); near[stable.ID()] < 95 {
			t.Errorf("the only near server with a weight got %d of 100 calls", near[stable.ID()])
		}
	})
}
