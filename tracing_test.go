package tapestry_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest/nodetest"
)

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
