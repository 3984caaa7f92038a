package overlay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay/choice"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A Delivery describes a delivered message and holds its reply.
type Delivery struct {
	Replica Replica
	Path    []idspace.ID
	RTT     time.Duration
	Reply   []byte
}

// Query sends payload to the root of key, and retransmits it until a reply arrives.
func (n *Node) Query(ctx context.Context, key idspace.ID, app string, payload []byte) (Delivery, error) {
	return n.Send(ctx, "query", &env.SendRequest{Key: key, Repeat: true, App: app, Payload: payload})
}

// SendTo sends payload at most once to the member or client with the given ID.
func (n *Node) SendTo(ctx context.Context, id idspace.ID, app string, payload []byte) (Delivery, error) {
	return n.sendExact(ctx, &env.SendRequest{Key: id, App: app, Payload: payload})
}

// SendToRoot sends payload at most once to the root of key.
func (n *Node) SendToRoot(ctx context.Context, key idspace.ID, app string, payload []byte) (Delivery, error) {
	return n.Send(ctx, "route to node", &env.SendRequest{Key: key, App: app, Payload: payload})
}

// SendToObject sends a message to a server of the object req.Key, and to the next one for as long
// as they decline it.
func (n *Node) SendToObject(ctx context.Context, req *env.SendRequest) (Delivery, error) {
	const op = "route to object"
	if err := checkMessage(op, req); err != nil {
		return Delivery{}, err
	}
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	out, err := n.tryServers(ctx, op, req)
	if req.Private && out != nil && out.Status == env.NoRoute && n.reconnect(ctx, out.Replica.Server) {
		out, err = n.tryServers(ctx, op, req)
	}
	return n.deliveryOf(op, req, out, err)
}

// reconnect meets a server that has not been met, and reports whether that has worked.
func (n *Node) reconnect(ctx context.Context, server idspace.ID) bool {
	return !server.IsZero() && !n.P2P.HasMet(server) && n.meet(ctx, server) == nil && n.P2P.HasMet(server)
}

// tryServers is like exchange, and chooses the servers.
func (n *Node) tryServers(ctx context.Context, op string, req *env.SendRequest) (*env.Outcome, error) {
	began := time.Now()
	deadline, _ := ctx.Deadline()
	target := choice.Target{Object: pointers.Key{GUID: req.Key, App: req.App}, Zone: req.Zone, Local: req.Local, Within: req.Within}
	selector := &choice.Selector{Call: n.chooser.Begin(target, choice.Message, deadline)}
	req.Object = true
	req.Choice, _ = selector.Choose(req.Raced)
	for {
		out, err := n.exchange(ctx, op, req, selector.IsBusy() && !req.Raced)
		isLate := time.Until(deadline) <= deadlineMargin(deadline.Sub(began))
		again := selector.End(resultOf(out, err, isLate)) && !isLate
		if again {
			req.Choice, again = selector.Choose(req.Raced)
		}
		if !again {
			return out, err
		}
	}
}

// resultOf returns what the end of a send says about its server, and which server has responded.
func resultOf(out *env.Outcome, err error, isLate bool) (result choice.Result, by idspace.ID) {
	switch {
	case err == nil && out.Error == "":
		return choice.Answered, out.Replica.Server
	case err == nil && !isLate: // A late error is that of the handler's expired context.
		return choice.Erred, out.Replica.Server
	case out != nil && out.Declined:
		return choice.Declined, out.Replica.Server
	case errors.Is(err, ErrClosed) || (err != nil && !errors.Is(err, ErrMaybeDelivered)):
		return choice.Abandoned, by
	case errors.Is(err, context.Canceled):
		return choice.Canceled, by
	case isLate:
		return choice.TimedOut, by
	}
	return choice.Unreachable, by
}

// Send routes a message and returns its reply. op names the call in errors and spans.
func (n *Node) Send(ctx context.Context, op string, req *env.SendRequest) (Delivery, error) {
	if err := checkMessage(op, req); err != nil {
		return Delivery{}, err
	}
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	out, err := n.exchange(ctx, op, req, false)
	return n.deliveryOf(op, req, out, err)
}

func checkMessage(op string, req *env.SendRequest) error {
	if err := CheckApp(op, pointers.Key{GUID: req.Key, App: req.App}); err != nil {
		return err
	}
	if len(req.Payload) > wire.MaxPayload {
		return &OpError{Op: op, ID: req.Key, Err: fmt.Errorf("%w: %d bytes, at most %d allowed", ErrPayloadTooLarge, len(req.Payload), wire.MaxPayload)}
	}
	return nil
}

// deliveryOf converts the results of exchange.
func (n *Node) deliveryOf(op string, req *env.SendRequest, out *env.Outcome, err error) (Delivery, error) {
	if err != nil {
		return Delivery{}, err
	}
	d := Delivery{Path: out.Path, RTT: out.RTT, Reply: out.Reply}
	d.Replica, err = n.ReplicaOf(out.Replica)
	if err != nil {
		return d, err
	}
	if out.Error != "" {
		return d, &OpError{Op: op, ID: req.Key, Err: HandlerError(out.Error)}
	}
	return d, nil
}

// replyGrace returns most of the margin that Submit keeps. A message in flight has nothing to
// report at its deadline, and its reply may still come in time.
func replyGrace(ctx context.Context, req *env.SendRequest) time.Duration {
	if req.Repeat {
		return 0
	}
	deadline, _ := ctx.Deadline()
	return deadlineMargin(time.Until(deadline)) * 9 / 10
}

// exchange is like Do for a message. If mayStream is set, it first tries the message stream to the
// chosen server. ctx must have a deadline.
func (n *Node) exchange(ctx context.Context, op string, req *env.SendRequest, mayStream bool) (*env.Outcome, error) {
	hasOneRecipient := (req.Object || req.Exact) && !req.Raced && !req.Repeat && len(req.Prefix) == 0
	req.Private, req.Signed = n.protection(ctx, req.App, hasOneRecipient)
	s := n.StartSpan(ctx, op, req.Key)
	if s.IsRecording() {
		req.Span = packSpan(s.SpanContext())
	}
	sent := false
	out, err := n.Complete(op, req.Key, func() (*env.Outcome, error) {
		if req.Object { // The server may have been removed while this node was off.
			if err := n.P2P.AwaitCaughtUp(ctx); err != nil {
				return nil, err
			}
		}
		if server := req.Choice.Server; mayStream && !server.Server.IsZero() && n.State() < StateLeft {
			out, err := n.P2P.MessageStreams.Send(ctx, server, req)
			if out != nil || err != nil {
				sent = true
				return out, err
			}
		}
		grace := replyGrace(ctx, req)
		pending, err := n.Submit(ctx, func(c env.Call, until mono.Time) env.Local {
			request := *req
			sent = true
			request.Call = c
			request.Deadline = until
			request.Grace = grace
			request.Payload = bytes.Clone(req.Payload) // A canceled call may return before the payload is sent.
			return &request
		})
		if err != nil {
			return nil, err
		}
		return pending.Wait(ctx)
	})
	s.End(out, err)
	if err != nil && out == nil && sent { // The context or the node has ended before the outcome.
		err = &OpError{Op: op, ID: req.Key, Err: fmt.Errorf("%w: %w", ErrMaybeDelivered, errors.Unwrap(err))}
	}
	return out, err
}
