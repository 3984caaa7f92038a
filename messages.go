package tapestry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/service/spread"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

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

// A SendOption configures [Node.RouteToObject].
type SendOption func(*sendOptions)

// sendOptions holds the values set by SendOptions.
type sendOptions struct {
	raced bool
	zone  *LocateOption // nil without a zone option; a pointer keeps the struct comparable
}

// PreferZone sends the message to a server whose zone best matches label, even if another is
// nearer. It is [Prefer] for messages.
func PreferZone(label string) SendOption { return func(s *sendOptions) { s.zone = new(Prefer(label)) } }

// OnlyZone sends the message only to a server in the zone label or below it. It is [LocalOnly] for
// messages.
func OnlyZone(label string) SendOption {
	return func(s *sendOptions) { s.zone = new(LocalOnly(label)) }
}

// Raced sends one copy of the message toward each root of the object concurrently. Each copy goes
// to the nearest server known along its route, and the first reply wins. This is the fastest way to
// deliver a message, but the message must be idempotent.
//
// In about a quarter of calls, more than one server receives the message. Each receives it once,
// unless no reply arrives within 1.5 s and the message is resent. The [Delivery] does not include
// the server's addresses. Raced cannot be combined with a zone option.
func Raced() SendOption { return func(s *sendOptions) { s.raced = true } }

// RouteToObject sends payload to the nearest server of the object g of app, and returns the reply
// of that server's [Handler]. If this node sends an object more than a few messages a second, it
// spreads them by load among the servers that are about equally near, unless it is one itself. It
// then also connects to them, and sends the messages directly instead of routing them.
//
// The message is delivered at most once, unless [Raced] is given. If RouteToObject cannot tell
// whether the message arrived, it fails with [ErrMaybeDelivered] instead of trying another server.
//
// While the server's handler is saturated, the call waits for up to half of its time, and then
// fails with [ErrBusy]. Calls to other applications and servers are not affected.
//
// An error from the handler is returned as a [HandlerError], together with a Delivery that
// identifies the server.
func (n *Node) RouteToObject(ctx context.Context, g GUID, app AppID, payload []byte, opts ...SendOption) (Delivery, error) {
	var s sendOptions
	for _, o := range opts {
		o(&s)
	}
	const op = "route to object"
	zone := locateOptions{home: n.settings.zone}
	if s.zone != nil {
		err := (*s.zone)(&zone)
		if s.raced {
			err = errors.New("a zone option cannot be combined with Raced")
		}
		if err != nil {
			return Delivery{}, &OpError{Op: op, ID: g, Err: fmt.Errorf("%w: %w", ErrOption, err)}
		}
	}
	defer n.life.calls.End(n.life.calls.Begin())
	req := &env.SendRequest{Key: g, Object: true, Raced: s.raced, Zone: zone.zone, Local: zone.local, App: string(app), Payload: payload}
	if s.raced {
		return n.send(ctx, op, req)
	}
	choice := n.chooser.Choose(spread.Target{Object: pointers.Key{GUID: g, App: req.App}, Zone: req.Zone, Local: req.Local})
	defer choice.Done()
	if !choice.Sole || req.Zone != "" { // The core caches one server itself, but not for a zone.
		req.Server = choice.Server
	}
	d, err := n.sendVia(ctx, op, req, choice.Server)
	if d.Replica.ID != choice.Server.Server && !errors.Is(err, context.Canceled) {
		choice.Avoid()
	}
	return d, err
}

// locateForChooser finds the servers among which RouteToObject spreads messages, in the background.
func (n *Node) locateForChooser(t spread.Target, report func([]env.Replica)) {
	n.spawn(func(ctx context.Context) {
		opts := []LocateOption{Limit(wire.MaxFound)}
		if t.Zone != "" {
			opts = append(opts, inZone(t.Zone, t.Local))
		} else if n.publisher.Serves(t.Object) {
			report(nil)
			return
		}
		found, _ := n.locate(ctx, t.Object.GUID, AppID(t.Object.App), opts) // Without a result, the core chooses.
		end := slices.IndexFunc(found, func(r env.Replica) bool { return n.zoneMatch(t.Zone, r) != n.zoneMatch(t.Zone, found[0]) })
		if end >= 0 {
			found = found[:end]
		}
		report(found)
	})
}

func (n *Node) zoneMatch(label string, r env.Replica) int {
	at, _ := n.replicaOf(r) // An unreadable record has no zone.
	if r.Server == n.id {
		at.Zone = n.settings.zone
	}
	match, _ := spread.ZoneMatch(label, at.Zone)
	return match
}

// RouteToNode sends payload to the node id, and returns the reply of its [Handler] for app. If no
// such node exists, exact determines whether the call fails or the node responsible for id receives
// the message. The message is delivered at most once.
func (n *Node) RouteToNode(ctx context.Context, id ID, app AppID, payload []byte, exact Exact) (Delivery, error) {
	defer n.life.calls.End(n.life.calls.Begin())
	if exact == Exactly {
		return n.sendTo(ctx, id, app, payload)
	}
	return n.send(ctx, "route to node", &env.SendRequest{Key: id, App: string(app), Payload: payload})
}

// Query sends payload to the root of key, the node responsible for it, and returns the reply.
//
// Unlike [Node.RouteToNode], Query retransmits until a reply arrives: first after 1.5 s, then at
// doubling intervals. Each attempt goes to the current root, so the message may be handled more
// than once, on one node or on several. Use Query for idempotent requests, or for messages that the
// application deduplicates.
func (n *Node) Query(ctx context.Context, key ID, app AppID, payload []byte) (Delivery, error) {
	defer n.life.calls.End(n.life.calls.Begin())
	return n.query(ctx, key, app, payload)
}

// query and sendTo are Query and RouteToNode with Exactly, for the node's own services. Leave does
// not wait for them.
func (n *Node) query(ctx context.Context, key ID, app AppID, payload []byte) (Delivery, error) {
	return n.send(ctx, "query", &env.SendRequest{Key: key, Repeat: true, App: string(app), Payload: payload})
}

func (n *Node) sendTo(ctx context.Context, id ID, app AppID, payload []byte) (Delivery, error) {
	return n.sendExact(ctx, &env.SendRequest{Key: id, App: string(app), Payload: payload})
}

func (n *Node) send(ctx context.Context, op string, req *env.SendRequest) (Delivery, error) {
	return n.sendVia(ctx, op, req, env.Replica{})
}

// sendVia is like send, but first tries the message stream to server, unless that is zero.
func (n *Node) sendVia(ctx context.Context, op string, req *env.SendRequest, server env.Replica) (Delivery, error) {
	if err := checkApp(op, pointers.Key{GUID: req.Key, App: req.App}); err != nil {
		return Delivery{}, err
	}
	if len(req.Payload) > MaxPayload {
		return Delivery{}, &OpError{Op: op, ID: req.Key, Err: ErrPayloadTooLarge}
	}
	req.Signed = n.settings.signed
	out, err := n.exchange(ctx, op, req, server)
	if err != nil {
		return Delivery{}, err
	}
	d := Delivery{Path: out.Path, Hops: max(0, len(out.Path)-1), RTT: out.RTT, Reply: out.Reply}
	if d.Replica, err = n.replicaOf(out.Replica); err != nil {
		return d, err
	}
	if out.Error != "" {
		return d, &OpError{Op: op, ID: req.Key, Err: HandlerError(out.Error)}
	}
	return d, nil
}

// exchange is like do for a message, which it routes unless the stream to server takes it.
func (n *Node) exchange(ctx context.Context, op string, req *env.SendRequest, server env.Replica) (*env.Outcome, error) {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	s := n.startSpan(ctx, op, req.Key)
	if s.IsRecording() {
		req.Span = packSpan(s.SpanContext())
	}
	sent := false
	out, err := n.complete(op, req.Key, func() (*env.Outcome, error) {
		if !server.Server.IsZero() && n.State() < StateLeft {
			if out, err := n.overlay.SendOnStream(ctx, server, req); out != nil || err != nil {
				sent = true
				return out, err
			}
		}
		pending, err := n.submit(ctx, func(c env.Call, until mono.Time) env.Local {
			request := *req
			request.Call, request.Deadline, sent = c, until, true
			request.Payload = bytes.Clone(req.Payload) // A canceled call may return before the payload is sent.
			return &request
		})
		if err != nil {
			return nil, err
		}
		return pending.Wait(ctx)
	})
	s.end(n.overlay.WallTime, out, err)
	if err != nil && out == nil && sent { // The context or the node has ended before the outcome.
		err = &OpError{Op: op, ID: req.Key, Err: fmt.Errorf("%w: %w", ErrMaybeDelivered, errors.Unwrap(err))}
	}
	return out, err
}

// A Handler receives the messages of one application; see [Node.Handle]. Each message is handled in
// its own goroutine. If the handler panics, the node recovers and the sender gets an error.
//
// A Handler may also implement [Forwarder] and [StreamHandler].
type Handler interface {
	// Deliver handles a message and returns a reply of up to [MaxPayload] bytes. An error reaches the
	// sender as a [HandlerError]. ctx is done at the sender's deadline, or when the node closes.
	Deliver(ctx context.Context, m Message) (reply []byte, err error)
}

// HandlerFunc adapts a function to the [Handler] interface.
type HandlerFunc func(ctx context.Context, m Message) ([]byte, error)

// Deliver calls f.
func (f HandlerFunc) Deliver(ctx context.Context, m Message) ([]byte, error) { return f(ctx, m) }

// A Forwarder is a [Handler] that also sees its application's messages as they pass through the
// node (the forward upcall of the Common API for structured overlays). Message.From is not
// authenticated at this point.
type Forwarder interface {
	// Forward decides whether to forward a message. It must not block, because it stalls the whole
	// node.
	Forward(ctx context.Context, m Message) Verdict
}

// A Verdict is the decision of a [Forwarder].
type Verdict uint8

// The values of Verdict.
const (
	Pass Verdict = iota // forward the message to the next hop
	Stop                // drop the message; the sender gets ErrNoRoute
)

// A StreamHandler is a [Handler] that also accepts streams from [Node.OpenStream].
type StreamHandler interface {
	// Stream serves the object g on s, and must close s. ctx is done when the node closes.
	Stream(ctx context.Context, g GUID, s network.Stream)
}

// A Message is the input to a [Handler].
type Message struct {
	From          ID   // the sender
	Authenticated bool // the sender signed the message; otherwise From could be forged
	App           AppID
	GUID          GUID // the destination object, or zero if the message was sent to a node
	Key           ID   // the ID that the message was routed to; for a multicast, the prefix padded with zeros
	Multicast     bool // sent by Multicast or RouteToAll, which discard replies
	Payload       []byte
	// ID identifies the message among those of its sender. A message that is delivered more than once,
	// as Query and Raced allow, has the same ID each time, so a handler can ignore duplicates. All
	// recipients of a multicast see the same ID.
	ID uint64
}

// Handle sets this node's handler for the messages of app. A nil handler removes it. A node can
// publish objects without a handler, but messages to them then fail with [ErrNoHandler]. AppIDs
// that begin with "/tapestry/" are reserved.
func (n *Node) Handle(app AppID, h Handler) {
	n.overlay.Handle(string(app), upcalls(h))
}

// upcalls converts h to the callbacks of package p2p.
func upcalls(h Handler) p2p.Handler {
	if h == nil {
		return p2p.Handler{}
	}
	to := p2p.Handler{Deliver: func(ctx context.Context, in p2p.Inbound) ([]byte, error) {
		return h.Deliver(withSpan(ctx, in.Span), messageOf(in))
	}}
	if f, ok := h.(Forwarder); ok {
		to.Forward = func(in p2p.Inbound) bool { return f.Forward(context.Background(), messageOf(in)) == Pass }
	}
	if s, ok := h.(StreamHandler); ok {
		to.Stream = s.Stream
	}
	return to
}

func messageOf(in p2p.Inbound) Message {
	return Message{
		From: in.From, Authenticated: in.Authenticated, App: AppID(in.App),
		GUID: in.GUID, Key: in.Key, Multicast: in.Multicast, Payload: in.Payload, ID: in.ID,
	}
}
