package tapestry

import (
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
)

// instrumentation is the OpenTelemetry instrumentation scope of this package.
const instrumentation = "github.com/tapestry-dolr/tapestry"

// WithTracerProvider sets the provider of the node's OpenTelemetry spans. The default is the global
// provider, which records nothing unless the application has called otel.SetTracerProvider.
//
// Each method call that contacts the overlay is a child span of the span in its context. Within
// PublishObjects, objects that are published individually have spans of their own.
//
// Lookups, publishes and messages also get one span per hop, which records why the node was chosen
// and how long it held the request. The hops return this data in the reply, so no collection from
// other nodes is needed. A message propagates its span context to the context of the remote
// handler. Spans that are not recorded add no network overhead.
func WithTracerProvider(p trace.TracerProvider) Option {
	return func(s *settings) error {
		if p == nil {
			return errors.New("WithTracerProvider(nil): want a provider")
		}
		s.spans = p
		return nil
	}
}

// span wraps the span of one API call.
type span struct {
	trace.Span
	tracer trace.Tracer
	start  time.Time
}

// startSpan starts the span of an API call.
func (n *Node) startSpan(ctx context.Context, op string, id ID) span {
	p := n.settings.spans
	if p == nil {
		p = otel.GetTracerProvider()
	}
	t := p.Tracer(instrumentation)
	_, s := t.Start(ctx, "tapestry "+op, trace.WithSpanKind(trace.SpanKindClient))
	if s.IsRecording() && !id.IsZero() {
		s.SetAttributes(attribute.Stringer("tapestry.id", id))
	}
	return span{s, t, time.Now()}
}

// startBulkSpan starts the span of a bulk call, and returns the context for its child spans.
func (n *Node) startBulkSpan(ctx context.Context, op string) (context.Context, span) {
	s := n.startSpan(ctx, op, ID{})
	return trace.ContextWithSpan(ctx, s.Span), s
}

// endBulk ends the span of a bulk call, and records the results as attributes.
func (s span) endBulk(p Progress, c Cost, err error) {
	s.SetAttributes(
		attribute.Int("tapestry.done", p.Done), attribute.Int("tapestry.failed", p.Failed),
		attribute.Int64("tapestry.messages", int64(c.Messages)), attribute.Int64("tapestry.bytes", int64(c.Bytes)),
	)
	s.end(nil, nil, err)
}

// traced wraps request so that the nodes on its path report their hops, if the span is being
// recorded.
func (s span) traced(request func(env.Call, mono.Time) env.Local) func(env.Call, mono.Time) env.Local {
	if !s.IsRecording() {
		return request
	}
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

// end ends the span, and adds a child span for each hop in out. ErrNotFound is a valid result, and
// does not mark the span as failed.
func (s span) end(when func(mono.Time) time.Time, out *env.Outcome, err error) {
	if s.IsRecording() && out != nil {
		for _, way := range out.Ways {
			s.addHops(way.Hops, when(way.Answered))
		}
	}
	if err != nil && !errors.Is(err, ErrNotFound) {
		s.RecordError(err)
		s.SetStatus(codes.Error, err.Error())
	}
	s.End()
}

// addHops creates nested spans for the hops of one path. Each span lasts from the request's arrival
// at the node until the reply has passed back through it. Each direction of a link is assumed to
// take half of the round-trip time.
func (s span) addHops(hops []*wire.HopNote, answered time.Time) {
	arrived := answered
	for _, h := range hops {
		arrived = arrived.Add(-micros(h.RttUs) - micros(h.HeldUs))
	}
	// The RTTs are smoothed estimates, so the computed times may precede the call itself.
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

// packSpan encodes a span context for a message.
func packSpan(c trace.SpanContext) []byte {
	id, parent := c.TraceID(), c.SpanID()
	return append(append(id[:], parent[:]...), byte(c.TraceFlags()))
}

// withSpan adds the remote span context encoded in packed, if any, to a handler's context.
func withSpan(ctx context.Context, packed []byte) context.Context {
	if len(packed) != wire.SpanSize {
		return ctx
	}
	return trace.ContextWithRemoteSpanContext(ctx, trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID(packed[:16]), SpanID: trace.SpanID(packed[16:24]), TraceFlags: trace.TraceFlags(packed[24]), Remote: true,
	}))
}

// A Tracer is a set of optional callbacks for protocol events. See [WithTracer].
//
// The node calls them one at a time, in event order, from a dedicated goroutine. If they fall
// behind, events are dropped and counted in Status.EventsLost. Close waits for the callbacks, so
// they must not block indefinitely.
//
// A node with a Tracer routes all messages, even those that [Node.RouteToObject] would otherwise
// send directly, so that each causes events.
type Tracer struct {
	Ready           func()                      // this node became an active member
	NeighborChanged func(peer ID, state string) // state is joined, alive, suspected, dead or left
	Forwarded       func(TraceHop)              // a request or reply was sent to the next hop
	Arrived         func(TraceArrival)          // a request ended at this node
	// Dropped is called when a message is dropped. peer is its source or next hop, or zero.
	Dropped  func(why string, peer ID)
	Stored   func(g GUID, server ID)             // a pointer was stored here
	Removed  func(g GUID, server ID, why string) // a pointer was removed here
	Measured func(peer ID, rtt time.Duration)    // a neighbor's round-trip time was measured
	// LinkUsed reports how both sides use a link; see [Neighbor]. If keep is true, the host must keep
	// the connection open.
	LinkUsed func(peer ID, mine, theirs string, keep bool)
}

// A TraceHop describes one hop of a request or reply.
type TraceHop struct {
	Call   uint64 // identifies the request and its reply on all nodes
	Kind   string // publish, locate, message or join
	Key    ID
	To     ID
	Rule   string // why To was chosen, such as slot, backup, closer, root or pointer
	Reply  bool
	Resent bool // this is a retry after another next hop failed
}

// A TraceArrival describes a request that ended at this node.
type TraceArrival struct {
	Call uint64
	Kind string
	Key  ID
	Hops int
	Rule string // "root" if this node is the root of Key, "pointer" if it has a pointer to a server
}

// traceQueue is the number of events buffered for the Tracer.
const traceQueue = 4096

// trace passes each event to t until the node closes. t may be nil.
func (n *Node) trace(t *Tracer) {
	if t == nil {
		return
	}
	events, _ := n.overlay.Subscribe(traceQueue, nil)
	n.tracing.Go(func() {
		for ev := range events {
			t.dispatch(ev)
		}
	})
}

// dispatch calls the callback for one event.
func (t *Tracer) dispatch(ev env.Event) {
	switch ev := ev.(type) {
	case *env.Ready:
		call0(t.Ready)
	case *env.NeighborChanged:
		call2(t.NeighborChanged, ev.Peer, ev.State.String())
	case *env.Forwarded:
		call1(t.Forwarded, TraceHop{
			Call: uint64(ev.Call), Kind: ev.Kind.Name(), Key: ev.Key, To: ev.To,
			Rule: ev.Rule.Name(), Reply: ev.Reply, Resent: ev.Resent,
		})
	case *env.Arrived:
		call1(t.Arrived, TraceArrival{
			Call: uint64(ev.Call), Kind: ev.Kind.Name(), Key: ev.Key, Hops: ev.Hops, Rule: ev.Rule.Name(),
		})
	case *env.Dropped:
		call2(t.Dropped, ev.Why, ev.Peer)
	case *env.Stored:
		call2(t.Stored, ev.GUID, ev.Server)
	case *env.Removed:
		call3(t.Removed, ev.GUID, ev.Server, ev.Why)
	case *env.Measured:
		call2(t.Measured, ev.Peer, ev.RTT)
	case *env.LinkUsed:
		t.linkUsed(ev)
	}
}

func (t *Tracer) linkUsed(ev *env.LinkUsed) {
	if t.LinkUsed != nil {
		t.LinkUsed(ev.Peer, useName(ev.Mine), useName(ev.Theirs), ev.Protect)
	}
}

func call0(f func()) {
	if f != nil {
		f()
	}
}

func call1[A any](f func(A), a A) {
	if f != nil {
		f(a)
	}
}

func call2[A, B any](f func(A, B), a A, b B) {
	if f != nil {
		f(a, b)
	}
}

func call3[A, B, C any](f func(A, B, C), a A, b B, c C) {
	if f != nil {
		f(a, b, c)
	}
}
