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

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A busyObject has servers that record their deliveries, and a sender 10 ms away from them.
type busyObject struct {
	*tapestrytest.Overlay
	t         *testing.T
	guid      tapestry.GUID
	sender    *tapestry.Node
	sent      atomic.Int64
	delivered sync.Map // payload to the ID of its server
}

func newBusyObject(t *testing.T, opts ...tapestry.Option) *busyObject {
	b := &busyObject{Overlay: tapestrytest.NewOverlay(), t: t, guid: tapestry.GUIDFromBytes([]byte("busy"))}
	t.Cleanup(b.Close)
	b.SetRTT("home", "near", 10*time.Millisecond)
	b.SetRTT("home", "far", 40*time.Millisecond)
	b.SetRTT("near", "far", 40*time.Millisecond)
	b.sender = b.Add("home", opts...)
	return b
}

func (b *busyObject) addServer(zone string) *tapestry.Node {
	n := b.Add(zone)
	n.Handle("app", tapestry.HandlerFunc(func(_ context.Context, m tapestry.Message) ([]byte, error) {
		if _, again := b.delivered.LoadOrStore(string(m.Payload), n.ID()); again {
			b.t.Errorf("message %s was delivered twice", m.Payload)
		}
		if m.From != b.sender.ID() || m.GUID != b.guid || m.Key != n.ID() || m.ID == 0 {
			b.t.Errorf("wrong message %+v", m)
		}
		time.Sleep(10 * time.Millisecond) // bubble: virtual time of the calling test
		return m.Payload, nil
	}))
	if err := n.PublishObject(b.t.Context(), b.guid, "app"); err != nil {
		b.t.Fatal(err)
	}
	return n
}

func (b *busyObject) send() (tapestry.Delivery, error) {
	payload := fmt.Append(nil, b.sent.Add(1))
	d, err := b.sender.RouteToObject(b.t.Context(), b.guid, "app", payload)
	if by, _ := b.delivered.Load(string(payload)); err == nil && (string(d.Reply) != string(payload) || by != d.Replica.ID) {
		b.t.Errorf("message %s: reply %q from %v, handled by %v", payload, d.Reply, d.Replica.ID, by)
	}
	return d, err
}

// load starts 100 messages a second for the given time, and passes each failure to failed, with the
// time at which its message started.
func (b *busyObject) load(d time.Duration, failed func(started time.Duration, err error)) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for at := time.Duration(0); at < d; at += 10 * time.Millisecond {
		wg.Go(func() {
			if _, err := b.send(); err != nil {
				failed(at, err)
			}
		})
		time.Sleep(10 * time.Millisecond) // bubble: virtual time of the calling test
	}
}

func (b *busyObject) noFailure(started time.Duration, err error) {
	b.t.Errorf("message at %v: %v", started, err)
}

// streamed sends messages for two seconds, and reports whether the later ones bypassed the links.
func (b *busyObject) streamed() bool {
	b.load(time.Second, b.noFailure)
	before := b.sender.Status().FramesOut
	b.load(time.Second, b.noFailure)
	return b.sender.Status().FramesOut-before < 100
}

func TestMessageStreamIsUsedOnlyIfBothEndsCan(t *testing.T) {
	for name, c := range map[string]struct {
		opts      []tapestry.Option
		noStreams bool
		want      bool
	}{
		"default":    {want: true},
		"client":     {opts: []tapestry.Option{tapestry.WithMode(tapestry.ModeClient)}, want: true},
		"no streams": {noStreams: true},
		"signed":     {opts: []tapestry.Option{tapestry.WithSignedMessages()}},
		"tracer":     {opts: []tapestry.Option{tapestry.WithTracer(tapestry.Tracer{})}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBusyObject(t)
				server := b.addServer("near")
				b.sender = b.Add("home", c.opts...)
				if c.noStreams {
					b.Host(server).RemoveStreamHandler("/tapestry/" + tapestry.DefaultNetwork + "/session/1.0.0")
				}
				if got := b.streamed(); got != c.want {
					t.Errorf("streamed: %v, want %v", got, c.want)
				}
			})
		})
	}
}

func TestMessageStreamLosesNothingInGracefulStops(t *testing.T) {
	for name, stop := range map[string]func(*busyObject, *tapestry.Node) error{
		"shutdown":  func(b *busyObject, n *tapestry.Node) error { return n.Shutdown(b.t.Context()) },
		"leave":     func(b *busyObject, n *tapestry.Node) error { return errors.Join(n.Leave(b.t.Context()), n.Close()) },
		"unpublish": func(b *busyObject, n *tapestry.Node) error { return n.UnpublishObject(b.t.Context(), b.guid, "app") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBusyObject(t)
				near, far := b.addServer("near"), b.addServer("far")
				if !b.streamed() {
					t.Fatal("the messages are routed")
				}
				var wg sync.WaitGroup
				defer wg.Wait()
				wg.Go(func() { b.load(3*time.Second, b.noFailure) })
				time.Sleep(time.Second)
				start := time.Now()
				if err := stop(b, near); err != nil || time.Since(start) > time.Second {
					t.Errorf("stopped after %v: %v", time.Since(start), err)
				}
				if d, err := b.send(); err != nil || d.Replica.ID != far.ID() {
					t.Errorf("the next message went to %v: %v", d.Replica.ID, err)
				}
			})
		})
	}
}

func TestMessageStreamFailsOver(t *testing.T) {
	for name, fail := range map[string]func(*busyObject, *tapestry.Node){
		"kill":      func(b *busyObject, n *tapestry.Node) { b.Kill(n) },
		"partition": func(b *busyObject, n *tapestry.Node) { b.Partition(n) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b := newBusyObject(t)
				near := b.addServer("near")
				b.addServer("far")
				if !b.streamed() {
					t.Fatal("the messages are routed")
				}
				fail(b, near)
				b.load(8*time.Second, func(started time.Duration, err error) {
					if !errors.Is(err, tapestry.ErrMaybeDelivered) || started > 3*time.Second {
						b.noFailure(started, err)
					}
				})
			})
		})
	}
}

func TestMessageStreamSurvivesCanceledCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBusyObject(t)
		b.addServer("near")
		b.streamed()
		before := b.sender.Status().FramesOut
		for i := range 100 {
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(5*time.Millisecond, cancel)
			if _, err := b.sender.RouteToObject(ctx, b.guid, "app", fmt.Append(nil, "canceled", i)); !errors.Is(err, context.Canceled) {
				t.Fatal(err)
			}
		}
		if frames := b.sender.Status().FramesOut - before; frames > 20 {
			t.Errorf("%d frames on links", frames)
		}
		time.Sleep(time.Second)
	})
}

func TestMessageStreamOverflowIsRouted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBusyObject(t)
		b.addServer("near")
		if !b.streamed() {
			t.Fatal("the messages are routed")
		}
		var wg sync.WaitGroup
		for range 400 {
			wg.Go(func() {
				if _, err := b.send(); err != nil {
					t.Error(err)
				}
			})
		}
		wg.Wait()
	})
}

func TestMessageStreamCarriesSpansAndErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spans := tracetest.NewSpanRecorder()
		provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
		b := newBusyObject(t, tapestry.WithTracerProvider(provider))
		server := b.addServer("near")
		if !b.streamed() {
			t.Fatal("the messages are routed")
		}
		server.Handle("app", tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
			return nil, errors.New(trace.SpanContextFromContext(ctx).TraceID().String())
		}))
		ctx, parent := provider.Tracer("test").Start(t.Context(), "parent")
		id := parent.SpanContext().TraceID()
		d, err := b.sender.RouteToObject(ctx, b.guid, "app", nil)
		if !errors.Is(err, tapestry.HandlerError(id.String())) || d.Replica.ID != server.ID() || d.Hops != 1 {
			t.Errorf("got %+v, %v; want the trace ID %v as the server's error", d, err, id)
		}
		names := map[string]int{}
		for _, s := range spans.Ended() {
			if s.SpanContext().TraceID() == id {
				names[s.Name()]++
			}
		}
		if len(names) != 2 || names["tapestry route to object"] != 1 || names["tapestry hop"] != 2 {
			t.Errorf("spans %v, want one call with two hops", names)
		}

		server.Handle("app", nil)
		if _, err := b.send(); !errors.Is(err, tapestry.ErrNoHandler) {
			t.Errorf("without a handler: %v", err)
		}
	})
}

func TestReplicaHasCurrentAddressesOfItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBusyObject(t)
		server := b.addServer("near")
		locateAndModify := func() {
			t.Helper()
			for r, err := range b.sender.LocateObject(t.Context(), b.guid, "app") {
				if want := b.Host(server).Addrs()[0]; err != nil || !r.Peer.Addrs[0].Equal(want) {
					t.Fatalf("addresses %v, %v; want %v", r.Peer.Addrs, err, want)
				}
				clear(r.Peer.Addrs[0])
				clear(r.Peer.Addrs)
			}
		}
		locateAndModify()
		locateAndModify()
		server = b.Restart(server)
		time.Sleep(time.Minute)
		locateAndModify()
	})
}
