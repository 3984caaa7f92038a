package tapestry

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"golang.org/x/sync/errgroup"
)

// Clients are in no routing table, so neither a message to a client's ID nor a multicast to a
// prefix leads to them. A client therefore publishes two objects (docs/protocol/membership.md
// §5.13): its own ID, and the first digit of its ID.

// clientsApp is the reserved application of the objects that list clients by their first digit.
const clientsApp AppID = "/tapestry/clients"

// presenceObjects is the number of objects that a client publishes about itself.
const presenceObjects = 2

func firstDigitOf(id ID) GUID { return GUID{id[0] & 0xf0} }

// presenceNode implements publisher.PresenceNode.
type presenceNode struct{ *Node }

func (n presenceNode) IsClient() bool { return n.overlay.IsClient() }

func (n presenceNode) PublishSelf(ctx context.Context, publish bool) error {
	var calls errgroup.Group
	for _, key := range [presenceObjects]pointers.Key{{GUID: n.id, App: string(peerApp)}, {GUID: firstDigitOf(n.id), App: string(clientsApp)}} {
		calls.Go(func() error {
			if publish {
				return n.publisher.PublishVolatile(ctx, "publish", key)
			}
			return n.publisher.UnpublishVolatile(ctx, "unpublish", key)
		})
	}
	return calls.Wait()
}

// sendExact sends a message to the node whose ID is req.Key. If there is no route, the node may be
// a client whose routers this node does not know, so sendExact looks them up and tries again.
func (n *Node) sendExact(ctx context.Context, req *env.SendRequest) (Delivery, error) {
	const op = "route to node"
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	req.Exact, req.Routers = true, n.overlay.RoutersOf(req.Key)
	d, err := n.send(ctx, op, req)
	if !errors.Is(err, ErrNoRoute) {
		return d, err
	}
	half, cancel := n.withTimeFraction(ctx, 0.5)
	defer cancel()
	if listed, _, _ := n.fanout.Clients(half, req.Key, string(peerApp)); !slices.Contains(listed, req.Key) {
		return d, err
	}
	found, _ := n.locate(half, req.Key, peerApp, []LocateOption{Fresh()}) // Without a result, err stands.
	i := slices.IndexFunc(found, func(r env.Replica) bool { return r.Server == req.Key && !bytes.Equal(r.Routers, req.Routers) })
	if i < 0 {
		return d, err
	}
	req.Routers = found[i].Routers
	return n.send(ctx, op, req)
}

// maxClientSends is the number of clients to which a multicast is sent concurrently.
const maxClientSends = 32

// sendToClients sends the clients under a prefix their copies of a multicast. It returns a function
// that waits for their replies and adds them to the outcome of the multicast among the members.
func (n *Node) sendToClients(ctx context.Context, to Prefix, app AppID, payload []byte) (addTo func(*env.Outcome)) {
	ctx, cancel := n.withTimeFraction(ctx, 0.9)
	var clients []ID
	var replies []Delivery
	var errs []error
	var incomplete string
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		listed, more, err := n.fanout.Clients(ctx, firstDigitOf(to.id), string(clientsApp))
		switch {
		case more:
			incomplete = "there are too many clients to reach by a prefix; address all nodes"
		case err != nil && !errors.Is(err, ErrNoHandler): // The first release cannot list them.
			incomplete = "the clients could not be listed"
		}
		clients = slices.DeleteFunc(listed, func(id ID) bool { return id == n.id || idspace.Hex.CommonPrefix(id, to.id) < to.digits })
		replies, errs = make([]Delivery, len(clients)), make([]error, len(clients))
		var calls errgroup.Group
		calls.SetLimit(maxClientSends)
		for i, id := range clients {
			calls.Go(func() error {
				replies[i], errs[i] = n.sendExact(ctx, &env.SendRequest{Key: id, App: string(app), Payload: payload, Prefix: to.id[:]})
				return nil
			})
		}
		_ = calls.Wait() // always nil
	}()
	return func(out *env.Outcome) {
		if out == nil {
			cancel()
		}
		<-done
		if out == nil {
			return
		}
		if incomplete != "" {
			addMissing(out, to, incomplete)
		}
		for i, id := range clients {
			addClientReply(out, id, replies[i].Reply, errs[i])
		}
	}
}

func addClientReply(out *env.Outcome, client ID, reply []byte, err error) {
	digits := idspace.Hex.Digits()
	switch {
	case err == nil:
		out.Spread.Reached++
		out.Spread.Handled++
		if len(reply) > 0 {
			out.Answers = append(out.Answers, reply)
			out.Sources = append(out.Sources, &wire.Source{Prefix: client[:], Digits: uint32(digits), Nodes: 1})
		}
	case errors.Is(err, ErrNoHandler), errors.As(err, new(HandlerError)):
		out.Spread.Reached++
	case !errors.Is(err, ErrNoRoute): // Otherwise the client is gone, and its pointers have yet to expire.
		addMissing(out, Prefix{client, digits}, "no answer in time")
	}
}

func addMissing(out *env.Outcome, part Prefix, why string) {
	out.Spread.Failed++
	if len(out.Unanswered) < wire.MaxUnanswered {
		out.Unanswered = append(out.Unanswered, &wire.Unanswered{Prefix: part.id[:], Digits: uint32(part.digits), Why: why})
	}
}
