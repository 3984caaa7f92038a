package tapestry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/service/fanout"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// MaxPayloadToAll is the size limit in bytes of a payload for [Node.RouteToAll].
const MaxPayloadToAll = MaxPayload - 1024

// RouteToAllTimeout is the maximum duration of a call of [Node.RouteToAll].
const RouteToAllTimeout = time.Minute

// RouteToAll sends payload to all servers of the object g of app, including this node if it is one.
// This provides publish-subscribe: a node subscribes to a topic by publishing it as an object.
// RouteToAll returns when all servers have responded, at ctx's deadline, or after
// [RouteToAllTimeout].
//
// Each server receives the message at most once, even if it restarts. Messages are not ordered, and
// the handlers' replies are discarded. The report counts every known server that has not confirmed
// the message as failed. Such a server still receives the message if it recovers within the limits
// of [WithRepairBuffer]. For up to two minutes, later calls do not wait for it, unless only its
// handler was slow. A server without a datastore refuses the retransmission of a message that was
// first sent before, or within a second after, its start, because it cannot rule out a duplicate.
//
// The cost is one message per server. If the object has more servers than its roots store (about
// 100; see [Limits]), the message is multicast to all nodes instead, and nodes that are not servers
// ignore it.
func (n *Node) RouteToAll(ctx context.Context, g GUID, app AppID, payload []byte) (MulticastReport, error) {
	const op = "route to all"
	if err := checkApp(op, pointers.Key{GUID: g, App: string(app)}); err != nil {
		return MulticastReport{}, err
	}
	if len(payload) > MaxPayloadToAll {
		return MulticastReport{}, &OpError{Op: op, ID: g, Err: fmt.Errorf("%w: %d bytes, at most %d allowed", ErrPayloadTooLarge, len(payload), MaxPayloadToAll)}
	}
	ctx, cancel := context.WithTimeout(ctx, RouteToAllTimeout)
	defer cancel()
	if err := n.admitJoined(ctx); err != nil {
		return MulticastReport{}, &OpError{Op: op, ID: g, Err: err}
	}
	defer n.life.calls.End(n.life.calls.Begin())
	payload = bytes.Clone(payload) // The payload may be resent after the call returns.
	all, err := n.fanout.Send(ctx, &wire.ServersMessage{Guid: g[:], App: string(app), Payload: payload})
	switch {
	case n.isClosed():
		err = ErrClosed
	case errors.Is(ctx.Err(), context.Canceled):
		err = ctx.Err()
	case errors.Is(err, fanout.ErrStopped):
		err = ErrLeft
	case errors.Is(err, fanout.ErrNoServers):
		err = ErrNotFound
	case errors.Is(err, context.DeadlineExceeded):
		err = ErrUnknown
	}
	if part := (*OpError)(nil); errors.As(err, &part) {
		err = part.Err
	}
	if err != nil {
		return MulticastReport{}, &OpError{Op: op, ID: g, Err: err}
	}
	return MulticastReport(all), nil
}

// The defaults of [WithRepairBuffer].
const (
	DefaultRepairTime  = time.Minute
	DefaultRepairBytes = 64 << 20
)

// WithRepairBuffer limits the messages that [Node.RouteToAll] keeps for servers that have not
// confirmed them. A message is kept for keep, at most ten minutes, after its call has returned. It
// takes the size of its payload plus about 1 KiB. Above a total of bytes, the oldest messages are
// dropped. If either limit is zero, no message is kept.
//
// The buffer is in memory, so it does not survive a restart of the sender.
func WithRepairBuffer(keep time.Duration, bytes int) Option {
	return func(s *settings) error {
		if keep < 0 || keep > fanout.MaxRepairTime || bytes < 0 {
			return fmt.Errorf("WithRepairBuffer(%v, %d): want a time from 0 to %v, and 0 or more bytes", keep, bytes, fanout.MaxRepairTime)
		}
		s.repairTime, s.repairBytes = keep, bytes
		return nil
	}
}

func (n *Node) openFanout(ctx context.Context) (*fanout.Service, error) {
	s, err := fanout.Open(ctx, fanoutNode{n}, fanout.Config{
		Self: n.id, Datastore: n.settings.store, Prefix: n.storeKey("received"),
		RepairTime: n.settings.repairTime, RepairBytes: n.settings.repairBytes,
	})
	if err != nil {
		return nil, datastoreError(err)
	}
	return s, nil
}

// The reserved applications of RouteToAll (docs/protocol/extensions.md §7.12).
const (
	serversApp   AppID = "/tapestry/servers"
	toServersApp AppID = "/tapestry/to-servers"
)

// fanoutNode implements fanout.Node.
type fanoutNode struct{ *Node }

// Quorum derives the read quorum from the write quorum: a published object is on at least acks
// roots, so any roots-acks+1 roots together know all servers.
func (n fanoutNode) Quorum() (roots, quorum int) {
	return n.settings.roots, n.settings.roots - n.settings.acks + 1
}

func (n fanoutNode) QueryServers(ctx context.Context, salt int, m *wire.ServersRequest) (*wire.ServersReply, error) {
	d, err := n.query(ctx, idspace.Hex.Salted(wire.ID(m.Guid), salt, n.settings.roots), serversApp, wire.Pack(m))
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.ServersReply))
}

func (n fanoutNode) SendToServer(ctx context.Context, to ID, m *wire.ServersMessage) (*wire.ServersAnswer, error) {
	d, err := n.sendTo(ctx, to, toServersApp, wire.Pack(m))
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.ServersAnswer))
}

func (n fanoutNode) SendToSubtree(ctx context.Context, subtree *wire.Unanswered, m *wire.ServersMessage) (*wire.ServersAnswer, []*wire.Unanswered, error) {
	out, err := n.multicast(ctx, "gather", Prefix{wire.ID(subtree.Prefix), int(subtree.Digits)}, toServersApp, wire.Pack(m))
	if err != nil {
		return nil, nil, err
	}
	return fanout.AnswerOf(subtree, out)
}

func (fanoutNode) Busy(err error) bool { return errors.Is(err, ErrBusy) }

func (fanoutNode) Undelivered(err error) bool {
	return errors.Is(err, ErrNoRoute) || errors.Is(err, ErrBusy) || errors.Is(err, ErrUnknown)
}

// Permanent reports whether err is permanent: this node is not a member, the peer's release does
// not support RouteToAll, or the peer cannot rule out a duplicate.
func (fanoutNode) Permanent(err error) bool {
	return errors.Is(err, HandlerError(fanout.ErrMaybeDuplicate.Error())) ||
		errors.Is(err, ErrNotJoined) || errors.Is(err, ErrClosed) || errors.Is(err, ErrNoHandler)
}

// handleServersQuery replies with the servers of an object, if this node is one of its roots.
func (n *Node) handleServersQuery(_ context.Context, in p2p.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.ServersRequest))
	if err != nil {
		return nil, err
	}
	var reply *wire.ServersReply
	n.overlay.Inspect(func(core *node.Node) {
		var root bool
		if reply, root = fanout.ServersOf(core, in.Key, m); !root {
			err = ErrNotJoined
		}
	})
	return wire.Pack(reply), err
}

// handleRouteToAll passes a RouteToAll message to the application, if this node serves the object.
func (n *Node) handleRouteToAll(ctx context.Context, in p2p.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.ServersMessage))
	if err != nil {
		return nil, err
	}
	key := pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
	if !n.publisher.Serves(key) {
		return wire.Pack(new(wire.ServersAnswer)), nil
	}
	message := in
	message.App, message.GUID, message.Key, message.Payload, message.Multicast = m.App, key.GUID, key.GUID, m.Payload, true
	message.ID = m.Id
	answer, err := n.fanout.Receive(ctx, in.From, m, func(ctx context.Context) error { return n.overlay.DeliverNested(ctx, message) })
	return wire.Pack(answer), err
}
