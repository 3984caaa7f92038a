package tapestry

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// MaxPayload is the size limit of a message's payload and of its reply: 64 KiB. Use
// [Node.OpenStream] for larger data.
const MaxPayload = wire.MaxPayload

// Exact selects what [Node.RouteToNode] does if no node has the given ID.
type Exact bool

// The values of Exact.
const (
	Exactly   Exact = true  // fail with ErrNoRoute
	Surrogate Exact = false // deliver to the node responsible for the ID
)

// A Delivery describes a delivered message and holds its reply.
type Delivery struct {
	Replica Replica       // the node that handled the message
	Hops    int           // number of overlay links that the message crossed
	Path    []ID          // the nodes on the route, starting with this node
	RTT     time.Duration // time from sending the message to receiving the reply
	Reply   []byte        // the handler's reply
}

// send runs a call that sends one message, and converts its results.
func (n *Node) send(ctx context.Context, call func() (overlay.Delivery, error)) (Delivery, error) {
	defer overlayOf(n).Calls.End(overlayOf(n).Calls.Begin())
	expiry := overlay.Expiry(ctx)
	d, err := call()
	return Delivery{Replica: Replica(d.Replica), Hops: max(0, len(d.Path)-1), Path: d.Path, RTT: d.RTT, Reply: d.Reply}, callError(expiry, err)
}

// A SendOption configures [Node.RouteToObject].
type SendOption func(*sendOptions)

// sendOptions holds the values set by SendOptions.
type sendOptions struct {
	raced bool
	// These are nil without their options. Pointers keep the struct comparable.
	zone, within *LocateOption
}

// PreferZone sends the message to a server whose zone best matches label, even if another is
// nearer. It is [Prefer] for messages.
func PreferZone(label string) SendOption { return func(s *sendOptions) { s.zone = new(Prefer(label)) } }

// OnlyZone sends the message only to a server in the zone label or below it. It is [LocalOnly] for
// messages.
func OnlyZone(label string) SendOption {
	return func(s *sendOptions) { s.zone = new(LocalOnly(label)) }
}

// OnlyWithin sends the message only to a server within the round-trip time rtt, or fails with
// [ErrNotNearby]. It is [Within] for messages.
func OnlyWithin(rtt time.Duration) SendOption {
	return func(s *sendOptions) { s.within = new(Within(rtt)) }
}

// Raced sends one copy of the message toward each root of the object concurrently. Each copy goes
// to the nearest server known along its route, and the first reply wins. This is the fastest way to
// deliver a message, but the message must be idempotent.
//
// In about a quarter of calls, more than one server receives the message. Each receives it once,
// unless no reply arrives within 1.5 s and the message is resent. The [Delivery] does not include
// the server's addresses. Raced cannot be combined with a zone option or [OnlyWithin].
//
// A race avoids servers with weight 0, but ignores other weights. If those differ, repeated calls
// soon learn them, and then go to one server each.
//
// The message has no single recipient, so the members on its routes can read it and its reply.
func Raced() SendOption { return func(s *sendOptions) { s.raced = true } }

// RouteToObject sends payload to the nearest working server of the object g of app, and returns the
// reply of that server's [Handler]. Servers that are about equally near share the messages, unless
// this node is one itself. A server is avoided while another is clearly likelier to reply within
// ctx's deadline, or much quicker. One whose handler returns [ErrDeclined] passes the message on to
// the next. See "Which replica gets a message" in docs/library/calls.md.
//
// The message is delivered at most once, unless [Raced] is given. If RouteToObject cannot tell
// whether the message arrived, it fails with [ErrMaybeDelivered] instead of trying another server.
// The handler may run until ctx's deadline, but the call ends earlier if the server fails.
// Canceling ctx cancels the handler's context, on a best-effort basis.
//
// While all servers have as many messages as they accept, the call waits for up to half of its
// time, and then fails with [ErrBusy]. Calls to other applications and servers are not affected.
//
// A call chooses among the 16 nearest servers. It looks for others if those all fail or decline,
// but not if they are merely slow. The node tracks failures separately for its 256 most recently
// called objects. Beyond that, one failing object can move other calls away from its server.
//
// An error from the handler is returned as a [HandlerError], together with a Delivery that
// identifies the server.
//
// Only this node and the server can read the payload and the reply, unless the message is raced or
// this node trusts all members ([WithTrustedMembers]). Any member can publish g and so be a server.
func (n *Node) RouteToObject(ctx context.Context, g GUID, app AppID, payload []byte, opts ...SendOption) (Delivery, error) {
	const op = "route to object"
	var s sendOptions
	for _, o := range opts {
		o(&s)
	}
	req := &env.SendRequest{Key: g, Raced: s.raced, App: string(app), Payload: payload}
	for _, option := range [...]*LocateOption{s.zone, s.within} {
		if option == nil {
			continue
		}
		if s.raced {
			return Delivery{}, &OpError{Op: op, ID: g, Err: fmt.Errorf("%w: a zone option or OnlyWithin cannot be combined with Raced", ErrOption)}
		}
		l, err := n.lookupOf(op, g, *option)
		if err != nil {
			return Delivery{}, err
		}
		req.Zone, req.Local, req.Within = cmp.Or(req.Zone, l.Zone), req.Local || l.Local, l.Within
	}
	return n.send(ctx, func() (overlay.Delivery, error) { return overlayOf(n).SendToObject(ctx, req) })
}

// RouteToNode sends payload to the node id, and returns the reply of its [Handler] for app. If no
// such node exists, exact determines whether the call fails or the node responsible for id receives
// the message. The message is delivered at most once. Canceling works as for [Node.RouteToObject].
//
// With [Exactly], only the two nodes can read the payload and the reply, unless this one trusts all
// members. The first message to a node may take another round trip, to get its key. With
// [Surrogate], the members on the route can read both.
func (n *Node) RouteToNode(ctx context.Context, id ID, app AppID, payload []byte, exact Exact) (Delivery, error) {
	route := overlayOf(n).SendToRoot
	if exact == Exactly {
		route = overlayOf(n).SendTo
	}
	return n.send(ctx, func() (overlay.Delivery, error) { return route(ctx, id, string(app), payload) })
}

// Query sends payload to the root of key, the node responsible for it, and returns the reply.
//
// Unlike [Node.RouteToNode], Query retransmits until a reply arrives: first after 1.5 s, then at
// doubling intervals. Each attempt goes to the current root, so the message may be handled more
// than once, on one node or on several. Use Query for idempotent requests, or for messages that the
// application deduplicates. A node on the way may handle it instead; see [Intercept].
// Canceling works as for [Node.RouteToObject]. The members on the route can read the payload and
// the reply.
func (n *Node) Query(ctx context.Context, key ID, app AppID, payload []byte) (Delivery, error) {
	return n.send(ctx, func() (overlay.Delivery, error) { return overlayOf(n).Query(ctx, key, string(app), payload) })
}

// OpenStream opens a direct libp2p stream to a nearby server of the object g of app. The server's
// handler must be a [StreamHandler]. If a server is unreachable, has no such handler or is serving
// too many streams, OpenStream tries others. It never selects this node. If the servers have no
// room, it waits for a stream to end, and fails with [ErrBusy] at the deadline. By default, a node
// can have 31 streams to one server, and a server accepts 256.
//
// By default the server comes from the first lookup reply, which nearly always contains the nearest
// one. With [Prefer], [LocalOnly], [Limit], [All] or [Fresh], OpenStream first completes a lookup
// like [Node.LocateObject], which takes several times as long. Repeated streams to an object need
// no lookup, unless they have other options than a zone and [Within].
//
// OpenStream chooses among the servers as [Node.RouteToObject] does. A stream counts against its
// server if it misses a deadline, and is closed before the server has sent a byte.
//
// OpenStream returns when the server has accepted the stream, which takes one round trip. It may
// dial the server, because streams do not use the overlay's links. It waits at most a second for
// the only server. If that then refuses the stream, the first read fails.
func (n *Node) OpenStream(ctx context.Context, g GUID, app AppID, opts ...LocateOption) (network.Stream, Replica, error) {
	l, err := n.lookupOf("locate", g, opts...)
	if err != nil {
		return nil, Replica{}, err
	}
	defer overlayOf(n).Calls.End(overlayOf(n).Calls.Begin())
	expiry := overlay.Expiry(ctx)
	s, server, err := overlayOf(n).OpenStream(ctx, keyOf(g, app), l)
	return s, Replica(server), callError(expiry, err)
}

// OpenStreamTo opens a direct stream to the [StreamHandler] of app on a given node, for the object
// g. The node need not have published g, so it can be one that the application learned of in
// another way. The call waits while this node has too many streams to it; see [Node.OpenStream].
func (n *Node) OpenStreamTo(ctx context.Context, node peer.AddrInfo, g GUID, app AppID) (network.Stream, error) {
	return publicResult(overlayOf(n).OpenStreamTo(ctx, node, g, string(app)))
}

// A Handler receives the messages of one application; see [Node.Handle]. Each message is handled in
// its own goroutine. If the handler panics, the node recovers and the sender gets an error.
//
// A Handler may also implement [Forwarder] and [StreamHandler].
type Handler interface {
	// Deliver handles a message and returns a reply of up to [MaxPayload] bytes. An error reaches the
	// sender as a [HandlerError], unless it is [ErrDeclined]. ctx is done at the sender's deadline,
	// when the node closes, and usually within a round trip after the sender has canceled the call.
	// If the sender has failed, or the message is a multicast, that takes up to three minutes.
	Deliver(ctx context.Context, m Message) (reply []byte, err error)
}

// HandlerFunc adapts a function to the [Handler] interface.
type HandlerFunc func(ctx context.Context, m Message) ([]byte, error)

// Deliver calls f.
func (f HandlerFunc) Deliver(ctx context.Context, m Message) ([]byte, error) { return f(ctx, m) }

// A Forwarder is a [Handler] that also sees its application's messages as they pass through the
// node (the forward upcall of the Common API for structured overlays). Among members that
// are not trusted, the payload of a message with a single recipient is encrypted, and Forward gets
// none.
type Forwarder interface {
	// Forward decides about a message. It is called neither at the sender nor at the destination.
	//
	// The whole node waits for Forward, so it must not block. It may call [Node.Responsibility] and
	// [Node.ID]. Any other method of the node, such as Status or Query, can deadlock, and so can
	// taking a mutex that is held during such a call. Return Intercept, and make them in Deliver.
	Forward(ctx context.Context, m Message) Verdict
}

// A Verdict is the decision of a [Forwarder].
type Verdict uint8

// The values of Verdict.
const (
	// Pass forwards the message to the next hop.
	Pass Verdict = iota
	// Stop drops the message, and the sender gets [ErrNoRoute]. [Node.Query] first repeats it until
	// its deadline.
	Stop
	// Intercept delivers a message of [Node.Query] to this node's handler in place of the root's. The
	// sender gets that reply, and its [Delivery] names this node. The handler may send messages of its
	// own, also to the same key. Other calls promise one delivery or a particular node, so for them
	// Intercept means Pass.
	Intercept
)

// A StreamHandler is a [Handler] that also accepts streams from [Node.OpenStream]. It cannot
// decline one: to stop getting streams, unpublish the object.
type StreamHandler interface {
	// Stream serves the object g on s, and must close s. ctx is done when the node closes.
	Stream(ctx context.Context, g GUID, s network.Stream)
}

// A Message is the input to a [Handler].
type Message struct {
	// From is the sender. Unless this node trusts all members, it is verified or zero. It is zero if
	// the sender has not proved itself, as a trusting one may not, and in most calls of Forward. It is
	// also zero in a Gather with MaxAge, and in a topic if the clocks differ by more than a minute.
	From ID
	// Authenticated means that this node has verified From.
	Authenticated bool
	App           AppID
	GUID          GUID // the destination object, or zero if the message was sent to a node
	Key           ID   // the ID that the message was routed to; for a multicast, the prefix padded with zeros
	Multicast     bool // sent by Multicast or RouteToAll, which discard replies
	Payload       []byte
	// ID identifies the message among those of its sender. A message that is delivered more than once,
	// as Query and Raced allow, has the same ID each time, so a handler can ignore duplicates. All
	// recipients of a multicast see the same ID.
	ID uint64
	// EnRoute is set for a message of Query that has yet to reach its root. In Forward, it can be
	// intercepted, and in Deliver, it has been.
	EnRoute bool
	// Missed is the number of earlier messages of RouteToAll, from this sender to this object, that
	// this node has lost or dropped since the previous one, and will never get. The count starts with
	// the first message that is sent or relayed to it. With a datastore, it survives restarts.
	Missed uint64
}

// Handle sets this node's handler for the messages of app. A nil handler removes it. A node can
// publish objects without a handler, but messages to them then fail with [ErrNoHandler]. AppIDs
// that begin with "/tapestry/" are reserved.
func (n *Node) Handle(app AppID, h Handler) {
	overlayOf(n).Handle(string(app), n.upcalls(h))
}

// upcalls converts h to the callbacks of package overlay.
func (n *Node) upcalls(h Handler) overlay.Handler {
	if h == nil {
		return overlay.Handler{}
	}
	to := overlay.Handler{Deliver: func(ctx context.Context, in overlay.Inbound) ([]byte, error) {
		return h.Deliver(overlay.WithSpan(ctx, in.Span), n.messageOf(in))
	}}
	if f, ok := h.(Forwarder); ok {
		to.Forward = func(in overlay.Inbound) env.Transit {
			switch f.Forward(context.Background(), n.messageOf(in)) {
			case Pass:
				return env.Pass
			case Intercept:
				return env.Intercept
			}
			return env.Stop
		}
	}
	if s, ok := h.(StreamHandler); ok {
		to.Stream = s.Stream
	}
	return to
}

func (n *Node) messageOf(in overlay.Inbound) Message {
	if !in.Authenticated && !overlayOf(n).Trusting {
		in.From = ID{}
	}
	return Message{
		From: in.From, Authenticated: in.Authenticated, App: AppID(in.App),
		GUID: in.GUID, Key: in.Key, Multicast: in.Multicast, Payload: in.Payload, ID: in.ID, EnRoute: in.EnRoute, Missed: in.Missed,
	}
}
