package tapestry

import (
	"bytes"
	"context"
	"time"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// Exact says what RouteToNode does if no node has the given ID.
type Exact bool

// The values of Exact.
const (
	Exactly   Exact = true  // only that node may get the message: otherwise the error is ErrNoRoute
	Surrogate Exact = false // the node responsible for the ID gets the message
)

// Delivery says what became of a message.
type Delivery struct {
	Replica Replica       // the node that handled the message
	Hops    int           // links of the overlay that the message crossed
	Path    []ID          // the nodes on the way, from this one to the last
	RTT     time.Duration // from sending the message to receiving the reply
	Reply   []byte        // what the handler returned
}

// SendOption changes one call of RouteToObject.
type SendOption func(*sending)

// sending holds the values of the SendOptions of a message.
type sending struct{ raced bool }

// Raced sends a copy of the message towards each root of the object at once. Each copy goes to the
// nearest server that is known on its way, and the first reply counts. No delivery is faster. It
// is for messages that do no harm twice.
//
// In about a quarter of all cases more than one server gets the message. Each gets it once, unless
// no reply comes for 1.5 s: then it is sent again. The Delivery does not contain the addresses of
// its server.
func Raced() SendOption { return func(s *sending) { s.raced = true } }

// RouteToObject sends payload to the nearest server of g that handles app, and returns its reply.
//
// It delivers the message at most once, unless the option Raced is given. If it cannot tell
// whether the message has arrived, it does not try another replica: the error is
// ErrMaybeDelivered.
//
// If the handler returns an error, the caller gets it as a HandlerError, and the Delivery says
// which node it came from.
func (n *Node) RouteToObject(ctx context.Context, g GUID, app AppID, payload []byte, opts ...SendOption) (Delivery, error) {
	var s sending
	for _, o := range opts {
		o(&s)
	}
	return n.send(ctx, "route to object", &env.SendRequest{
		Key: g, Object: true, Raced: s.raced, App: string(app), Payload: payload,
	})
}

// RouteToNode sends payload to the node id and returns its reply. If there is no such node, exact
// decides: with Surrogate, the node responsible for that ID gets the message. RouteToNode delivers
// at most once.
func (n *Node) RouteToNode(ctx context.Context, id ID, app AppID, payload []byte, exact Exact) (Delivery, error) {
	return n.send(ctx, "route to node", &env.SendRequest{Key: id, Exact: bool(exact), App: string(app), Payload: payload})
}

// Query sends payload to the node responsible for key, its root, and returns the reply.
//
// Unlike RouteToNode it sends the message again while no answer comes: first after 1.5 s, then
// after waits that double each time. Each time it goes to the node that is responsible then. So
// handlers may see the message more than once, on one node or on several. Use Query for questions,
// which do no harm twice, and for messages whose repetitions the application can recognize.
func (n *Node) Query(ctx context.Context, key ID, app AppID, payload []byte) (Delivery, error) {
	return n.send(ctx, "query", &env.SendRequest{Key: key, Repeat: true, App: string(app), Payload: payload})
}

func (n *Node) send(ctx context.Context, op string, ask *env.SendRequest) (Delivery, error) {
	if err := checkApp(op, pointers.Key{GUID: ask.Key, App: ask.App}); err != nil {
		return Delivery{}, err
	}
	if len(ask.Payload) > MaxPayload {
		return Delivery{}, &OpError{Op: op, ID: ask.Key, Err: ErrPayloadTooLarge}
	}
	ask.Signed = n.settings.signed
	ask.Payload = bytes.Clone(ask.Payload) // a canceled call may return before it is sent
	out, err := n.do(ctx, op, ask.Key, func(c env.Call, until mono.Time) env.Local {
		request := *ask
		request.Call, request.Deadline = c, until
		return &request
	})
	if err != nil {
		return Delivery{}, err
	}
	d := Delivery{Path: out.Path, Hops: max(0, len(out.Path)-1), RTT: out.RTT, Reply: out.Reply}
	if d.Replica, err = replicaOf(out.Replica); err != nil {
		return d, err
	}
	if out.Error != "" {
		return d, &OpError{Op: op, ID: ask.Key, Err: HandlerError(out.Error)}
	}
	return d, nil
}

// Handler receives the messages of an application on a node. Each message has a goroutine of its
// own. If a handler panics, the sender gets an error and the node goes on.
//
// A Handler may also be a Forwarder and a StreamHandler.
type Handler interface {
	// Deliver handles a message and returns the reply, at most MaxPayload bytes. The sender gets an
	// error as a HandlerError. ctx ends at the sender's deadline, or when the node closes.
	Deliver(ctx context.Context, m Message) (reply []byte, err error)
}

// HandlerFunc is a function as a Handler.
type HandlerFunc func(ctx context.Context, m Message) ([]byte, error)

// Deliver calls f.
func (f HandlerFunc) Deliver(ctx context.Context, m Message) ([]byte, error) { return f(ctx, m) }

// Forwarder is a Handler that also sees messages of its application that only pass through its node
// (the forward upcall of the Common API). Nobody has checked the sender there: From is only
// claimed.
type Forwarder interface {
	// Forward decides whether a message may pass. It must not block, because the whole node waits.
	Forward(ctx context.Context, m Message) Verdict
}

// Verdict is the decision of a Forwarder.
type Verdict uint8

// The verdicts.
const (
	Pass Verdict = iota // send the message to the next hop
	Stop                // drop the message: the sender gets ErrNoRoute
)

// StreamHandler is a Handler that also serves objects over streams (OpenStream).
type StreamHandler interface {
	// Stream serves the object g on s, and closes it. ctx ends when the node closes.
	Stream(ctx context.Context, g GUID, s network.Stream)
}

// Message is a message that a Handler receives.
type Message struct {
	From          ID   // the node that sent it
	Authenticated bool // From has signed the message; otherwise From is only claimed
	App           AppID
	GUID          GUID // the object that the message was sent to; zero if it was sent to a node
	Key           ID   // the identifier that it was routed to; of a multicast the prefix, then zeros
	Multicast     bool // the message goes to many nodes (Multicast, RouteToAll), and the sender gets no replies
	Payload       []byte
}

// Handle sets the handler for the messages of an application on this node; nil removes it. A node
// can publish without a handler, but then a message to its objects fails with ErrNoHandler. AppIDs
// that begin with /tapestry/ are reserved.
func (n *Node) Handle(app AppID, h Handler) {
	n.world.Handle(string(app), upcalls(h))
}

// upcalls adapts h to the functions of internal/host/p2p.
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
		GUID: in.GUID, Key: in.Key, Multicast: in.Multicast, Payload: in.Payload,
	}
}
