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

// Inbound is a message of an application that is for this node or passes through it.
type Inbound struct {
	From          idspace.ID // its sender
	By            idspace.ID // the neighbor that passed it on, zero if this node sent it
	Authenticated bool       // From is proven by a signature, not only claimed
	App           string
	GUID          idspace.ID // the object that it was sent to; zero if it was sent to a node
	Key           idspace.ID // the key that it was routed to
	Multicast     bool       // it goes to all nodes under a prefix of Key
	Call          env.Call
	Span          []byte // the sender's span in a trace (wire.AppMessage)
	Payload       []byte
}

// Handler is how an application handles messages and streams. Any field may be nil.
type Handler struct {
	// Deliver answers a message, in a goroutine of its own. ctx ends at the caller's deadline
	// and when the node closes. Deliver must return then.
	Deliver func(ctx context.Context, m Inbound) (reply []byte, err error)
	// Forward is called for messages that pass through this node, which are not authenticated.
	// If it returns false, the message is dropped. It runs on the loop: it must not block or
	// call the node.
	Forward func(m Inbound) bool
	// Stream serves a direct stream for the body of an object. The stream is closed when Stream
	// returns, and reset when ctx ends.
	Stream func(ctx context.Context, guid idspace.ID, s network.Stream)
}

// Merge makes one answer of two. The order of the answers must not matter.
type Merge func(a, b []byte) ([]byte, error)

// apps are the application's handlers.
type apps struct {
	counts *counts

	mu       sync.RWMutex
	handlers map[string]Handler
	merges   map[string]Merge

	messages chan struct{} // holds a token per message being handled
	streams  chan struct{} // holds a token per direct stream being served
}

func newApps(cfg Config, counts *counts) *apps {
	return &apps{
		counts: counts, handlers: map[string]Handler{}, merges: map[string]Merge{},
		messages: make(chan struct{}, cfg.Handlers), streams: make(chan struct{}, cfg.Bodies),
	}
}

// Handle sets the handler of an application on this node. A Handler without any function removes
// it.
func (n *Node) Handle(app string, h Handler) {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	if h.Deliver == nil && h.Forward == nil && h.Stream == nil {
		delete(n.apps.handlers, app)
		return
	}
	n.apps.handlers[app] = h
}

// HandleMerge sets how answers to an application's questions are merged on this node; nil removes
// that.
func (n *Node) HandleMerge(app string, m Merge) {
	n.apps.mu.Lock()
	defer n.apps.mu.Unlock()
	if m == nil {
		delete(n.apps.merges, app)
		return
	}
	n.apps.merges[app] = m
}

// MergerOf returns what merges the answers to an application's questions on this node, nil if
// nothing does.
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

// forward asks the application whether a message may pass. After a panic it may.
func (a *apps) forward(u *env.Upcall) (goOn bool) {
	h := a.handler(u.App)
	goOn = true
	if h.Forward != nil {
		m := inbound(u)
		m.Payload = bytes.Clone(m.Payload) // it is part of the envelope that goes on
		panics(u.App, "forward handler panicked", func() { goOn = h.Forward(m) })
	}
	return goOn
}

// stops reports whether an application may stop messages that pass.
func (a *apps) stops(app string) bool { return a.handler(app).Forward != nil }

// panics runs a handler and reports whether it panicked. It logs a panic under the given text.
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
	return Inbound{From: u.From, By: u.By, App: u.App, GUID: u.GUID, Key: u.Key, Multicast: u.For == env.Multicast, Call: u.Call, Span: u.Span, Payload: u.Payload}
}

// Deliver passes an outcome to its caller, or a message to its handler.
func (l *loop) Deliver(d env.Delivery) {
	switch d := d.(type) {
	case *env.Found:
		l.calls.found(d)
	case *env.Outcome:
		if answer := l.calls.end(d.Call); answer != nil {
			answer <- d
		}
	case *env.Upcall:
		if why := l.startHandler(d); why != wire.Refusal_REFUSAL_NONE {
			l.pending = append(l.pending, &env.HandlerReply{For: d.For, Ticket: d.Ticket, Refused: why})
		}
	}
}

// startHandler starts the handler of a message, or says why it cannot.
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

// handlerOf returns what the application does with a message, or with answers that are to be
// merged; nil if it cannot do that.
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

// mergeAll merges answers, two at a time. A panic is an error.
func (a *apps) mergeAll(app string, merge Merge, answers [][]byte) (merged []byte, err error) {
	merged = answers[0]
	if panics(app, "merging panicked", func() {
		for _, answer := range answers[1:] {
			if merged, err = merge(merged, answer); err != nil {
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

// handle runs a handler and sends its reply to the machines.
func (n *Node) handle(u *env.Upcall, handle func(*env.Upcall) ([]byte, error)) {
	reply := &env.HandlerReply{For: u.For, Ticket: u.Ticket}
	var err error
	reply.Payload, err = handle(u)
	if err == nil && len(reply.Payload) > wire.MaxPayload {
		err = fmt.Errorf("reply of %d bytes, at most %d allowed", len(reply.Payload), wire.MaxPayload)
	}
	if err != nil {
		text := err.Error()
		// Protobuf has no form for half a character, and the caller would get no reply at all.
		reply.Payload, reply.Error = nil, strings.ToValidUTF8(text[:min(len(text), wire.MaxError)], "")
	}
	<-n.apps.messages
	n.post(reply)
}

// runHandler calls a handler. A panic is an error.
func (n *Node) runHandler(u *env.Upcall, h Handler, m Inbound) (reply []byte, err error) {
	ctx, cancel := n.contextUntil(u.Deadline)
	defer cancel()
	return n.apps.callHandler(ctx, h, m)
}

// contextUntil returns a context that ends with the node, and at the deadline unless that is 0.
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

// HandOn gives a message that came in another one to its own application.
func (n *Node) HandOn(ctx context.Context, m Inbound) error {
	h := n.apps.handler(m.App)
	if h.Deliver == nil {
		return fmt.Errorf("no handler for %q", m.App)
	}
	_, err := n.apps.callHandler(ctx, h, m)
	return err
}

// authenticate checks that the signature of a message is valid and its sender's. The machines
// have checked already that it is for this message. Messages may have no signature.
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
		err = errors.New("it is another node's")
	}
	if err != nil {
		a.counts.faults.add(faultOrigin)
		return m, fmt.Errorf("signature of the message's origin: %w", err)
	}
	m.Authenticated = true
	return m, nil
}
