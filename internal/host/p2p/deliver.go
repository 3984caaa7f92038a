package p2p

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"sync"

	"github.com/libp2p/go-libp2p/core/network"
	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/records"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Inbound is an application message that is addressed to this node or forwarded by it.
type Inbound struct {
	From          idspace.ID // the original sender
	By            idspace.ID // the previous hop; zero if this node is the sender
	Authenticated bool       // From is proven by a signature
	App           string
	GUID          idspace.ID // the destination object; zero for a message to a node
	Key           idspace.ID // the routing key
	Multicast     bool       // the message is for all nodes under a prefix of Key
	Call          env.Call
	Span          []byte // the sender's tracing span (see wire.AppMessage)
	Payload       []byte
}

// Handler holds an application's callbacks for messages and streams. Any field may be nil.
type Handler struct {
	// Deliver handles a message and returns the reply. It runs in its own goroutine, and must return
	// when ctx is done, which happens at the sender's deadline or when the node closes.
	Deliver func(ctx context.Context, m Inbound) (reply []byte, err error)
	// Forward is called for each message that this node is about to forward, and returns false to drop
	// it. The message is not authenticated. Forward runs on the event loop, so it must not block or
	// call the node.
	Forward func(m Inbound) bool
	// Stream serves a direct stream for the content of an object. The stream is closed when Stream
	// returns, and reset when ctx is done.
	Stream func(ctx context.Context, guid idspace.ID, s network.Stream)
}

// Merge combines two replies into one. The result must not depend on the order of the replies.
type Merge func(a, b []byte) ([]byte, error)

// apps is the registry of application handlers.
type apps struct {
	counts *counts

	mu       sync.RWMutex
	handlers map[string]Handler
	merges   map[string]Merge

	messages chan struct{} // semaphore that bounds concurrent message handlers
	streams  chan struct{} // semaphore that bounds concurrent stream handlers
}

func newApps(cfg Config, counts *counts) *apps {
	return &apps{
		counts: counts, handlers: map[string]Handler{}, merges: map[string]Merge{},
		messages: make(chan struct{}, cfg.Handlers), streams: make(chan struct{}, cfg.Bodies),
	}
}

// Handle registers the handler of an application. A zero Handler removes it.
func (n *Node) Handle(app string, h Handler) {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	if h.Deliver == nil && h.Forward == nil && h.Stream == nil {
		delete(n.apps.handlers, app)
		return
	}
	n.apps.handlers[app] = h
}

// HandleMerge registers the function that merges replies to an application's multicast queries. A
// nil m removes it.
func (n *Node) HandleMerge(app string, m Merge) {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	if m == nil {
		delete(n.apps.merges, app)
		return
	}
	n.apps.merges[app] = m
}

// MergerOf returns a function that merges a non-empty list of replies with the application's Merge
// function, or nil if none is registered.
func (n *Node) MergerOf(app string) func(answers [][]byte) ([]byte, error) {
	n.apps.mu.RLock()
	defer n.apps.mu.RUnlock()
	merge := n.apps.merges[app]
	if merge == nil {
		return nil
	}
	return func(answers [][]byte) ([]byte, error) { return n.apps.mergeAll(app, merge, answers) }
}

func (a *apps) handler(app string) Handler {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.handlers[app]
}

// forward reports whether the application allows a message to be forwarded. If its handler panics,
// the message is forwarded.
func (a *apps) forward(u *env.Upcall) (allow bool) {
	h := a.handler(u.App)
	allow = true
	if h.Forward != nil {
		m := inbound(u)
		m.Payload = bytes.Clone(m.Payload) // The original payload is still to be forwarded.
		panics(u.App, "forward handler panicked", func() { allow = h.Forward(m) })
	}
	return allow
}

// hasForward reports whether an application has a Forward handler, which could drop messages.
func (a *apps) hasForward(app string) bool { return a.handler(app).Forward != nil }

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
	return Inbound{From: u.From, By: u.PrevHop, App: u.App, GUID: u.GUID, Key: u.Key, Multicast: u.For == env.Multicast, Call: u.Call, Span: u.Span, Payload: u.Payload}
}

// Deliver passes a result to the waiting caller, or a message to its application handler.
func (l *loop) Deliver(d env.Delivery) {
	switch d := d.(type) {
	case *env.Found:
		l.calls.found(d)
	case *env.Outcome:
		if outcome := l.calls.end(d.Call); outcome != nil {
			outcome <- d
		}
	case *env.Upcall:
		if why := l.startHandler(d); why != wire.Refusal_REFUSAL_NONE {
			l.pending = append(l.pending, &env.HandlerReply{For: d.For, Ticket: d.Ticket, Refused: why})
		}
	}
}

// startHandler starts a goroutine that handles u. If it cannot, it returns the reason.
func (l *loop) startHandler(u *env.Upcall) wire.Refusal {
	handle := l.handlerOf(u)
	if handle == nil {
		return wire.Refusal_REFUSAL_NO_HANDLER
	}
	select {
	case l.apps.messages <- struct{}{}:
	default:
		return wire.Refusal_REFUSAL_BUSY
	}
	if !l.jobs.Go(func() { l.handle(u, handle) }) {
		<-l.apps.messages
		return wire.Refusal_REFUSAL_BUSY
	}
	return wire.Refusal_REFUSAL_NONE
}

// handlerOf returns the function that handles u, which is either a message or a list of replies to
// merge. It returns nil if the application has registered no such function.
func (l *loop) handlerOf(u *env.Upcall) func(*env.Upcall) ([]byte, error) {
	if u.Merge != nil {
		if merge := l.MergerOf(u.App); merge != nil {
			return func(u *env.Upcall) ([]byte, error) { return merge(u.Merge) }
		}
		return nil
	}
	if h := l.apps.handler(u.App); h.Deliver != nil {
		return func(u *env.Upcall) ([]byte, error) {
			m, err := l.apps.authenticate(u)
			if err != nil {
				return nil, err
			}
			return l.runHandler(u, h, m)
		}
	}
	return nil
}

// mergeAll merges replies pairwise. It converts a panic to an error.
func (a *apps) mergeAll(app string, merge Merge, replies [][]byte) (merged []byte, err error) {
	merged = replies[0]
	if panics(app, "merging panicked", func() {
		for _, reply := range replies[1:] {
			if merged, err = merge(merged, reply); err != nil {
				return
			}
		}
	}) {
		a.counts.faults.add(faultPanic)
		return nil, errors.New("merging panicked")
	}
	if err != nil {
		return nil, fmt.Errorf("merging: %w", err)
	}
	return merged, nil
}

// handle runs a handler and passes its reply to the state machine.
func (n *Node) handle(u *env.Upcall, handle func(*env.Upcall) ([]byte, error)) {
	reply := &env.HandlerReply{For: u.For, Ticket: u.Ticket}
	var err error
	reply.Payload, err = handle(u)
	if err == nil && len(reply.Payload) > wire.MaxPayload {
		err = fmt.Errorf("reply of %d bytes, at most %d allowed", len(reply.Payload), wire.MaxPayload)
	}
	if err != nil {
		text := err.Error()
		// Truncation may split a UTF-8 sequence. Protobuf rejects invalid strings, so the sender would
		// get no reply at all.
		reply.Payload, reply.Error = nil, strings.ToValidUTF8(text[:min(len(text), wire.MaxError)], "")
	}
	<-n.apps.messages
	n.post(reply)
}

// runHandler calls a handler with the message's deadline. It converts a panic to an error.
func (n *Node) runHandler(u *env.Upcall, h Handler, m Inbound) (reply []byte, err error) {
	ctx, cancel := n.contextUntil(u.Deadline)
	defer cancel()
	return n.apps.callHandler(ctx, h, m)
}

// contextUntil returns a context that is done when the node closes or, if deadline is not 0, at the
// deadline.
func (n *Node) contextUntil(deadline mono.Time) (context.Context, context.CancelFunc) {
	if deadline == 0 {
		return context.WithCancel(n.jobs.Context())
	}
	return context.WithDeadline(n.jobs.Context(), n.clock.at(deadline))
}

func (a *apps) callHandler(ctx context.Context, h Handler, m Inbound) (reply []byte, err error) {
	if panics(m.App, "handler panicked", func() { reply, err = h.Deliver(ctx, m) }) {
		a.counts.faults.add(faultPanic)
		return nil, errors.New("handler panicked")
	}
	return reply, err
}

// DeliverNested delivers a message that was wrapped in another message to its application's
// handler, and discards the reply.
func (n *Node) DeliverNested(ctx context.Context, m Inbound) error {
	h := n.apps.handler(m.App)
	if h.Deliver == nil {
		return fmt.Errorf("no handler for %q", m.App)
	}
	_, err := n.apps.callHandler(ctx, h, m)
	return err
}

// authenticate converts u to an Inbound. If the message is signed, it verifies that the signature
// is valid and belongs to the sender. The state machine has already checked that the signed record
// matches the message.
func (a *apps) authenticate(u *env.Upcall) (Inbound, error) {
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
