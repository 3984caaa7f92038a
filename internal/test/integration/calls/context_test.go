package calls_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

const (
	hangingRTT = 20 * time.Millisecond
	hangingApp = "hanging"
)

// A hangingOverlay has handlers that run until their context ends, unless the payload is empty.
type hangingOverlay struct {
	*tapestrytest.Overlay
	t                *testing.T
	members          []*tapestry.Node
	caller, server   *tapestry.Node
	started, running atomic.Int32
	objects          int
}

func withHangingOverlay(t *testing.T, mode tapestry.Mode, test func(*testing.T, *hangingOverlay)) {
	synctest.Test(t, func(t *testing.T) {
		o := &hangingOverlay{Overlay: tapestrytest.NewOverlay(), t: t}
		defer o.Close()
		o.SetRTT("", "", hangingRTT)
		for range 4 {
			o.members = append(o.members, o.Add(""))
		}
		o.caller, o.server = o.Add("", tapestry.WithMode(mode)), o.Add("", tapestry.WithMode(mode))
		for _, n := range append(o.members, o.caller, o.server) {
			n.Handle(hangingApp, o)
		}
		time.Sleep(20 * time.Second) // bubble: virtual time
		test(t, o)
	})
}

func (o *hangingOverlay) Deliver(ctx context.Context, m tapestry.Message) ([]byte, error) {
	if len(m.Payload) == 0 {
		return nil, nil
	}
	o.started.Add(1)
	o.running.Add(1)
	defer o.running.Add(-1)
	<-ctx.Done()
	return nil, ctx.Err()
}

// publish publishes a new object at the given servers.
func (o *hangingOverlay) publish(servers ...*tapestry.Node) tapestry.GUID {
	o.objects++
	g := nodetest.Object(o.objects)
	for _, n := range servers {
		if err := n.PublishObject(o.t.Context(), g, hangingApp); err != nil {
			o.t.Fatal(err)
		}
	}
	return g
}

// warmUp makes calls to g that succeed.
func (o *hangingOverlay) warmUp(g tapestry.GUID, calls int) tapestry.GUID {
	for range calls {
		if _, err := o.caller.RouteToObject(o.t.Context(), g, hangingApp, nil); err != nil {
			o.t.Fatal(err)
		}
	}
	return g
}

// A hangingCall sends a message whose handler runs until its context ends.
type hangingCall func(context.Context) (tapestry.Delivery, error)

// eachCall prepares each kind of call, and passes it to test.
func (o *hangingOverlay) eachCall(test func(name string, call hangingCall)) {
	work := []byte("work")
	toObject := func(g tapestry.GUID, opts ...tapestry.SendOption) hangingCall {
		return func(ctx context.Context) (tapestry.Delivery, error) {
			return o.caller.RouteToObject(ctx, g, hangingApp, work, opts...)
		}
	}
	toNode := func(n *tapestry.Node, exact tapestry.Exact) hangingCall {
		return func(ctx context.Context) (tapestry.Delivery, error) {
			return o.caller.RouteToNode(ctx, n.ID(), hangingApp, work, exact)
		}
	}
	query := func(n *tapestry.Node) hangingCall {
		return func(ctx context.Context) (tapestry.Delivery, error) {
			return o.caller.Query(ctx, n.ID(), hangingApp, work)
		}
	}
	test("first", toObject(o.publish(o.server)))
	test("repeated", toObject(o.warmUp(o.publish(o.server), 2)))
	test("busy", toObject(o.warmUp(o.publish(o.server), 30)))
	test("raced", toObject(o.publish(o.server, o.members[0], o.members[1]), tapestry.Raced()))
	test("own object", toObject(o.publish(o.caller)))
	test("node", toNode(o.server, tapestry.Exactly))
	test("root", toNode(o.members[2], tapestry.Surrogate))
	test("own node", toNode(o.caller, tapestry.Exactly))
	test("query", query(o.members[2]))
	test("query of own ID", query(o.caller))

	g := o.publish(o.server, o.members[3])
	var declined atomic.Bool
	declineOnce := tapestry.HandlerFunc(func(ctx context.Context, m tapestry.Message) ([]byte, error) {
		if m.GUID == g && !declined.Swap(true) {
			return nil, tapestry.ErrDeclined
		}
		return o.Deliver(ctx, m)
	})
	o.server.Handle(hangingApp, declineOnce)
	o.members[3].Handle(hangingApp, declineOnce)
	test("declined", toObject(g))
}

func inBothModes(t *testing.T, test func(*testing.T, *hangingOverlay)) {
	t.Parallel()
	for _, mode := range []tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient} {
		t.Run(mode.String(), func(t *testing.T) { withHangingOverlay(t, mode, test) })
	}
}

// checkCancel cancels a call after the given time, and checks that its handlers end.
func (o *hangingOverlay) checkCancel(name string, call hangingCall, after time.Duration, meanwhile func()) {
	ctx, cancel := context.WithTimeout(o.t.Context(), time.Hour)
	time.AfterFunc(after/2, meanwhile)
	time.AfterFunc(after, cancel)
	started := o.started.Load()
	_, err := call(ctx)
	if !errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		o.t.Errorf("%s, canceled after %v: %v", name, after, err)
	}
	if after > 10*hangingRTT && o.started.Load() == started {
		o.t.Errorf("%s: no handler has started in %v", name, after)
	}
	time.Sleep(5 * hangingRTT / 2) // bubble: the calling test's. Between clients, a route has up to four hops.
	if n := o.running.Load(); n > 0 {
		o.t.Fatalf("%s, canceled after %v: %d handlers still run", name, after, n)
	}
}

func TestCancelEndsHandlers(t *testing.T) {
	inBothModes(t, func(t *testing.T, o *hangingOverlay) {
		// The message is in flight, is being handled, and has been repeated and polled.
		for _, after := range []time.Duration{time.Millisecond, 500 * time.Millisecond, 7 * time.Second} {
			o.eachCall(func(name string, call hangingCall) { o.checkCancel(name, call, after, func() {}) })
		}
	})
}

// None, some or all of the messages have left the queue of the congestion window.
func TestCancelManyCalls(t *testing.T) {
	for _, after := range []time.Duration{hangingRTT / 4, 4 * hangingRTT, 4 * time.Second} {
		withHangingOverlay(t, tapestry.ModeServer, func(t *testing.T, o *hangingOverlay) {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(after, cancel)
			var calls sync.WaitGroup
			for i := range 900 {
				calls.Go(func() { o.caller.RouteToNode(ctx, o.members[i%4].ID(), hangingApp, []byte("work"), tapestry.Exactly) })
			}
			calls.Wait()
			if _, err := o.caller.RouteToNode(t.Context(), o.server.ID(), hangingApp, nil, tapestry.Exactly); err != nil {
				t.Errorf("canceled after %v: the next call fails: %v", after, err)
			}
			time.Sleep(time.Second) // bubble: virtual time
			if n := o.running.Load(); n > 0 {
				t.Errorf("canceled after %v: %d of %d handlers still run", after, n, o.started.Load())
			}
		})
	}
}

// A node that joins becomes the root of the key while the former root handles the message.
func TestCancelReachesFormerRoot(t *testing.T) {
	withHangingOverlay(t, tapestry.ModeServer, func(t *testing.T, o *hangingOverlay) {
		late := o.Add("")
		o.Kill(late)
		time.Sleep(time.Minute) // bubble: virtual time
		o.checkCancel("root", func(ctx context.Context) (tapestry.Delivery, error) {
			return o.caller.RouteToNode(ctx, late.ID(), hangingApp, []byte("work"), tapestry.Surrogate)
		}, 20*time.Second, func() { o.Restart(late) })
	})
}

// Each attempt of a query takes another first hop, where it may be intercepted.
func TestCancelReachesInterceptors(t *testing.T) {
	withHangingOverlay(t, tapestry.ModeClient, func(t *testing.T, o *hangingOverlay) {
		for _, n := range o.members {
			n.Handle(hangingApp, interceptor{o})
		}
		for _, root := range o.members {
			o.checkCancel("query", func(ctx context.Context) (tapestry.Delivery, error) {
				return o.caller.Query(ctx, root.ID(), hangingApp, []byte("work"))
			}, 3*time.Second, func() {})
		}
	})
}

type interceptor struct{ tapestry.Handler }

func (interceptor) Forward(context.Context, tapestry.Message) tapestry.Verdict {
	return tapestry.Intercept
}

func TestCancelSparesMulticasts(t *testing.T) {
	withHangingOverlay(t, tapestry.ModeClient, func(t *testing.T, o *hangingOverlay) {
		g, work := o.publish(o.server), []byte("work")
		prefix, _ := tapestry.PrefixOf(o.server.ID(), 40)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, cancel)
		go o.caller.RouteToAll(ctx, g, hangingApp, work)
		o.caller.Multicast(ctx, prefix, hangingApp, work)
		time.Sleep(time.Second) // bubble: virtual time
		if n := o.running.Load(); n != 2 {
			t.Errorf("%d handlers run, want 2", n)
		}
	})
}

// The first reply ends a query, and the handler of its other attempt goes on.
func TestCancelAfterSuccessChangesNothing(t *testing.T) {
	withHangingOverlay(t, tapestry.ModeServer, func(t *testing.T, o *hangingOverlay) {
		o.server.Handle(hangingApp, tapestry.HandlerFunc(func(ctx context.Context, m tapestry.Message) ([]byte, error) {
			if o.started.Load() > 0 {
				return nil, nil
			}
			return o.Deliver(ctx, m)
		}))
		ctx, cancel := context.WithCancel(t.Context())
		_, err := o.caller.Query(ctx, o.server.ID(), hangingApp, []byte("work"))
		cancel()
		time.Sleep(time.Second) // bubble: virtual time
		if n := o.running.Load(); err != nil || n != 1 {
			t.Errorf("%d handlers run, want 1; error %v", n, err)
		}
	})
}

func TestTimeoutOfMessagesMatchesDeadlineExceeded(t *testing.T) {
	inBothModes(t, func(t *testing.T, o *hangingOverlay) {
		for _, timeout := range []time.Duration{333333 * time.Microsecond, 0} { // Zero selects the default.
			o.eachCall(func(name string, call hangingCall) {
				ctx, cancel := context.WithCancel(t.Context())
				if timeout > 0 {
					ctx, cancel = context.WithTimeout(t.Context(), timeout)
				}
				defer cancel()
				if _, err := call(ctx); !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, tapestry.ErrMaybeDelivered) {
					t.Errorf("%s with timeout %v: %v", name, timeout, err)
				}
			})
		}
	})
}

func TestTimeoutIsNotBlamedForOtherErrors(t *testing.T) {
	withHangingOverlay(t, tapestry.ModeServer, func(t *testing.T, o *hangingOverlay) {
		for _, c := range []struct {
			after time.Duration
			err   error
		}{
			{0, tapestry.ErrDeclined},
			{0, fmt.Errorf("database: %w", context.DeadlineExceeded)},
			{75 * time.Millisecond, errors.New("no such user")},
		} {
			o.server.Handle(hangingApp, tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
				time.Sleep(c.after) // bubble: virtual time
				return nil, c.err
			}))
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			_, err := o.caller.RouteToNode(ctx, o.server.ID(), hangingApp, nil, tapestry.Exactly)
			cancel()
			if err == nil || errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("%v after %v: %v", c.err, c.after, err)
			}
		}
	})
}
