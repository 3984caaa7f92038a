package tapestry_test

import (
	"errors"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

func TestLocateOrdersAndFiltersReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, g := nodetest.Settled(t, 5), tapestry.GUIDFromBytes([]byte("object"))
		for _, n := range nodes[:4] {
			if err := n.PublishObject(t.Context(), g, app); err != nil {
				t.Fatal(err)
			}
		}
		n, last := nodes[4], time.Duration(0)
		var all []tapestry.ID
		for r, err := range n.LocateObject(t.Context(), g, app, tapestry.All()) {
			if err != nil || (r.RTT < last && r.Measured) {
				t.Errorf("%+v after %v, %v", r, last, err)
			}
			last, all = r.RTT, append(all, r.ID)
		}
		if len(all) != 4 {
			t.Fatalf("found %d of 4", len(all))
		}
		if ids, err := nodetest.Replicas(t, n, g, tapestry.Limit(2)); err != nil || len(ids) != 2 {
			t.Errorf("limit 2: %v, %v", ids, err)
		}
		if ids, err := nodetest.Replicas(t, n, g, tapestry.Without(all[:3]...)); err != nil || !slices.Equal(ids, all[3:]) {
			t.Errorf("without three: %v, %v", ids, err)
		}
		if ids, err := nodetest.Replicas(t, n, g, tapestry.Without(all...)); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("without all: %v, %v", ids, err)
		}
		if ids, err := nodetest.Replicas(t, n, g, tapestry.First()); err != nil || len(ids) == 0 {
			t.Errorf("first: %v, %v", ids, err)
		}
	})
}

// All lists every server, or ends with ErrIncomplete, while servers come and go around the size of
// a reply and the roots' limit.
func TestLocateAllIsCompleteOrSaysSo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const limit = 18
		nodes := nodetest.Settled(t, limit+3, tapestry.WithTrustedMembers(), tapestry.WithLimits(tapestry.Limits{ServersPerGUID: limit}))
		g := tapestry.GUIDFromBytes([]byte("object"))
		check := func(servers int, want error) {
			t.Helper()
			for i, option := range []tapestry.LocateOption{tapestry.All(), tapestry.Fresh(), tapestry.Hedged()} {
				ids, err := nodetest.Replicas(t, nodes[(servers+i)%len(nodes)], g, tapestry.All(), option)
				if !errors.Is(err, want) || len(ids) == 0 || (err == nil && len(ids) != servers) {
					t.Errorf("option %d: found %d of %d servers, error %v, want %v", i, len(ids), servers, err, want)
				}
			}
		}
		for i, n := range nodes {
			if err := n.PublishObject(t.Context(), g, app); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
			if i+1 < limit {
				check(i+1, nil)
			} else {
				check(i+1, tapestry.ErrIncomplete)
			}
		}
		for _, n := range nodes[:5] {
			if err := n.UnpublishObject(t.Context(), g, app); err != nil {
				t.Fatal(err)
			}
		}
		check(len(nodes)-5, tapestry.ErrIncomplete)
		time.Sleep(8 * time.Minute)
		check(len(nodes)-5, nil)
	})
}

// Zone options reject invalid zone names. The empty name means the node's own zone, so it is
// invalid on a node without a zone.
func TestLocateZoneOptions(t *testing.T) {
	t.Parallel()
	g := tapestry.GUIDFromBytes([]byte("object"))
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Settled(t, 1)[0]
		for name, o := range map[string]tapestry.LocateOption{
			"none":      tapestry.Prefer(""),
			"too long":  tapestry.LocalOnly(strings.Repeat("z", 1000)),
			"not UTF-8": tapestry.Prefer("\xff"),
		} {
			if _, err := nodetest.Replicas(t, n, g, o); !errors.Is(err, tapestry.ErrOption) {
				t.Errorf("%s: %v", name, err)
			}
		}
	})
	synctest.Test(t, func(t *testing.T) {
		n := nodetest.Settled(t, 1, tapestry.WithZone("eu/ber"))[0]
		if err := n.PublishObject(t.Context(), g, app); err != nil {
			t.Fatal(err)
		}
		for _, o := range []tapestry.LocateOption{tapestry.LocalOnly(""), tapestry.LocalOnly("eu"), tapestry.Fresh()} {
			if ids, err := nodetest.Replicas(t, n, g, o); err != nil || len(ids) != 1 {
				t.Errorf("%v, %v", ids, err)
			}
		}
		if ids, err := nodetest.Replicas(t, n, g, tapestry.LocalOnly("us")); !errors.Is(err, tapestry.ErrNotFound) {
			t.Errorf("other zone: %v, %v", ids, err)
		}
	})
}

func TestExplanationString(t *testing.T) {
	t.Parallel()
	hop := tapestry.Hop{Node: tapestry.ID{0xab}, Rule: "slot", Level: 1, Digit: 10, Pointers: 2, RTT: 5432 * time.Microsecond}
	x := tapestry.Explanation{
		GUID: tapestry.GUID{0xcd}, App: "app", Answer: "found",
		Replicas: []tapestry.Replica{{ID: tapestry.ID{0xef}, RTT: 1234567}},
		Paths:    []tapestry.Path{{Key: tapestry.ID{0xa9}, Hops: []tapestry.Hop{hop, {Node: tapestry.ID{0xaa}, Rule: "pointer", Pointers: 1}}}},
		Laid:     []tapestry.Path{{}},
	}
	const want = `cd00000000000000000000000000000000000000 is found
  server ef00000000000000000000000000000000000000  1.235ms

lookup toward key 1, a900000000000000000000000000000000000000
NODE                                      MATCHED  POINTERS  STEP                                 RTT    DELAY
ab00000000000000000000000000000000000000  1        2         level 1, digit a as surrogate for 9  5.4ms  0s
aa00000000000000000000000000000000000000  1        1         meets a pointer                      0s     0s

publish toward key 1, 0000000000000000000000000000000000000000
NODE  MATCHED  POINTERS  STEP  RTT  DELAY
`
	if got := x.String(); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
	x.Paths[0].Hops[0].Held = math.MaxInt64 // a malicious node can report any duration
	if got := x.String(); !strings.Contains(got, "2555555h") {
		t.Errorf("a very long time: %s", got)
	}
}

// In a trusted LAN, most nodes answer from their own copies, which must be as current as a root's.
func TestLookupListsASecondServerAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay(tapestry.WithTrustedMembers())
		defer o.Close()
		var nodes []*tapestry.Node
		for range 6 {
			nodes = append(nodes, o.Add("lan"))
		}
		const objects = 30
		stale, frames := 0, uint64(0)
		for i := range objects {
			g, from := tapestry.GUIDFromBytes([]byte{byte(i)}), nodes[2+i%4]
			for _, server := range nodes[:2] {
				time.Sleep(2 * time.Second)
				if err := server.PublishObject(t.Context(), g, "app"); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Millisecond) // The requester has to hear of the publish.
			synctest.Wait()
			frames -= from.Status().FramesOut
			stale += 2
			for _, err := range from.LocateObject(t.Context(), g, "app") {
				if err == nil {
					stale--
				}
			}
			frames += from.Status().FramesOut
		}
		if stale > 0 || frames > objects {
			t.Errorf("%d lookups have missed %d servers, and sent %d frames", objects, stale, frames)
		}
	})
}
