package calls_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

const (
	homeRTT     = 2 * time.Millisecond // the default of package tapestrytest
	regionBound = 10 * time.Millisecond
)

// regions is a private overlay with a home region, and two others at 80 and 170 ms.
type regions struct {
	*tapestrytest.Overlay
	t                     *testing.T
	rng                   *rand.Rand
	members, clients, far []*tapestry.Node
	isFar                 sync.Map     // by node ID
	exits                 atomic.Int64 // queries and messages from home to other regions
	objects               int
}

// newRegions starts the nodes. Until it returns, the RTT at home is joinRTT.
func newRegions(t *testing.T, size int, joinRTT time.Duration) *regions {
	r := &regions{Overlay: tapestrytest.NewOverlay(tapestry.WithTrustedMembers()), t: t, rng: rand.New(rand.NewPCG(1, 0))}
	t.Cleanup(r.Close)
	r.SetRTT("home", "home", joinRTT)
	r.SetRTT("home", "us", 80*time.Millisecond)
	r.SetRTT("home", "asia", 170*time.Millisecond)
	r.SetRTT("us", "asia", 150*time.Millisecond)
	tracer := tapestry.WithTracer(tapestry.Tracer{Forwarded: func(h tapestry.TraceHop) {
		if _, far := r.isFar.Load(h.To); far && (h.Kind == "locate" || h.Kind == "message") {
			r.exits.Add(1)
		}
	}})
	for i := range max(4, size/2) {
		n := r.Add([]string{"us", "asia"}[i%2])
		r.isFar.Store(n.ID(), true)
		r.far = append(r.far, n)
	}
	for range size {
		r.members = append(r.members, r.Add("home", tracer))
	}
	r.clients = append(r.clients, r.Add("home", tracer, tapestry.WithMode(tapestry.ModeClient)))
	for _, n := range slices.Concat(r.members, r.far) {
		n.Handle("app", streamCloser{func(context.Context, tapestry.Message) ([]byte, error) { return nil, nil }})
	}
	time.Sleep(time.Minute) // bubble: the caller's
	r.SetRTT("home", "home", homeRTT)
	return r
}

func (r *regions) oneOf(among []*tapestry.Node) *tapestry.Node { return among[r.rng.IntN(len(among))] }

func (r *regions) publish(by *tapestry.Node) tapestry.GUID {
	r.objects++
	g := nodetest.Object(r.objects)
	if err := by.PublishObject(r.t.Context(), g, "app"); err != nil {
		r.t.Fatal(err)
	}
	return g
}

// callWithin makes a lookup, sends a message or opens a stream, depending on turn.
func callWithin(ctx context.Context, turn int, from *tapestry.Node, g tapestry.GUID, rtt time.Duration) (server tapestry.Replica, err error) {
	switch turn % 3 {
	case 0:
		for server, err = range from.LocateObject(ctx, g, "app", tapestry.Within(rtt)) {
			break
		}
		return server, err
	case 1:
		d, err := from.RouteToObject(ctx, g, "app", nil, tapestry.OnlyWithin(rtt))
		return d.Replica, err
	}
	s, server, err := from.OpenStream(ctx, g, "app", tapestry.Within(rtt))
	if err == nil {
		s.Close()
	}
	return server, err
}

// check publishes objects at home and far away, runs disturb, and calls the objects from home.
func (r *regions) check(name string, callers []*tapestry.Node, disturb func()) {
	count := sizetest.Of(12, 12, 300)
	var servers []*tapestry.Node
	var near, far []tapestry.GUID
	for i := range count {
		servers = append(servers, r.oneOf(r.members[:max(2, len(r.members)-1)])) // The last may crash.
		far, near = append(far, r.publish(r.oneOf(r.far))), append(near, r.publish(servers[i]))
	}
	disturb()
	r.exits.Store(0)
	var hits, misses []time.Duration
	for i := range count {
		from := r.oneOf(callers)
		for from == servers[i] {
			from = r.oneOf(callers)
		}
		began := time.Now()
		if _, err := callWithin(r.t.Context(), i, from, far[i], regionBound); !errors.Is(err, tapestry.ErrNotNearby) || errors.Is(err, tapestry.ErrNotFound) {
			r.t.Errorf("%s, call %d for a distant copy: %v", name, i, err)
		}
		misses = append(misses, time.Since(began))
		began = time.Now()
		if server, err := callWithin(r.t.Context(), i, from, near[i], regionBound); err != nil || server.ID != servers[i].ID() {
			r.t.Errorf("%s, call %d for a near copy: %v, %v", name, i, server.ID, err)
		}
		hits = append(hits, time.Since(began))
	}
	slices.Sort(hits)
	slices.Sort(misses)
	report := r.t.Logf
	if misses[count*9/10] > 3*homeRTT || r.exits.Load() > 0 {
		report = r.t.Errorf
	}
	report("%s: hit p50 %v, miss p50 %v and p90 %v, %d frames left the region", name, hits[count/2], misses[count/2], misses[count*9/10], r.exits.Load())
}

func TestWithinStaysInRegion(t *testing.T) {
	t.Parallel()
	for _, size := range sizetest.Of([]int{2}, []int{8}, []int{2, 8, 50}) {
		t.Run(fmt.Sprint(size, " nodes"), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// The wait for a dead node follows the smoothed RTTs. A link's first sample can take
				// two round trips, and lingers in them for many minutes.
				r := newRegions(t, size, homeRTT/2)
				r.check("members", r.members, func() {})
				r.check("a client", r.clients, func() {})
				if size > 2 {
					r.check("a node crashes", r.members[:size-1], func() { r.Kill(r.members[size-1]) })
					r.members = r.members[:size-1]
				}
				home := slices.Concat(r.members, r.clients)
				r.check("without an uplink", home, func() { r.Partition(r.far...) })
				r.Heal()
				time.Sleep(time.Minute)
				r.check("20 s without an uplink", home, func() {
					r.Partition(r.far...)
					time.Sleep(20 * time.Second)
				})
			})
		})
	}
}

func TestWithinIsExactAndFollowsWithdrawals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := newRegions(t, 2, homeRTT)
		from, near, us := r.members[0], r.members[1], r.far[0]
		g := r.publish(us)
		expect := func(rtt time.Duration, want tapestry.ID, wantErr error) {
			t.Helper()
			for turn := range 30 { // The object comes into use, and then busy.
				if server, err := callWithin(t.Context(), turn, from, g, rtt); server.ID != want || !errors.Is(err, wantErr) {
					t.Fatalf("call %d within %v: %v, %v; want %v, %v", turn, rtt, server.ID, err, want, wantErr)
				}
			}
		}
		expect(81*time.Millisecond, us.ID(), nil)
		expect(79*time.Millisecond, tapestry.ID{}, tapestry.ErrNotNearby)
		if err := near.PublishObject(t.Context(), g, "app"); err != nil {
			t.Fatal(err)
		}
		expect(time.Millisecond, tapestry.ID{}, tapestry.ErrNotNearby)
		r.exits.Store(0)
		for range 5 { // Polls and lists become due.
			expect(regionBound, near.ID(), nil)
			time.Sleep(time.Second)
		}
		if r.exits.Load() > 0 {
			t.Errorf("%d frames of repeated calls have left the region", r.exits.Load())
		}
		if err := near.UnpublishObject(t.Context(), g, "app"); err != nil {
			t.Fatal(err)
		}
		for turn := 1; turn <= 2; turn++ {
			if _, err := callWithin(t.Context(), turn, from, g, regionBound); !errors.Is(err, tapestry.ErrNotNearby) {
				t.Errorf("call %d after the withdrawal: %v", turn, err)
			}
		}

		invalid := []error{
			nodetest.ErrorOf(callWithin(t.Context(), 0, from, g, 0)),
			nodetest.ErrorOf(callWithin(t.Context(), 1, from, g, 10)),
			nodetest.ErrorOf(callWithin(t.Context(), 2, from, g, time.Minute+1)),
			nodetest.ErrorOf(from.RouteToObject(t.Context(), g, "app", nil, tapestry.OnlyWithin(regionBound), tapestry.Raced())),
			nodetest.ErrorOf(nodetest.Replicas(t, from, g, tapestry.Within(regionBound), tapestry.Fresh())),
			nodetest.ErrorOf(nodetest.Replicas(t, from, g, tapestry.Within(regionBound), tapestry.All())),
		}
		for i, err := range invalid {
			if !errors.Is(err, tapestry.ErrOption) {
				t.Errorf("invalid call %d: %v", i, err)
			}
		}
	})
}

// A server that was slow while the caller measured it is not excluded for long.
func TestWithinCorrectsStaleDistance(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay(tapestry.WithTrustedMembers())
		defer o.Close()
		o.SetRTT("caller", "server", 60*time.Millisecond)
		for range 6 { // One of them must have the pointer.
			o.Add("other")
		}
		caller, server, g := o.Add("caller"), o.Add("server"), nodetest.Object(0)
		if err := server.PublishObject(t.Context(), g, "app"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Minute)
		o.SetRTT("caller", "server", homeRTT)
		time.Sleep(10 * time.Second) // Even the latest sample is now stale.

		for range 2 { // A distance is refreshed at its second use.
			_, _ = callWithin(t.Context(), 0, caller, g, regionBound)
			time.Sleep(100 * time.Millisecond)
		}
		if _, err := callWithin(t.Context(), 0, caller, g, regionBound); err != nil {
			t.Error(err)
		}
	})
}
