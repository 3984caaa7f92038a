package p2p

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rostersync"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Inbound is an application message that is addressed to this node or forwarded by it.
type Inbound struct {
	From          idspace.ID // the original sender
	By            idspace.ID // the previous hop; zero if this node is the sender
	Authenticated bool       // From is proven by a signature, a seal or the connection
	App           string
	GUID          idspace.ID // the destination object; zero for a message to a node
	Key           idspace.ID // the routing key
	Multicast     bool       // the message is for all nodes under a prefix of Key
	EnRoute       bool       // see env.Upcall.Interceptable
	ID            uint64     // the same in each delivery of the message
	Missed        uint64     // earlier messages of RouteToAll that this node has skipped
	Span          []byte     // the sender's tracing span (see wire.AppMessage)
	Payload       []byte
}

// ErrDeclined is the error of a handler that has done nothing, so that another may get the message.
var ErrDeclined = errors.New("declined")

// Handler holds an application's callbacks for messages and streams. Any field may be nil.
type Handler struct {
	// Deliver handles a message and returns the reply. It runs in its own goroutine, and must return
	// when ctx is done, at the latest at the sender's deadline or when the node closes.
	Deliver func(ctx context.Context, m Inbound) (reply []byte, err error)
	// Forward is called for each message that this node is about to forward. The message is not
	// authenticated. Forward runs on the event loop, so it must not block or call the node.
	Forward func(m Inbound) env.Transit
	// Stream serves a direct stream for the content of an object. The stream is closed when Stream
	// returns, and reset when ctx is done.
	Stream func(ctx context.Context, guid idspace.ID, s network.Stream)
	// Session is like Stream, for streams from OpenSession.
	Session func(ctx context.Context, guid idspace.ID, s network.Stream)
}

// Apps is the registry of application handlers, and runs them. Each upcall is either refused or
// gets exactly one reply, even if its handler panics. Apps is safe for concurrent use.
type Apps struct {
	jobs   *job.Group
	clock  clock
	post   func(env.Local) // passes a reply to the state machine
	counts *counts
	roster *rostersync.Keeper

	mu       sync.RWMutex
	handlers map[string]Handler
	merges   map[string]Merge
	cancels  map[env.Abandoned]context.CancelFunc // of the running handlers of upcalls

	messages chan struct{} // semaphore that bounds concurrent message handlers
	running  job.Tracker
}

func newApps(limit int, jobs *job.Group, c clock, counts *counts, post func(env.Local)) *Apps {
	return &Apps{
		jobs: jobs, clock: c, post: post, counts: counts,
		handlers: map[string]Handler{}, merges: map[string]Merge{}, cancels: map[env.Abandoned]context.CancelFunc{},
		messages: make(chan struct{}, limit),
	}
}

// Handle registers the handler of an application. A zero Handler removes it.
func (a *Apps) Handle(app string, h Handler) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if h.Deliver == nil && h.Forward == nil && h.Stream == nil && h.Session == nil {
		delete(a.handlers, app)
		return
	}
	a.handlers[app] = h
}

func (a *Apps) handler(app string) Handler {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.handlers[app]
}

// forward returns the application's decision about a message in transit. If its handler panics,
// the message is forwarded.
func (a *Apps) forward(u *env.Upcall) (decision env.Transit) {
	h := a.handler(u.App)
	if h.Forward != nil {
		m := inbound(u)
		m.Payload = bytes.Clone(m.Payload) // The original payload is still to be forwarded.
		panics(u.App, "forward handler panicked", func() { decision = h.Forward(m) })
	}
	return decision
}

// hasForward reports whether an application has a Forward handler, which could drop messages.
func (a *Apps) hasForward(app string) bool { return a.handler(app).Forward != nil }

// panics runs handler and reports whether it panicked. A panic is recovered and logged with the
// given text.
func panics(app, text string, handler func()) (panicked bool) {
	defer func() {
		if p := recover(); p != nil {
			logger.Errorw(text, "app", app, "panic", p, "stack", string(debug.Stack()))
			panicked = true
		}
	}()
	handler()
	return false
}

func inbound(u *env.Upcall) Inbound {
	m := Inbound{From: u.From, By: u.PrevHop, App: u.App, GUID: u.GUID, Key: u.Key, Multicast: u.For == env.Multicast, ID: u.ID, Span: u.Span, Payload: u.Payload}
	m.EnRoute = u.Interceptable
	m.Authenticated = u.Verified
	if len(u.Prefix) > 0 {
		m.Key, m.Multicast = wire.ID(u.Prefix), true
	}
	return m
}

// Deliver passes a result to the waiting caller, or a message to its application handler.
func (l *loop) Deliver(d env.Delivery) {
	l.updateKeys() // The receiver may ask at once.
	switch d := d.(type) {
	case *env.Found:
		l.calls.found(d)
	case *env.Outcome:
		if outcome := l.calls.end(d.Call); outcome != nil {
			outcome <- d
		}
	case *env.Abandoned:
		l.Apps.cancel(*d)
	case *env.Upcall:
		if why := l.Apps.startHandler(d); why != wire.Refusal_REFUSAL_NONE {
			l.pending = append(l.pending, &env.HandlerReply{For: d.For, Ticket: d.Ticket, Refused: why})
		}
	}
}

// startHandler starts a goroutine that handles u. If it cannot, it returns the reason.
func (a *Apps) startHandler(u *env.Upcall) wire.Refusal {
	handle := a.handlerOf(u)
	if handle == nil {
		return wire.Refusal_REFUSAL_NO_HANDLER
	}
	select {
	case a.messages <- struct{}{}:
	default:
		return wire.Refusal_REFUSAL_BUSY
	}
	task := a.running.Begin()
	ctx, cancel := a.contextUntil(u.Deadline)
	key := env.Abandoned{For: u.For, Ticket: u.Ticket}
	a.mu.Lock()
	a.cancels[key] = cancel // A cancellation may arrive before the goroutine runs.
	a.mu.Unlock()
	if !a.jobs.Go(func() {
		defer a.running.End(task)
		defer a.cancel(key)
		a.handle(ctx, u, handle)
	}) {
		a.cancel(key)
		a.running.End(task)
		<-a.messages
		return wire.Refusal_REFUSAL_BUSY
	}
	return wire.Refusal_REFUSAL_NONE
}

// A handleFunc handles an upcall, and stores the result in the reply.
type handleFunc func(context.Context, *env.Upcall, *env.HandlerReply) error

// handlerOf returns the function that handles u, which is either a message or a list of replies to
// merge. It returns nil if the application has registered no such function.
func (a *Apps) handlerOf(u *env.Upcall) handleFunc {
	if u.Merge != nil {
		if merge := a.MergerOf(u.App); merge != nil {
			return func(_ context.Context, u *env.Upcall, r *env.HandlerReply) error {
				r.Payload, r.Rejected = MergeValid(merge, u.Merge, u.Sources)
				return nil
			}
		}
		return nil
	}
	if h := a.handler(u.App); h.Deliver != nil {
		return func(ctx context.Context, u *env.Upcall, r *env.HandlerReply) error {
			m, err := a.authenticate(u)
			if err == nil {
				r.Payload, err = a.callHandler(ctx, h, m)
			}
			return err
		}
	}
	return nil
}

// handle runs a handler and passes its reply to the state machine.
func (a *Apps) handle(ctx context.Context, u *env.Upcall, handle handleFunc) {
	reply := &env.HandlerReply{For: u.For, Ticket: u.Ticket}
	err := handle(ctx, u, reply)
	reply.Payload, reply.Error = handlerResult(reply.Payload, err)
	reply.Declined = errors.Is(err, ErrDeclined)
	<-a.messages
	a.post(reply)
}

// handlerResult converts the results of a handler to the payload or error text for the sender.
func handlerResult(payload []byte, err error) ([]byte, string) {
	if err == nil && len(payload) > wire.MaxPayload {
		err = fmt.Errorf("reply of %d bytes, at most %d allowed", len(payload), wire.MaxPayload)
	}
	if err != nil {
		return nil, errorText(err)
	}
	return payload, ""
}

// errorText returns the text of err for a peer. Truncation may split a UTF-8 sequence. Protobuf
// rejects invalid strings, so the peer would get no reply at all.
func errorText(err error) string {
	text := cmp.Or(err.Error(), "error without a text") // An empty one would mean success.
	return strings.ToValidUTF8(text[:min(len(text), wire.MaxError)], "")
}

// AwaitHandlers waits for the message handlers that are running now. If ctx is done first, it
// returns the number of those that have not returned.
func (a *Apps) AwaitHandlers(ctx context.Context) (running int) {
	return a.running.Wait(ctx)
}

// cancel cancels the context of an upcall's handler, if that is still running.
func (a *Apps) cancel(key env.Abandoned) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if cancel := a.cancels[key]; cancel != nil {
		delete(a.cancels, key)
		cancel()
	}
}

// contextUntil returns a context that is done when the node closes or, if deadline is not 0, at the
// deadline.
func (a *Apps) contextUntil(deadline mono.Time) (context.Context, context.CancelFunc) {
	if deadline == 0 {
		return context.WithCancel(a.jobs.Context())
	}
	return context.WithDeadline(a.jobs.Context(), a.clock.at(deadline))
}

// callHandler calls a handler, and converts a panic to an error.
func (a *Apps) callHandler(ctx context.Context, h Handler, m Inbound) (reply []byte, err error) {
	if m.App != rostersync.PassApp { // Two hosts may be asking for each other's passes.
		if err := a.roster.CheckSender(ctx, m.From); err != nil {
			return nil, fmt.Errorf("sender: %w", err)
		}
	}
	if panics(m.App, "handler panicked", func() { reply, err = h.Deliver(ctx, m) }) {
		a.counts.faults.add(faultPanic)
		return nil, errors.New("handler panicked")
	}
	return reply, err
}

// DeliverNested delivers a message that was wrapped in another message to its application's
// handler, and discards the reply.
func (a *Apps) DeliverNested(ctx context.Context, m Inbound) error {
	h := a.handler(m.App)
	if h.Deliver == nil {
		return fmt.Errorf("no handler for %q", m.App)
	}
	defer a.running.End(a.running.Begin())
	_, err := a.callHandler(ctx, h, m)
	if errors.Is(err, ErrDeclined) { // The outer message has had its effect.
		return errors.New(err.Error())
	}
	return err
}

// authenticate converts u to an Inbound. If the message is signed, it verifies that the signature
// is valid and belongs to the sender. The state machine has already checked that the signed record
// matches the message.
func (a *Apps) authenticate(u *env.Upcall) (Inbound, error) {
	m := inbound(u)
	if u.Origin == nil {
		return m, nil
	}
	raw, err := proto.Marshal(u.Origin)
	if err != nil {
		return m, err
	}
	by, err := records.Signer(raw)
	if err == nil && records.IDOf(by) != u.From {
		err = errors.New("signed by another node")
	}
	if err != nil {
		a.counts.faults.add(faultOrigin)
		return m, fmt.Errorf("signature of the message's origin: %w", err)
	}
	m.Authenticated = true
	return m, nil
}
