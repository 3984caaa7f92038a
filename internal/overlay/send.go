package overlay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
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

// SendToObject sends a message to a server of the object req.Key. The core chooses the server,
// unless the object is busy.
func (n *Node) SendToObject(ctx context.Context, req *env.SendRequest) (Delivery, error) {
	const op = "route to object"
	req.Object = true
	if req.Raced {
		return n.Send(ctx, op, req)
	}
	choice := n.chooser.Choose(target{Object: pointers.Key{GUID: req.Key, App: req.App}, Zone: req.Zone, Local: req.Local})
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

// Send routes a message and returns its reply. op names the call in errors and spans.
func (n *Node) Send(ctx context.Context, op string, req *env.SendRequest) (Delivery, error) {
	return n.sendVia(ctx, op, req, env.Replica{})
}

// sendVia is like Send, but first tries the message stream to server, unless that is zero.
func (n *Node) sendVia(ctx context.Context, op string, req *env.SendRequest, server env.Replica) (Delivery, error) {
	if err := CheckApp(op, pointers.Key{GUID: req.Key, App: req.App}); err != nil {
		return Delivery{}, err
	}
	if len(req.Payload) > wire.MaxPayload {
		return Delivery{}, &OpError{Op: op, ID: req.Key, Err: payloadError(req.Payload)}
	}
	req.Signed = n.Signed
	out, err := n.exchange(ctx, op, req, server)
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

// exchange is like Do for a message, which it routes unless the stream to server takes it.
func (n *Node) exchange(ctx context.Context, op string, req *env.SendRequest, server env.Replica) (*env.Outcome, error) {
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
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
		if !server.Server.IsZero() && n.State() < StateLeft {
			out, err := n.P2P.MessageStreams.Send(ctx, server, req)
			if out != nil || err != nil {
				sent = true
				return out, err
			}
		}
		pending, err := n.Submit(ctx, func(c env.Call, until mono.Time) env.Local {
			request := *req
			sent = true
			request.Call = c
			request.Deadline = until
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
