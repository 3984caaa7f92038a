package tapestry

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/event"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/p2p/host/eventbus"
	"github.com/multiformats/go-multiaddr"
	"go.opentelemetry.io/otel/trace"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// A node emits the following events on its host's event bus. Subscribe with pointers to the types:
//
//	sub, err := host.EventBus().Subscribe([]any{new(tapestry.EvtReady), new(tapestry.EvtNeighborDead)})
//
// A neighbor is a node that this node has a link to. No event is emitted when a nearer neighbor
// replaces another in the routing tables; [Node.Status] lists the current neighbors.
//
// Subscribers must keep reading. A stalled subscriber delays events for all subscribers, but never
// blocks the node: when the queue is full, events are dropped and counted in Status.EventsLost.
type (
	// EvtReady is emitted when this node becomes an active member. Later subscribers receive it
	// immediately.
	EvtReady struct {
		Network string
		ID      ID
	}
	// EvtNeighborJoined is emitted when a node has responded to a probe and entered the routing
	// tables.
	EvtNeighborJoined struct{ NeighborEvent }
	// EvtNeighborSuspected is emitted when a neighbor fails to respond in time. Messages are routed
	// around the neighbor until it responds or is declared dead.
	EvtNeighborSuspected struct{ NeighborEvent }
	// EvtNeighborAlive is emitted when a suspected neighbor responds again.
	EvtNeighborAlive struct{ NeighborEvent }
	// EvtNeighborDead is emitted when a suspected neighbor has failed all further probes.
	EvtNeighborDead struct{ NeighborEvent }
	// EvtNeighborLeft is emitted when a neighbor leaves the overlay gracefully with [Node.Leave].
	EvtNeighborLeft struct{ NeighborEvent }
	// EvtNeighborUnlinked is emitted when either side closes a link to free capacity for other links.
	EvtNeighborUnlinked struct{ NeighborEvent }
	// EvtNeighborCutOff is emitted when a neighbor is unreachable from this node, but other nodes
	// report it alive.
	EvtNeighborCutOff struct{ NeighborEvent }
	// EvtNeighborChanged is emitted when a neighbor sends a newer node record. Generation increases
	// with each restart of the neighbor, and Version with each change between restarts.
	EvtNeighborChanged struct {
		NeighborEvent
		Generation, Version uint64
		Addrs               []multiaddr.Multiaddr
		Zone                string
	}
	// EvtNeighborAttributes is emitted when a neighbor's attributes change; see [Node.SetAttribute].
	// Attributes holds all attributes that are currently set.
	EvtNeighborAttributes struct {
		NeighborEvent
		Attributes map[string]string
	}
)

// NeighborEvent identifies the neighbor that an event concerns. It includes the network because a
// host may run nodes in several overlays.
type NeighborEvent struct {
	Network string
	ID      ID
	Peer    peer.ID
	// Closed means that the neighbor has reported a call of [Node.Close], so it has not crashed.
	Closed bool `json:",omitempty"`
}

const (
	// eventQueueSize is the number of events buffered for the event bus.
	eventQueueSize = 256
	// eventFlushTimeout is how long Close waits for subscribers to read the remaining events.
	eventFlushTimeout = 500 * time.Millisecond
)

// eventEmitters emit a node's events on the host's bus.
type eventEmitters struct {
	byType map[reflect.Type]event.Emitter
	done   chan struct{} // closed after the last event has been emitted
}

// newEventEmitters opens an emitter for each event type.
func newEventEmitters(bus event.Bus) (*eventEmitters, error) {
	b := &eventEmitters{byType: map[reflect.Type]event.Emitter{}, done: make(chan struct{})}
	for _, typ := range []any{
		new(EvtReady), new(EvtNeighborAttributes), new(EvtNeighborChanged),
		new(EvtNeighborJoined), new(EvtNeighborAlive), new(EvtNeighborSuspected), new(EvtNeighborDead),
		new(EvtNeighborLeft), new(EvtNeighborUnlinked), new(EvtNeighborCutOff),
	} {
		var opts []event.EmitterOpt
		if _, isReady := typ.(*EvtReady); isReady {
			opts = append(opts, eventbus.Stateful)
		}
		e, err := bus.Emitter(typ, opts...)
		if err != nil {
			return nil, errors.Join(err, b.close())
		}
		b.byType[reflect.TypeOf(typ).Elem()] = e
	}
	return b, nil
}

func (b *eventEmitters) emit(ev any) {
	_ = b.byType[reflect.TypeOf(ev)].Emit(ev) // Emit fails only on a closed emitter.
}

func (b *eventEmitters) close() (err error) {
	for _, e := range b.byType {
		err = errors.Join(err, e.Close())
	}
	return err
}

// emitEvents forwards the core's events to the bus until the node closes. It uses its own
// goroutine, because a stalled subscriber blocks Emit.
func (n *Node) emitEvents() {
	events, _ := overlayOf(n).P2P.Subscribers.Subscribe(eventQueueSize, isPublic)
	go func() {
		defer close(n.emitters.done)
		for ev := range events {
			switch ev := ev.(type) {
			case *env.Ready:
				overlayOf(n).Await(context.Background(), func(s overlay.State) bool { return s >= overlay.StateActive }) // It saves its neighbors first.
				n.emitters.emit(EvtReady{n.settings.network, n.id})
			case *env.AttributesChanged:
				n.emitters.emit(EvtNeighborAttributes{n.neighborEvent(ev.Peer), mapOf(ev.Pairs)})
			case *env.NeighborChanged:
				n.emitters.emit(n.eventOf(ev))
			}
		}
		_ = n.emitters.close() // Only a second close can fail.
	}()
}

// isPublic reports whether an event is emitted on the bus.
func isPublic(ev env.Event) bool {
	switch ev.(type) {
	case *env.Ready, *env.NeighborChanged, *env.AttributesChanged:
		return true
	}
	return false
}

func (n *Node) neighborEvent(id ID) NeighborEvent {
	p, _ := overlayOf(n).P2P.PeerInfo(id)
	return NeighborEvent{Network: n.settings.network, ID: id, Peer: p, Closed: overlayOf(n).P2P.HasClosed(id)}
}

// mapOf converts a list of alternating names and values to a map.
func mapOf(pairs []string) map[string]string {
	all := make(map[string]string)
	for pair := range slices.Chunk(pairs, 2) {
		all[pair[0]] = pair[1]
	}
	return all
}

func (n *Node) eventOf(ev *env.NeighborChanged) any {
	about := n.neighborEvent(ev.Peer)
	switch ev.State {
	case env.NeighborJoined:
		return EvtNeighborJoined{about}
	case env.NeighborAlive:
		return EvtNeighborAlive{about}
	case env.NeighborSuspected:
		return EvtNeighborSuspected{about}
	case env.NeighborDead:
		return EvtNeighborDead{about}
	case env.NeighborLeft:
		return EvtNeighborLeft{about}
	case env.NeighborUnlinked:
		return EvtNeighborUnlinked{about}
	case env.NeighborCutOff:
		return EvtNeighborCutOff{about}
	}
	changed := EvtNeighborChanged{NeighborEvent: about}
	_, record := overlayOf(n).P2P.PeerInfo(ev.Peer)
	if record != nil {
		changed.Generation, changed.Version, changed.Zone = record.Generation, record.Version, record.Zone
		changed.Addrs, _ = overlay.AddrsOf(record) // Keep the addresses before the first invalid one.
	}
	return changed
}

// wait waits up to eventFlushTimeout for the last event to be emitted, so that a stalled subscriber
// cannot block Close. After a timeout, the goroutine of emitEvents exits when that subscription
// closes.
func (b *eventEmitters) wait() {
	select {
	case <-b.done:
	case <-time.After(eventFlushTimeout):
	}
}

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

// WithTracer makes the node report protocol events to the callbacks in t.
func WithTracer(t Tracer) Option {
	return func(s *settings) error {
		s.tracer = &t
		return nil
	}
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
	// ReplicaAvoided is called when this node stops sending new calls to a replica for a while. name
	// is the AppID, or the name of a service. why is failing, backlogged, declining or unreachable.
	ReplicaAvoided func(name string, server ID, why string)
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
	events, _ := overlayOf(n).P2P.Subscribers.Subscribe(traceQueue, nil)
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
		if t.Ready != nil {
			t.Ready()
		}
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
		if t.Removed != nil {
			t.Removed(ev.GUID, ev.Server, ev.Why)
		}
	case *env.Measured:
		call2(t.Measured, ev.Peer, ev.RTT)
	case *env.ReplicaAvoided:
		if t.ReplicaAvoided != nil {
			t.ReplicaAvoided(ev.App, ev.Server, ev.Why)
		}
	case *env.LinkUsed:
		if t.LinkUsed != nil {
			t.LinkUsed(ev.Peer, useName(ev.Mine), useName(ev.Theirs), ev.Protect)
		}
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
