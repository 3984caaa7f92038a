package stack_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/watch"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

var watched = tapestry.GUIDFromBytes([]byte("watched"))

// A watcher records the latest set of servers that WatchObject has yielded.
type watcher struct {
	t       *testing.T
	mu      sync.Mutex
	servers []tapestry.ID
	yields  int
	sizes   []int // of the sets that came without an error
	err     error // of the latest yield
}

// watcherKey marks the context of a watcher's lookups. A client also makes lookups of its own.
type watcherKey struct{}

func startWatcher(t *testing.T, n *tapestry.Node, opts ...tapestry.LocateOption) *watcher {
	w := &watcher{t: t}
	go func() {
		for replicas, err := range n.WatchObject(context.WithValue(t.Context(), watcherKey{}, true), watched, "app", opts...) {
			w.mu.Lock()
			w.err = err
			if err == nil {
				w.sizes = append(w.sizes, len(replicas))
			}
			if err == nil || errors.Is(err, tapestry.ErrIncomplete) {
				w.servers = nil
				w.yields++
			}
			for _, r := range replicas {
				w.servers = append(w.servers, r.ID)
			}
			w.mu.Unlock()
		}
	}()
	return w
}

// expect checks the set of servers after the given time.
func (w *watcher) expect(after time.Duration, want ...*tapestry.Node) {
	w.t.Helper()
	time.Sleep(after) // bubble: virtual time of the calling test
	w.mu.Lock()
	defer w.mu.Unlock()
	missing := slices.ContainsFunc(want, func(n *tapestry.Node) bool { return !slices.Contains(w.servers, n.ID()) })
	if w.yields == 0 || missing || len(w.servers) != len(want) {
		w.t.Fatalf("after %d yields, the servers are %v, and the error is %v; want %d others", w.yields, w.servers, w.err, len(want))
	}
}

// expectError checks the error of the latest yield.
func (w *watcher) expectError(want error) {
	w.t.Helper()
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !errors.Is(w.err, want) {
		w.t.Fatalf("the servers are %v, and the error is %v; want %v", w.servers, w.err, want)
	}
}

func publish(t *testing.T, servers ...*tapestry.Node) {
	t.Helper()
	for _, n := range servers {
		if err := n.PublishObject(t.Context(), watched, "app"); err != nil {
			t.Fatal(err)
		}
	}
}

// toggle publishes and withdraws the object on n, and expects each change within the given time.
func (w *watcher) toggle(n *tapestry.Node, within time.Duration, others ...*tapestry.Node) {
	w.t.Helper()
	if err := n.PublishObject(w.t.Context(), watched, "app"); err != nil {
		w.t.Fatal(err)
	}
	w.expect(within, append(others, n)...)
	if err := n.UnpublishObject(w.t.Context(), watched, "app"); err != nil {
		w.t.Fatal(err)
	}
	w.expect(within, others...)
}

func addNodes(o *tapestrytest.Overlay, count int) (nodes []*tapestry.Node) {
	o.SetRTT("", "", 40*time.Millisecond)
	for range count {
		nodes = append(nodes, o.Add(""))
	}
	return nodes
}

func TestWatchObjectYieldsChangesWithoutPolling(t *testing.T) {
	for _, mode := range []tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient} {
		synctest.Test(t, func(t *testing.T) {
			o := tapestrytest.NewOverlay()
			defer o.Close()
			nodes := addNodes(o, 8)
			var lookups atomic.Int32
			n := o.Add("", tapestry.WithMode(mode), tapestry.WithTracerProvider(lookupCounter{count: &lookups}))
			w := startWatcher(t, n)
			w.expect(2 * time.Second)
			w.toggle(nodes[0], time.Second)
			if err := nodes[1].PublishObject(t.Context(), watched, "app"); err != nil {
				t.Fatal(err)
			}
			w.toggle(nodes[2], time.Second, nodes[1])
			yields, before := w.yields, lookups.Load()
			w.expect(5*time.Minute, nodes[1])
			if polls := lookups.Load() - before; w.yields != yields || polls < 3 || polls > 11 {
				t.Errorf("%v: %d yields and %d lookups in five quiet minutes", mode, w.yields-yields, polls)
			}
			w.toggle(n, time.Second, nodes[1])
			o.Kill(nodes[1])
			w.expect(lease.TTL) // as documented; the heartbeats usually notice within 30 s
		})
	}
}

func TestWatchObjectFollowsRoots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// With one root, no other can make up for a lost subscription.
		o := tapestrytest.NewOverlay(tapestry.WithRoots(1, 1))
		defer o.Close()
		nodes := addNodes(o, 2)
		w := startWatcher(t, nodes[0])
		rootOf := func() tapestry.ID {
			d, _ := nodes[0].Query(t.Context(), idspace.Hex.Salted(watched, 0, 1), "/tapestry/peer", nil)
			return d.Replica.ID
		}
		var roots []*tapestry.Node
		for len(roots) < 2 {
			if n := o.Add(""); rootOf() == n.ID() {
				roots = append(roots, n)
				w.expect(time.Second)
				w.toggle(nodes[1], time.Second)
			}
		}
		if err := roots[1].Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.expect(time.Second)
		w.toggle(nodes[1], time.Second)
		o.Kill(roots[0])
		w.expect(time.Minute)
		w.toggle(nodes[1], time.Second)
	})
}

func TestWatchObjectPollsRootsOfOlderReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		nodes := addNodes(o, 4)
		for _, n := range nodes {
			n.Handle("/tapestry/watch", nil)
		}
		w := startWatcher(t, nodes[0])
		w.expect(2 * time.Second)
		w.toggle(nodes[1], 8*time.Second)
	})
}

func TestWatchObjectEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		n := o.Add("")
		lastErr := func(ctx context.Context, app tapestry.AppID, opts ...tapestry.LocateOption) (last error) {
			for _, last = range n.WatchObject(ctx, watched, app, opts...) {
			}
			return last
		}
		short, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := lastErr(short, "app"); err != nil {
			t.Errorf("at the deadline: %v", err)
		}
		if a, b := lastErr(t.Context(), ""), lastErr(t.Context(), "app", tapestry.Limit(0)); !errors.Is(a, tapestry.ErrOption) || !errors.Is(b, tapestry.ErrOption) {
			t.Errorf("invalid arguments: %v, %v", a, b)
		}
		ended := make(chan error)
		for range 1025 {
			go func() { ended <- lastErr(t.Context(), "app") }()
		}
		if err := <-ended; !errors.Is(err, tapestry.ErrBusy) {
			t.Errorf("over the limit: %v", err)
		}
		n.Close()
		for range 1024 {
			if err := <-ended; !errors.Is(err, tapestry.ErrClosed) {
				t.Errorf("after Close: %v", err)
			}
		}
	})
}

func TestWatchObjectSurvivesRollingRestart(t *testing.T) {
	for _, graceful := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			o := tapestrytest.NewOverlay()
			defer o.Close()
			var nodes []*tapestry.Node
			o.SetRTT("", "edge", 20*time.Millisecond) // The client keeps its routers.
			o.Add("edge")
			o.Add("edge")
			w := startWatcher(t, o.Add("edge", tapestry.WithMode(tapestry.ModeClient)))
			for range 8 {
				nodes = append(nodes, o.Add(""))
			}
			for i, n := range nodes {
				time.Sleep(time.Second)
				if graceful {
					if err := n.Shutdown(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
				nodes[i] = o.Restart(n)
			}
			w.expect(2 * time.Second)
			w.toggle(nodes[0], time.Second)
		})
	}
}

func TestIsolatedWatcherReportsUnknown(t *testing.T) {
	for _, members := range []int{1, 4} {
		synctest.Test(t, func(t *testing.T) {
			o := tapestrytest.NewOverlay()
			defer o.Close()
			server := addNodes(o, members)[0]
			n := o.Add("")
			if err := server.PublishObject(t.Context(), watched, "app"); err != nil {
				t.Fatal(err)
			}
			w := startWatcher(t, n)
			w.expect(10*time.Second, server)
			o.Partition(n)
			w.expect(15*time.Minute, server)
			w.mu.Lock()
			if !errors.Is(w.err, tapestry.ErrUnknown) {
				t.Errorf("cut off from %d members: %v", members, w.err)
			}
			w.mu.Unlock()
			o.Heal()
			for range 1200 {
				w.expect(100*time.Millisecond, server)
			}
			w.toggle(n, time.Second, server)
		})
	}
}

func TestDialersLeaveWatchesToApplication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		n := o.Add("")
		for i := range watch.MaxWatches + 1 { // A single dialer would evict the unknown names.
			if _, err := service.NewDialer(n).DialContext(t.Context(), "tcp", fmt.Sprint("typo", i)); !errors.Is(err, tapestry.ErrNotFound) {
				t.Fatalf("name %d: %v", i, err)
			}
		}
		w := startWatcher(t, n)
		w.expect(time.Second)
		w.toggle(n, time.Second)
	})
}

// lookupCounter is a tracer provider that counts the spans of lookups.
type lookupCounter struct {
	noop.TracerProvider
	count *atomic.Int32
}

func (c lookupCounter) Tracer(string, ...trace.TracerOption) trace.Tracer {
	return countingTracer{count: c.count}
}

type countingTracer struct {
	noop.Tracer
	count *atomic.Int32
}

func (c countingTracer) Start(ctx context.Context, name string, opts ...trace.SpanStartOption) (context.Context, trace.Span) {
	if strings.Contains(name, "locate") && ctx.Value(watcherKey{}) != nil {
		c.count.Add(1)
	}
	return c.Tracer.Start(ctx, name, opts...)
}

func TestIsolatedServerReportsUnknownButDialsItself(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		nodes := addNodes(o, 3)
		n := nodes[2]
		l, err := service.Listen(t.Context(), n, "local")
		if err := errors.Join(err, n.PublishObject(t.Context(), watched, "app"), nodes[0].PublishObject(t.Context(), watched, "app")); err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		go l.Accept()
		w := startWatcher(t, n)
		w.expect(10*time.Second, n, nodes[0])
		o.Partition(n)
		w.expect(15*time.Minute, n, nodes[0])
		w.mu.Lock()
		if !errors.Is(w.err, tapestry.ErrUnknown) {
			t.Errorf("cut off: %v", w.err)
		}
		w.mu.Unlock()
		conn, err := service.NewDialer(n).DialContext(t.Context(), "tcp", "local")
		if err != nil {
			t.Fatal(err)
		}
		conn.Close()
	})
}

func TestIncompleteListIsRetriedEverMoreSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay()
		defer o.Close()
		limit := tapestry.WithLimits(tapestry.Limits{ServersPerGUID: 2})
		var lookups atomic.Int32
		n := o.Add("", limit, tapestry.WithTracerProvider(lookupCounter{count: &lookups}))
		servers := []*tapestry.Node{o.Add("", limit), o.Add("", limit)}
		time.Sleep(time.Minute)
		for _, s := range servers {
			if err := s.PublishObject(t.Context(), watched, "app"); err != nil {
				t.Fatal(err)
			}
		}
		w := startWatcher(t, n)
		w.expect(500*time.Millisecond, servers...)
		lookups.Store(0)
		w.expect(15*time.Second, servers...)
		early := lookups.Swap(0)
		w.expect(5*time.Minute, servers...)
		if late := lookups.Load(); early < 2 || late > 15 {
			t.Errorf("%d lookups in 15 s, and then %d in five minutes", early, late)
		}
	})
}

// pastIsolation is a time after which lookups take a node without neighbors for a last survivor.
const pastIsolation = absence.IsolationTime + 5*time.Minute

func TestIsolatedWatchKeepsErrorUntilMemberReturns(t *testing.T) {
	for _, c := range []struct {
		members int
		mode    tapestry.Mode
		serves  bool
	}{{1, tapestry.ModeServer, false}, {3, tapestry.ModeServer, true}, {2, tapestry.ModeClient, false}} {
		synctest.Test(t, func(t *testing.T) {
			o := tapestrytest.NewOverlay()
			defer o.Close()
			servers := addNodes(o, c.members)[:1]
			n := o.Add("", tapestry.WithMode(c.mode))
			if c.serves {
				servers = append(servers, n)
			}
			publish(t, servers...)
			w := startWatcher(t, n)
			w.expect(10*time.Second, servers...)
			o.Partition(n)
			w.expect(pastIsolation, servers...)
			renewed := startWatcher(t, n, tapestry.ReportIncomplete())
			w.expect(time.Minute, servers...)
			for _, w := range []*watcher{w, renewed} {
				w.expectError(tapestry.ErrUnknown)
			}
			o.Heal()
			w.expect(5*time.Minute, servers...)
			renewed.expect(0, servers...)
			renewed.expectError(nil)
			// While the node merges, a list may lack a server, but is not empty, and says so if asked.
			if slices.Contains(w.sizes, 0) || slices.Min(renewed.sizes) < len(servers) {
				t.Errorf("%+v: lists of %v servers without an error, and of %v with the option", c, w.sizes, renewed.sizes)
			}
		})
	}
}

func TestWatchOfLastSurvivor(t *testing.T) {
	survive := func(name string, test func(t *testing.T, o *tapestrytest.Overlay, n, other *tapestry.Node)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := tapestrytest.NewOverlay()
				defer o.Close()
				nodes := addNodes(o, 2)
				time.Sleep(time.Minute)
				test(t, o, nodes[0], nodes[1])
			})
		})
	}
	survive("no server is lost", func(t *testing.T, o *tapestrytest.Overlay, n, other *tapestry.Node) {
		w := startWatcher(t, n)
		w.expect(time.Second)
		o.Partition(other)
		w.expect(pastIsolation)
		w.expectError(nil)
		w.toggle(n, time.Second)
	})
	survive("begun in doubt", func(t *testing.T, o *tapestrytest.Overlay, n, other *tapestry.Node) {
		o.Partition(other)
		time.Sleep(2 * time.Minute) // bubble: see survive
		w := startWatcher(t, n)
		time.Sleep(pastIsolation) // bubble: see survive
		w.expectError(tapestry.ErrUnknown)
		publish(t, n)
		w.expect(10*time.Second, n)
	})
	survive("begun after the doubt", func(t *testing.T, o *tapestrytest.Overlay, n, other *tapestry.Node) {
		o.Partition(other)
		time.Sleep(pastIsolation) // bubble: see survive
		plain, strict := startWatcher(t, n), startWatcher(t, n, tapestry.ReportIncomplete())
		plain.expect(5 * time.Second)
		plain.expectError(nil)
		strict.expectError(tapestry.ErrIncomplete)
	})
	survive("the server leaves", func(t *testing.T, _ *tapestrytest.Overlay, n, other *tapestry.Node) {
		publish(t, other)
		w := startWatcher(t, n)
		w.expect(time.Second, other)
		if err := other.Shutdown(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.expect(10 * time.Second)
		w.expectError(nil)
	})
	survive("a new member joins", func(t *testing.T, o *tapestrytest.Overlay, n, other *tapestry.Node) {
		publish(t, other)
		w := startWatcher(t, n)
		w.expect(time.Second, other)
		o.Kill(other)
		w.expect(pastIsolation, other)
		w.expectError(tapestry.ErrUnknown)
		o.Add("")
		w.expect(30 * time.Second)
		w.expectError(nil)
	})
}

func TestWatchReportsIncompleteOnlyIfAsked(t *testing.T) {
	for _, mode := range []tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient} {
		synctest.Test(t, func(t *testing.T) {
			o := tapestrytest.NewOverlay()
			defer o.Close()
			minority := addNodes(o, 2)
			n := o.Add("", tapestry.WithMode(mode))
			near, far := minority[0], addNodes(o, 5)[0]
			time.Sleep(time.Minute)
			publish(t, near, far)
			plain, strict := startWatcher(t, n), startWatcher(t, n, tapestry.ReportIncomplete())
			strict.expect(5*time.Second, near, far)
			strict.expectError(nil)
			o.Partition(append(minority, n)...)
			strict.expect(5*time.Minute, near)
			strict.expectError(tapestry.ErrIncomplete)
			plain.expect(0, near)
			plain.expectError(nil)
			o.Heal()
			strict.expect(5*time.Minute, near, far)
			strict.expectError(nil)
		})
	}
}

func TestWatchReportsFullRoots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := tapestrytest.NewOverlay(tapestry.WithLimits(tapestry.Limits{ServersPerGUID: 2}))
		defer o.Close()
		nodes := addNodes(o, 3)
		time.Sleep(time.Minute)
		publish(t, nodes[1:]...)
		w := startWatcher(t, nodes[0], tapestry.ReportIncomplete())
		w.expect(5*time.Second, nodes[1:]...)
		w.expectError(tapestry.ErrIncomplete)
	})
}
