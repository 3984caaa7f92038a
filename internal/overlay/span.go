package overlay

import (
	"context"
	"errors"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// instrumentation is the OpenTelemetry instrumentation scope of a node.
const instrumentation = "github.com/tapestry-dolr/tapestry"

// A Span is the span of one API call.
type Span struct {
	trace.Span
	node   *Node
	tracer trace.Tracer
	start  time.Time
	events *queryEvents
}

// StartSpan starts the span of an API call.
func (n *Node) StartSpan(ctx context.Context, op string, id idspace.ID) Span {
	p := n.Spans
	if p == nil {
		p = otel.GetTracerProvider()
	}
	t := p.Tracer(instrumentation)
	_, s := t.Start(ctx, "tapestry "+op, trace.WithSpanKind(trace.SpanKindClient))
	if s.IsRecording() && !id.IsZero() {
		s.SetAttributes(attribute.Stringer("tapestry.id", id))
	}
	return Span{s, n, t, time.Now(), n.newQueryEvents(ctx)}
}

// traced wraps request so that the nodes on its path report their hops.
func traced(request Request) Request {
	return func(c env.Call, until mono.Time) env.Local {
		l := request(c, until)
		switch l := l.(type) {
		case *env.LocateRequest:
			l.Traced = true
		case *env.PublishRequest:
			l.Traced = true
		}
		return l
	}
}

// End ends the span, and adds a child span for each hop in out. ErrNotFound is a valid result, and
// does not mark the span as failed.
func (s Span) End(out *env.Outcome, err error) {
	if s.IsRecording() && out != nil {
		for _, way := range out.Ways {
			s.addHops(way.Hops, s.node.P2P.WallTime(way.Answered))
		}
	}
	if err != nil && !errors.Is(err, ErrNotFound) && !errors.Is(err, ErrNotNearby) {
		s.RecordError(err)
		s.SetStatus(codes.Error, err.Error())
	}
	s.Span.End()
	s.events.end(out, err)
}

// addHops creates nested spans for the hops of one path. Each span lasts from the request's arrival
// at the node until the reply has passed back through it. Each direction of a link is assumed to
// take half of the round-trip time.
func (s Span) addHops(hops []*wire.HopNote, answered time.Time) {
	arrived := answered
	for _, h := range hops {
		arrived = arrived.Add(-micros(h.RttUs) - micros(h.HeldUs))
	}
	// The RTTs are estimates, so the computed times may precede the call itself.
	timestamp := func(t time.Time) trace.SpanEventOption {
		if t.Before(s.start) {
			t = s.start
		}
		return trace.WithTimestamp(t)
	}
	ctx := trace.ContextWithSpan(context.Background(), s.Span)
	for _, h := range hops {
		var hop trace.Span
		ctx, hop = s.tracer.Start(ctx, "tapestry hop", timestamp(arrived), trace.WithAttributes(
			attribute.Stringer("tapestry.node", wire.ID(h.Node)), attribute.String("tapestry.rule", h.Rule.Name()),
			attribute.Int("tapestry.level", int(h.Level)), attribute.Int("tapestry.pointers", int(h.Pointers)),
		))
		hop.End(timestamp(answered))
		arrived = arrived.Add(micros(h.HeldUs) + micros(h.RttUs)/2)
		answered = answered.Add(-micros(h.RttUs) / 2)
	}
}

func micros(us uint64) time.Duration { return time.Duration(us) * time.Microsecond }

// packSpan encodes a span context for a message.
func packSpan(c trace.SpanContext) []byte {
	id := c.TraceID()
	parent := c.SpanID()
	return append(append(id[:], parent[:]...), byte(c.TraceFlags()))
}

// WithSpan adds the remote span context encoded in packed, if any, to a handler's context.
func WithSpan(ctx context.Context, packed []byte) context.Context {
	if len(packed) != wire.SpanSize {
		return ctx
	}
	return trace.ContextWithRemoteSpanContext(ctx, trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID(packed[:16]), SpanID: trace.SpanID(packed[16:24]), TraceFlags: trace.TraceFlags(packed[24]), Remote: true,
	}))
}
