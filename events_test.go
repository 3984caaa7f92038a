package tapestry_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/host"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

// allEvents lists every event type that a node emits.
var allEvents = []any{
	new(tapestry.EvtReady), new(tapestry.EvtNeighborJoined), new(tapestry.EvtNeighborSuspected),
	new(tapestry.EvtNeighborAlive), new(tapestry.EvtNeighborDead), new(tapestry.EvtNeighborLeft),
	new(tapestry.EvtNeighborUnlinked), new(tapestry.EvtNeighborChanged), new(tapestry.EvtNeighborAttributes),
}

func subscribe(t *testing.T, h host.Host, buffer int) event.Subscription {
	t.Helper()
	sub, err := h.EventBus().Subscribe(allEvents, eventbus.BufSize(buffer))
	if err != nil {
		t.Fatal(err)
	}
	return sub
}

// drainEvents returns a description of each event received so far: its type and the name of the
// node that it concerns.
func drainEvents(sub event.Subscription, names map[tapestry.ID]string) (all []string) {
	for {
		synctest.Wait()
		select {
		case ev := <-sub.Out():
			all = append(all, describe(ev, names))
		default:
			return all
		}
	}
}

func describe(ev any, names map[tapestry.ID]string) string {
	kind := strings.ToLower(strings.TrimPrefix(strings.TrimPrefix(fmt.Sprintf("%T", ev), "tapestry.Evt"), "Neighbor"))
	about := func(e tapestry.NeighborEvent) string {
		if e.Network != tapestry.DefaultNetwork || tapestry.NodeIDFromPeer(e.Peer) != e.ID {
			return fmt.Sprintf("%s with wrong network or ID: %+v", kind, e)
		}
		return kind + " " + names[e.ID]
	}
	switch ev := ev.(type) {
	case tapestry.EvtReady:
		return kind + " " + names[ev.ID]
	case tapestry.EvtNeighborJoined:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborSuspected:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborAlive:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborDead:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborLeft:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborUnlinked:
		return about(ev.NeighborEvent)
	case tapestry.EvtNeighborChanged:
		return fmt.Sprintf("%s zone=%s addrs=%d", about(ev.NeighborEvent), ev.Zone, len(ev.Addrs))
	case tapestry.EvtNeighborAttributes:
		return fmt.Sprintf("%s %v", about(ev.NeighborEvent), ev.Attributes)
	}
	return fmt.Sprintf("%T", ev)
}

func TestEventsReportNeighborLifecycle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sim := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := sim.Hosts(3)
		names := map[tapestry.ID]string{}
		for i, h := range hosts {
			names[tapestry.NodeIDFromPeer(h.ID())] = string(rune('a' + i))
		}
		sub := subscribe(t, hosts[0], 64)
		defer sub.Close()
		expect := func(when string, want ...string) {
			t.Helper()
			got := drainEvents(sub, names)
			for _, w := range want {
				if !slices.Contains(got, w) {
					t.Errorf("%s: %q is not among %q", when, w, got)
				}
			}
		}
		seeds := tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])})
		nodetest.Start(t, hosts[0])
		expect("founded", "ready a")
		b, c := nodetest.Start(t, hosts[1], seeds), nodetest.Start(t, hosts[2], seeds)
		time.Sleep(nodetest.SettleTime)
		expect("joined", "joined b", "joined c")

		sim.Cut(1, 0)
		sim.Cut(0, 1)
		suspected := false
		for cut := time.Now(); !suspected && time.Since(cut) < 2*time.Minute; {
			time.Sleep(100 * time.Millisecond)
			suspected = slices.Contains(drainEvents(sub, names), "suspected b")
		}
		if !suspected {
			t.Error("b was not suspected after its link was cut")
		}
		sim.Heal(1, 0)
		sim.Heal(0, 1)
		time.Sleep(nodetest.SettleTime)
		if got := drainEvents(sub, names); !slices.Contains(got, "alive b") && !slices.Contains(got, "joined b") {
			t.Errorf("healed: %q: want b alive or joined", got)
		}

		b.Close()
		nodetest.Start(t, hosts[1], seeds, tapestry.WithZone("new"))
		time.Sleep(nodetest.SettleTime)
		expect("restarted", "changed b zone=new addrs=1")
		if err := c.Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(nodetest.SettleTime)
		expect("left", "left c")
		sim.Crash(1)
		time.Sleep(2 * time.Minute)
		expect("crashed", "suspected b", "dead b")
	})
}

func TestEventsReplayReadyToLateSubscriber(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Host()
		n := nodetest.Start(t, h)
		time.Sleep(time.Second)
		sub := subscribe(t, h, 8)
		defer sub.Close()
		if got := drainEvents(sub, map[tapestry.ID]string{n.ID(): "me"}); !slices.Equal(got, []string{"ready me"}) {
			t.Errorf("%q", got)
		}
	})
}

// A subscriber that never reads blocks neither the node nor Close. The dropped events are counted
// in Status.EventsLost.
func TestEventsAreDroppedForBlockedSubscriber(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sim := p2ptest.NewNet(t, p2ptest.Config{Seed: 1})
		hosts := sim.Hosts(2)
		sub := subscribe(t, hosts[0], 1)
		n := nodetest.Start(t, hosts[0])
		seeds := tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])})
		for range 150 { // overflow the event queue, slowly enough to avoid link backoff
			other := nodetest.Start(t, hosts[1], seeds)
			time.Sleep(12 * time.Second)
			if err := other.Leave(t.Context()); err != nil {
				t.Fatal(err)
			}
			other.Close()
		}
		if s := n.Status(); s.EventsLost == 0 || !s.Ready {
			t.Errorf("%d events lost: want some", s.EventsLost)
		}
		begin := time.Now()
		if err := n.Close(); err != nil || time.Since(begin) > time.Second {
			t.Errorf("closed after %v: %v", time.Since(begin), err)
		}
		sub.Close()
	})
}

func TestEventsReportNeighborAttributes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hosts := p2ptest.NewNet(t, p2ptest.Config{Seed: 1}).Hosts(3)
		sub := subscribe(t, hosts[0], 64)
		defer func() { sub.Close() }()
		set := func(n *tapestry.Node, name, value string) {
			if err := n.SetAttribute(name, value); err != nil {
				t.Fatal(err)
			}
		}
		nodetest.Start(t, hosts[0])
		b := nodetest.Start(t, hosts[1], tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
		names := map[tapestry.ID]string{b.ID(): "b"}
		expectAttributes := func(want string) {
			t.Helper()
			time.Sleep(5 * time.Minute)
			var got []string
			for _, ev := range drainEvents(sub, names) {
				if strings.HasPrefix(ev, "attributes") {
					got = append(got, ev)
				}
			}
			if !slices.Equal(got, []string{"attributes b " + want}) {
				t.Errorf("%q, want %s once", got, want)
			}
		}
		set(b, "load", "0.5")
		set(b, "version", "1.2")
		expectAttributes("map[load:0.5 version:1.2]")
		set(b, "load", "")
		expectAttributes("map[version:1.2]")
		set(b, "version", "")
		expectAttributes("map[]")
		b.Close()
		b = nodetest.Start(t, hosts[1], tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
		set(b, "load", "0")
		expectAttributes("map[load:0]")

		sub.Close()
		sub = subscribe(t, hosts[2], 64)
		nodetest.Start(t, hosts[2], tapestry.WithSeeds(tapestry.SeedList{*host.InfoFromHost(hosts[0])}))
		expectAttributes("map[load:0]") // a new neighbor requests the current attributes
	})
}

// startTracedOverlay starts an overlay whose nodes share one span recorder. The last node serves
// object, and its handler passes the span context of each message to handled.
func startTracedOverlay(t *testing.T, size int, handled func(trace.SpanContext)) ([]*tapestry.Node, *tracetest.SpanRecorder, trace.Tracer) {
	recorder := tracetest.NewSpanRecorder()
	provider := sdk.NewTracerProvider(sdk.WithSpanProcessor(recorder), sdk.WithSampler(sdk.ParentBased(sdk.NeverSample())))
	nodes := nodetest.Settled(t, size, tapestry.WithTracerProvider(provider))
	server := nodes[len(nodes)-1]
	server.Handle(app, tapestry.HandlerFunc(func(ctx context.Context, _ tapestry.Message) ([]byte, error) {
		handled(trace.SpanContextFromContext(ctx))
		time.Sleep(handlerDelay) // bubble: virtual time of the calling test
		return nil, nil
	}))
	if err := server.PublishObject(t.Context(), object, app); err != nil {
		t.Fatal(err)
	}
	return nodes, recorder, sdk.NewTracerProvider().Tracer("test")
}

var object = tapestry.GUIDFromBytes([]byte("traced"))

// handlerDelay is how long the traced handler takes.
const handlerDelay = 3 * time.Second

func TestTracingRecordsMessageHops(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var at trace.SpanContext
		nodes, recorder, tracer := startTracedOverlay(t, 12, func(s trace.SpanContext) { at = s })
		ctx, caller := tracer.Start(t.Context(), "caller")
		d, err := nodes[0].RouteToObject(ctx, object, app, nil)
		if err != nil {
			t.Fatal(err)
		}
		spans := recorder.Ended()
		operation := spans[len(spans)-1]
		if operation.Name() != "tapestry route to object" || operation.Parent().SpanID() != caller.SpanContext().SpanID() {
			t.Fatalf("last span %q below %v, the caller is %v", operation.Name(), operation.Parent().SpanID(), caller.SpanContext().SpanID())
		}
		if at.TraceID() != caller.SpanContext().TraceID() || at.SpanID() != operation.SpanContext().SpanID() || !at.IsRemote() || !at.IsSampled() {
			t.Errorf("the handler was called for %+v", at)
		}
		if got := lastHopChain(t, spans); !slices.Equal(got, d.Path) {
			t.Errorf("hops %v, the message went %v", got, d.Path)
		}
		if last := spans[len(spans)-2]; last.EndTime().Sub(last.StartTime()) != handlerDelay {
			t.Errorf("the last hop took %v, its handler %v", last.EndTime().Sub(last.StartTime()), handlerDelay)
		}
	})
}

// lastHopChain returns the nodes of the last chain of hop spans. It checks that each hop span is
// nested in the previous one.
func lastHopChain(t *testing.T, spans []sdk.ReadOnlySpan) (nodes []tapestry.ID) {
	operation := spans[len(spans)-1]
	var up sdk.ReadOnlySpan
	for _, s := range spans[:len(spans)-1] {
		if s.Name() != "tapestry hop" {
			t.Errorf("a span %q", s.Name())
			continue
		}
		if s.Parent().SpanID() == operation.SpanContext().SpanID() {
			nodes, up = nil, operation
		}
		if s.Parent().SpanID() != up.SpanContext().SpanID() || s.StartTime().Before(up.StartTime()) || s.EndTime().After(up.EndTime()) || s.EndTime().Before(s.StartTime()) {
			t.Errorf("a hop from %v to %v, not within the one before, from %v to %v", s.StartTime(), s.EndTime(), up.StartTime(), up.EndTime())
		}
		id, err := tapestry.ParseID(s.Attributes()[0].Value.AsString())
		if err != nil {
			t.Error(err)
		}
		nodes, up = append(nodes, id), s
	}
	return nodes
}

func TestTracingRecordsLocateAndPublish(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, recorder, tracer := startTracedOverlay(t, 12, func(trace.SpanContext) {})
		ctx, caller := tracer.Start(t.Context(), "caller")
		defer caller.End()
		for range nodes[0].LocateObject(ctx, object, app) {
		}
		if spans := recorder.Ended(); spans[len(spans)-1].Name() != "tapestry locate" || len(lastHopChain(t, spans)) == 0 {
			t.Errorf("%d spans, the last %q", len(spans), spans[len(spans)-1].Name())
		}
		recorder.Reset()
		for _, err := range nodes[0].LocateObject(ctx, tapestry.GUIDFromBytes(nil), app) {
			if s := recorder.Ended(); err == nil || s[len(s)-1].Status().Code != codes.Unset {
				t.Errorf("span of a lookup without result: %v, %v", err, s[len(s)-1].Status())
			}
		}
		over, cancel := context.WithCancel(ctx)
		cancel()
		recorder.Reset()
		err := nodes[0].PublishObject(over, object, app)
		if s := recorder.Ended(); len(s) != 1 || s[0].Status() != (sdk.Status{Code: codes.Error, Description: err.Error()}) {
			t.Errorf("a canceled publish: %v", s)
		}
		recorder.Reset()
		if err := nodes[0].PublishObject(ctx, object, app); err != nil {
			t.Fatal(err)
		}
		if spans := recorder.Ended(); spans[len(spans)-1].Name() != "tapestry publish" || len(lastHopChain(t, spans)) == 0 {
			t.Errorf("%d spans of a publish", len(spans))
		}
	})
}

func TestTracingRecordsBulkCallAsParentSpan(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, recorder, tracer := startTracedOverlay(t, 3, func(trace.SpanContext) {})
		ctx, caller := tracer.Start(t.Context(), "caller")
		defer caller.End()
		objects := []tapestry.GUID{object, tapestry.GUIDFromBytes([]byte("another"))}
		for _, x := range []struct {
			name string
			do   func() error
		}{
			{"publish", func() error { _, err := nodes[0].PublishObjects(ctx, app, slices.Values(objects)); return err }},
			{"unpublish", func() error { _, err := nodes[0].UnpublishObjects(ctx, app, slices.Values(objects)); return err }},
		} {
			recorder.Reset()
			if err := x.do(); err != nil {
				t.Fatal(err)
			}
			spans := recorder.Ended()
			whole, below := spans[len(spans)-1], 0
			for _, s := range spans {
				if s.Name() == "tapestry "+x.name && s.Parent().SpanID() == whole.SpanContext().SpanID() {
					below++
				}
			}
			if whole.Name() != "tapestry "+x.name+" objects" || whole.Attributes()[0] != attribute.Int("tapestry.done", 2) || below != 2 {
				t.Errorf("the last span is %q, %v, with %d below it", whole.Name(), whole.Attributes(), below)
			}
		}
	})
}

func TestTracingRecordsJoin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		nodes, recorder, tracer := startTracedOverlay(t, 2, func(trace.SpanContext) {})
		ctx, caller := tracer.Start(t.Context(), "caller")
		defer caller.End()
		err := nodes[0].Join(ctx)
		if s := recorder.Ended(); err == nil || len(s) != 1 || s[0].Name() != "tapestry join" || s[0].Status().Description != err.Error() {
			t.Errorf("a member joins: %v, spans %v", err, s)
		}
	})
}

func TestTracingSkipsUnsampledCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		at := trace.SpanContext{}.WithRemote(true)
		nodes, recorder, _ := startTracedOverlay(t, 12, func(s trace.SpanContext) { at = s })
		if _, err := nodes[0].RouteToObject(t.Context(), object, app, nil); err != nil {
			t.Fatal(err)
		}
		if len(recorder.Ended()) > 0 || !at.Equal(trace.SpanContext{}) {
			t.Errorf("%d spans; the handler was called for %+v", len(recorder.Ended()), at)
		}
	})
}

func TestTracerHooksAreCalled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		seen := map[string]int{}
		see := func(what string) {
			mu.Lock()
			defer mu.Unlock()
			seen[what]++
		}
		nodes := nodetest.Settled(t, 3, tapestry.WithTracer(tapestry.Tracer{
			Ready:           func() { see("ready") },
			NeighborChanged: func(tapestry.ID, string) { see("neighbor") },
			Forwarded:       func(h tapestry.TraceHop) { see("forwarded " + h.Kind) },
			Arrived:         func(a tapestry.TraceArrival) { see("arrived " + a.Kind) },
			Stored:          func(tapestry.GUID, tapestry.ID) { see("stored") },
			Removed:         func(tapestry.GUID, tapestry.ID, string) { see("removed") },
			Measured:        func(tapestry.ID, time.Duration) { see("measured") },
			LinkUsed:        func(tapestry.ID, string, string, bool) { see("link") },
		}))
		exerciseOperations(t, nodes)
		synctest.Wait()
		mu.Lock()
		defer mu.Unlock()
		for _, what := range []string{"ready", "forwarded publish", "arrived locate", "stored", "measured", "link"} {
			if seen[what] == 0 {
				t.Errorf("%q was not seen: %v", what, seen)
			}
		}
	})
}
