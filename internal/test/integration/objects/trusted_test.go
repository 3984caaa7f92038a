package objects_test

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// trustedOverlay returns settled members, which take turns among the zones, and a client in the
// first zone. Zones are 80 ms apart.
func trustedOverlay(t *testing.T, size int, zones ...string) (o *tapestrytest.Overlay, members []*tapestry.Node, client *tapestry.Node) {
	o = tapestrytest.NewOverlay(tapestry.WithTrustedMembers())
	t.Cleanup(o.Close)
	for i, a := range zones {
		o.SetRTT(a, a, time.Millisecond)
		for _, b := range zones[:i] {
			o.SetRTT(a, b, 80*time.Millisecond)
		}
	}
	for i := range size {
		members = append(members, o.Add(zones[i%len(zones)]))
	}
	client = o.Add(zones[0], tapestry.WithMode(tapestry.ModeClient))
	time.Sleep(30 * time.Second) // bubble: that of the test
	return o, members, client
}

// A client that is answered with names, and by successors, sees each publish and each withdrawal,
// and the addresses of a server that has restarted.
func TestTrustedClientAgreesWithServers(t *testing.T) {
	t.Parallel()
	for _, seed := range sizetest.Search(t, 38, 1) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			o, members, client := trustedOverlay(t, 4+rng.IntN(8), "lan")
			guids := nodetest.GUIDs(6)
			serves := make([][4]bool, len(guids))
			for step := range 60 {
				object, server := rng.IntN(len(guids)), rng.IntN(4)
				var err error
				switch has := &serves[object][server]; {
				case rng.IntN(30) == 0:
					o.Kill(members[server])
					members[server] = o.Restart(members[server])
					time.Sleep(40 * time.Second) // Until then, a lookup may end at the first pointer on its path.
				case *has:
					*has, err = false, members[server].UnpublishObject(t.Context(), guids[object], "app")
				default:
					*has, err = true, members[server].PublishObject(t.Context(), guids[object], "app")
				}
				if err != nil {
					t.Fatalf("seed %d, step %d: %v", seed, step, err)
				}
				time.Sleep(time.Duration(2+rng.IntN(2)*rng.IntN(1000)) * time.Millisecond)
				for i, g := range guids {
					opts := [][]tapestry.LocateOption{nil, {tapestry.All(), tapestry.Hedged()}}[rng.IntN(2)]
					var got [4]bool
					for r, err := range client.LocateObject(t.Context(), g, "app", opts...) {
						if errors.Is(err, tapestry.ErrNotFound) {
							break
						}
						at := slices.IndexFunc(members, func(n *tapestry.Node) bool { return n.ID() == r.ID })
						if err != nil || !slices.ContainsFunc(r.Peer.Addrs, o.Host(members[at]).Addrs()[0].Equal) {
							t.Fatalf("seed %d, step %d, object %d: %+v, %v", seed, step, i, r, err)
						}
						got[at] = true
					}
					if got != serves[i] {
						t.Fatalf("seed %d, step %d, object %d: found %v, want %v", seed, step, i, got, serves[i])
					}
				}
			}
		})
	}
}

// The bounds are per lookup of an object with three servers, by one caller, and include all nodes.
func TestTrustedLookupIsSmall(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		zones         []string
		frames, bytes float64
	}{{[]string{"lan"}, 3.2, 500}, {[]string{"eu", "us", "asia"}, 6.5, 1500}} {
		synctest.Test(t, func(t *testing.T) {
			_, members, client := trustedOverlay(t, 6, c.zones...)
			guids := nodetest.GUIDs(200)
			for _, server := range members[:3] {
				if _, err := server.PublishObjects(t.Context(), nodetest.App, slices.Values(guids)); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(5 * time.Second)
			var frames, bytes float64
			count := func(sign float64) {
				for _, n := range append(members, client) {
					s := n.Status()
					frames += sign * float64(s.FramesOut) / float64(len(guids))
					bytes += sign * float64(s.BytesOut) / float64(len(guids))
				}
			}
			count(-1)
			for _, g := range guids {
				if found, err := nodetest.Replicas(t, client, g); len(found) != 3 {
					t.Fatal(found, err)
				}
			}
			count(1)
			t.Logf("zones %v: %.1f frames and %.0f bytes", c.zones, frames, bytes)
			if frames > c.frames || bytes > c.bytes {
				t.Errorf("want at most %v frames and %v bytes", c.frames, c.bytes)
			}
		})
	}
}
