package overlay

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/p2p/rejoin"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// PeerApp is the reserved application under which a peer that is in no routing table is published
// by its ID. Package peers handles its messages.
const PeerApp = pointers.PeerApp

// clientsApp is the reserved application of the objects that list clients by their first digit,
// and by their IP network.
const clientsApp = pointers.ClientsApp

// PresenceKeys returns the objects that a client publishes about itself: its ID, and the first
// digit of its ID (docs/protocol/membership.md §5.13). Clients are in no routing table, so
// otherwise neither a message to that ID nor a multicast to a prefix would lead to them.
func (n *Node) PresenceKeys() []pointers.Key {
	return []pointers.Key{{GUID: n.Self, App: PeerApp}, firstDigitKey(n.Self)}
}

func firstDigitKey(id idspace.ID) pointers.Key {
	return pointers.Key{GUID: idspace.ID{id[0] & 0xf0}, App: clientsApp}
}

// NetworkKey returns the object that lists the clients in this client's IP network. It is zero for
// a member, and unknown during an outage.
func (n *Node) NetworkKey() (key pointers.Key, known bool) {
	if !n.P2P.IsClient() || n.P2P.CutOff() {
		return key, !n.P2P.CutOff()
	}
	network := n.P2P.ObservedNetwork()
	return pointers.Key{GUID: idspace.Hash([]byte(network.String())), App: clientsApp}, network.IsValid()
}

// FindLocalPeers looks up the clients that publish a NetworkKey, and passes them to the host.
func (n *Node) FindLocalPeers(ctx context.Context, key pointers.Key) {
	found, _ := n.Locate(ctx, key, Lookup{All: true, Limit: rejoin.MaxLocalPeers / 2}) // The caller repeats it.
	var ids []idspace.ID
	for _, r := range found {
		ids = append(ids, r.Server)
	}
	n.P2P.Recovery.AddLocalPeers(ids)
}

// clientsOf returns the clients that serve an object, according to a quorum of its roots. more
// reports that the object has more servers than the roots list.
func (n *Node) clientsOf(ctx context.Context, object pointers.Key) (ids []idspace.ID, more bool, err error) {
	q := QueryServers(ctx, n, object, DefaultTimeout)
	defer q.Stop()
	<-q.Decided
	replies, err := q.Results()
	if len(replies) < n.ReadQuorum() {
		return nil, false, cmp.Or(err, context.DeadlineExceeded)
	}
	for _, r := range replies {
		ids = append(ids, wire.IDs(r.Clients)...)
		more = more || r.More
	}
	return slices.Compact(slices.SortedFunc(slices.Values(ids), idspace.Compare)), more, nil
}

// sendExact sends a message to the node whose ID is req.Key. If there is no route, the node may be
// a client whose routers this node does not know, so sendExact looks them up and tries again.
func (n *Node) sendExact(ctx context.Context, req *env.SendRequest) (Delivery, error) {
	const op = "route to node"
	if err := checkMessage(op, req); err != nil {
		return Delivery{}, err
	}
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	req.Exact = true
	private, _ := n.protection(ctx, req.App, len(req.Prefix) == 0)
	if private {
		if err := n.meet(ctx, req.Key); err != nil {
			return Delivery{}, err
		}
	}
	req.Routers = n.P2P.RoutersOf(req.Key)
	out, err := n.exchange(ctx, op, req, false)
	d, err := n.deliveryOf(op, req, out, err)
	if !errors.Is(err, ErrNoRoute) {
		return d, err
	}
	half, cancel := n.WithTimeFraction(ctx, 0.5)
	defer cancel()
	presence := pointers.Key{GUID: req.Key, App: PeerApp}
	listed, _, _ := n.clientsOf(half, presence)
	if !slices.Contains(listed, req.Key) {
		return d, err
	}
	found, _ := n.Locate(half, presence, Lookup{Fresh: true, Prompt: true}) // Without a result, err stands.
	i := slices.IndexFunc(found, func(r env.Replica) bool { return r.Server == req.Key && !bytes.Equal(r.Routers, req.Routers) })
	if i < 0 {
		return d, err
	}
	req.Routers = found[i].Routers
	return n.Send(ctx, op, req)
}

// maxClientSends is the number of clients to which a multicast is sent concurrently.
const maxClientSends = 32

// sendToClients sends the clients under a prefix their copies of a multicast. It returns a function
// that waits for their replies and adds them to the outcome of the multicast among the members.
func (n *Node) sendToClients(ctx context.Context, to Prefix, app string, payload []byte) (addTo func(*env.Outcome)) {
	ctx, cancel := n.WithTimeFraction(ctx, 0.9)
	var clients []idspace.ID
	var replies []Delivery
	var errs []error
	var incomplete string
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		listed, more, err := n.clientsOf(ctx, firstDigitKey(to.ID))
		switch {
		case more:
			incomplete = "there are too many clients to reach by a prefix; address all nodes"
		case err != nil && !errors.Is(err, ErrNoHandler): // The root has not registered its handlers yet.
			incomplete = "the clients could not be listed"
		}
		clients = slices.DeleteFunc(listed, func(id idspace.ID) bool { return id == n.Self || idspace.Hex.CommonPrefix(id, to.ID) < to.Digits })
		replies = make([]Delivery, len(clients))
		errs = make([]error, len(clients))
		var calls errgroup.Group
		calls.SetLimit(maxClientSends)
		for i, id := range clients {
			calls.Go(func() error {
				replies[i], errs[i] = n.sendExact(ctx, &env.SendRequest{Key: id, App: app, Payload: payload, Prefix: to.ID[:]})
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

func addClientReply(out *env.Outcome, client idspace.ID, reply []byte, err error) {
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
		out.Unanswered = append(out.Unanswered, &wire.Unanswered{Prefix: part.ID[:], Digits: uint32(part.Digits), Why: why})
	}
}
