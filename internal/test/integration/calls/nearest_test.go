package calls_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

const ms = time.Millisecond

// choosers are the calls that choose a server of an object.
var choosers = []struct {
	name   string
	choose func(context.Context, *tapestry.Node, tapestry.GUID) (tapestry.ID, error)
}{
	{"LocateObject", func(ctx context.Context, n *tapestry.Node, g tapestry.GUID) (tapestry.ID, error) {
		return firstLocated(ctx, n, g)
	}},
	{"LocateObject with First", func(ctx context.Context, n *tapestry.Node, g tapestry.GUID) (tapestry.ID, error) {
		return firstLocated(ctx, n, g, tapestry.First())
	}},
	{"RouteToObject", func(ctx context.Context, n *tapestry.Node, g tapestry.GUID) (tapestry.ID, error) {
		d, err := n.RouteToObject(ctx, g, "app", nil)
		return d.Replica.ID, err
	}},
}

func firstLocated(ctx context.Context, n *tapestry.Node, g tapestry.GUID, opts ...tapestry.LocateOption) (tapestry.ID, error) {
	for r, err := range n.LocateObject(ctx, g, "app", opts...) {
		return r.ID, err
	}
	return tapestry.ID{}, tapestry.ErrNotFound
}

func numbered(i int) tapestry.GUID { return tapestry.GUIDFromBytes(fmt.Append(nil, i)) }

// serveNumbered makes n a server of the objects with the given numbers.
func serveNumbered(t *testing.T, n *tapestry.Node, numbers []int) {
	t.Helper()
	n.Handle("app", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }))
	_, err := n.PublishObjects(t.Context(), "app", func(yield func(tapestry.GUID) bool) {
		for _, i := range numbers {
			if !yield(numbered(i)) {
				return
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Server b is always 40 ms away, while the RTT to server a changes. The caller makes a call for a
// new object every 2 s.
func TestNearestFollowsOnlyLastingChanges(t *testing.T) {
	cases := []struct {
		name                  string
		before, during, after time.Duration // the RTTs to a
		lasts, grace          time.Duration
	}{
		{"spike", 15 * ms, 300 * ms, 15 * ms, 2 * time.Second, 10 * time.Second},
		{"spike that slows three calls", 15 * ms, 300 * ms, 15 * ms, 10 * time.Second, 10 * time.Second},
		{"queue that drains", 15 * ms, 300 * ms, 15 * ms, 40 * time.Second, 10 * time.Second},
		{"longer route", 15 * ms, 85 * ms, 85 * ms, 0, time.Minute},
		{"shorter route", 200 * ms, 15 * ms, 15 * ms, 0, 20 * time.Second},
		{"congested server in the site", ms, 150 * ms, 150 * ms, 0, time.Minute},
	}
	repeated := choosers[len(choosers)-1]
	repeated.name += " for one object"
	repeated.choose = func(ctx context.Context, n *tapestry.Node, _ tapestry.GUID) (tapestry.ID, error) {
		return choosers[len(choosers)-1].choose(ctx, n, numbered(0))
	}
	for _, tc := range cases {
		for _, c := range append(choosers, repeated) {
			t.Run(tc.name+"/"+c.name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					o := tapestrytest.NewOverlay()
					defer o.Close()
					o.SetRTT("caller", "a", tc.before)
					o.SetRTT("caller", "b", 40*ms)
					o.SetRTT("a", "b", 40*ms)
					caller, a, b := o.Add("caller"), o.Add("a"), o.Add("b")
					numbers := make([]int, 50)
					for i := range numbers {
						numbers[i] = i
					}
					serveNumbered(t, a, numbers)
					serveNumbered(t, b, numbers)
					time.Sleep(5 * time.Minute)

					want := a.ID()
					if tc.after > 40*ms {
						want = b.ID()
					}
					o.SetRTT("caller", "a", tc.during)
					time.AfterFunc(tc.lasts, func() { o.SetRTT("caller", "a", tc.after) })
					began := time.Now()
					for _, i := range numbers {
						at := time.Since(began)
						got, err := c.choose(t.Context(), caller, numbered(i))
						if err != nil || (at > tc.lasts+tc.grace && got != want) {
							t.Fatalf("after %v: chose %v, error %v; want %v", at, got, err, want)
						}
						time.Sleep(2 * time.Second)
					}
				})
			})
		}
	}
}

// The caller has no link to the servers, so only its lookups can notice that a spike has ended.
func TestNearestWithoutLinkOutlastsSpike(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		for _, zone := range []string{"caller", "routers"} {
			o.SetRTT(zone, "near", 20*ms)
			o.SetRTT(zone, "far", 50*ms)
		}
		o.SetRTT("near", "far", 50*ms)
		o.SetRTT("caller", "routers", 2*ms)
		for range 3 {
			o.Add("routers")
			serveNumbered(t, o.Add("far"), []int{0})
		}
		near := o.Add("near")
		serveNumbered(t, near, []int{0})
		caller := o.Add("caller", tapestry.WithMode(tapestry.ModeClient))
		locate := func(after time.Duration) tapestry.ID {
			time.Sleep(after) // bubble: virtual time
			server, _ := firstLocated(t.Context(), caller, numbered(0), tapestry.Limit(16))
			return server
		}
		locate(5 * time.Minute)
		time.Sleep(70 * time.Second) // bubble: virtual time
		o.SetRTT("caller", "near", 200*ms)
		locate(0)
		o.SetRTT("caller", "near", 20*ms)
		for i := range 5 {
			if locate(2*time.Second) != near.ID() {
				t.Errorf("lookup %d after the spike has chosen a far server", i)
			}
		}
	})
}
