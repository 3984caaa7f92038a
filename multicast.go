package tapestry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/service/fanout"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A MulticastReport is the result of [Node.Multicast] or [Node.RouteToAll].
type MulticastReport struct {
	Reached int // nodes that received the message, including this node if it is a recipient
	Handled int // nodes whose handler returned no error
	// Failed counts the subtrees of the overlay that did not respond, and for RouteToAll also the
	// individual servers. A subtree has an unknown number of nodes, some of which may have received
	// the message.
	Failed int
}

// Multicast sends payload to all nodes whose IDs have the prefix to, including this node. It
// returns when all have responded, or at the deadline.
//
// Each node receives the message once, over existing links, at a cost of about one message and one
// acknowledgement per node. The handlers' replies are discarded; use [Node.Gather] to collect them.
// A node without a handler for app counts as reached. Clients (see [Mode]) other than the sender do
// not receive the message.
func (n *Node) Multicast(ctx context.Context, to Prefix, app AppID, payload []byte) (MulticastReport, error) {
	out, err := n.multicast(ctx, "multicast", to, app, payload)
	if err != nil {
		return MulticastReport{}, err
	}
	return MulticastReport{Reached: out.Spread.Reached, Handled: out.Spread.Handled, Failed: out.Spread.Failed}, nil
}

// multicast sends a message to all nodes under a prefix. If op is "gather", the outcome includes
// their replies.
func (n *Node) multicast(ctx context.Context, op string, to Prefix, app AppID, payload []byte) (*env.Outcome, error) {
	if err := checkApp(op, pointers.Key{App: string(app)}); err != nil {
		return nil, err
	}
	if len(payload) > MaxPayload {
		return nil, &OpError{Op: op, Err: ErrPayloadTooLarge}
	}
	payload = bytes.Clone(payload) // A canceled call may return before the payload is sent.
	return n.do(ctx, op, ID{}, func(c env.Call, until mono.Time) env.Local {
		return &env.MulticastRequest{
			Call: c, Prefix: to.id, Digits: to.digits, App: string(app), Payload: payload,
			Signed: n.settings.signed, Question: op == "gather", Deadline: until,
		}
	})
}

// MaxPayloadToAll is the size limit in bytes of a payload for [Node.RouteToAll].
const MaxPayloadToAll = MaxPayload - 1024

// RouteToAllTimeout is the maximum duration of a call of [Node.RouteToAll].
const RouteToAllTimeout = time.Minute

// RouteToAll sends payload to all servers of the object g of app, including this node if it is one.
// This provides publish-subscribe: a node subscribes to a topic by publishing it as an object.
// RouteToAll returns when all servers have responded, at ctx's deadline, or after
// [RouteToAllTimeout].
//
// Each server receives the message at most once. Messages are not ordered, and the handlers'
// replies are discarded. A server that misses two attempts is reported as failed, but still
// receives the message if it recovers within a minute. For up to two minutes, later calls do not
// wait for that server, unless only its handler was slow.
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
	payload = bytes.Clone(payload) // The payload may be resent after the call returns.
	all, err := n.fanout.Send(ctx, &wire.ServersMessage{Guid: g[:], App: string(app), Payload: payload})
	switch {
	case n.isClosed():
		err = ErrClosed
	case errors.Is(ctx.Err(), context.Canceled):
		err = ctx.Err()
	case errors.Is(err, fanout.ErrStopped):
		err = ErrNotJoined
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
	d, err := n.Query(ctx, idspace.Hex.Salted(wire.ID(m.Guid), salt, n.settings.roots), serversApp, wire.Pack(m))
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.ServersReply))
}

func (n fanoutNode) SendToServer(ctx context.Context, to ID, m *wire.ServersMessage) (*wire.ServersAnswer, error) {
	d, err := n.RouteToNode(ctx, to, toServersApp, wire.Pack(m), Exactly)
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

// Permanent reports whether err is permanent: this node is not a member, or the peer's release does
// not support RouteToAll.
func (fanoutNode) Permanent(err error) bool {
	return errors.Is(err, ErrNotJoined) || errors.Is(err, ErrClosed) || errors.Is(err, ErrNoHandler)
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
	answer, err := n.fanout.Receive(ctx, n.id, in.From, m, func(ctx context.Context) error { return n.overlay.DeliverNested(ctx, message) })
	return wire.Pack(answer), err
}

// A Merger combines two replies or values into one. Merge must be commutative and associative, and
// its result must not exceed [MaxPayload] bytes. Package aggregate provides mergers for common
// cases.
type Merger interface {
	Merge(a, b []byte) ([]byte, error)
}

// HandleMerge sets the Merger that this node uses for app in [Node.Gather] and [Node.MergeValue]. A
// nil Merger removes it.
func (n *Node) HandleMerge(app AppID, m Merger) {
	if m == nil {
		n.overlay.HandleMerge(string(app), nil)
		return
	}
	n.overlay.HandleMerge(string(app), m.Merge)
}

// Gathered is the result of [Node.Gather].
type Gathered struct {
	Answer  []byte        // the merged replies, or nil if there are none
	Nodes   int           // nodes whose handler succeeded, and whose replies Answer includes
	Reached int           // nodes that received the query
	Failed  int           // subtrees of the overlay that did not respond
	Missing []Missing     // the first 64 of those subtrees
	Age     time.Duration // age of a cached result; see MaxAge
}

// Missing describes a subtree of the overlay that did not respond. It may contain one node or many.
type Missing struct {
	Prefix Prefix `json:"prefix"` // common ID prefix of the subtree's nodes
	Reason string `json:"reason"`
}

// A GatherOption configures [Node.Gather] or [Node.Nodes].
type GatherOption func(*gatherOptions)

type gatherOptions struct{ maxAge time.Duration }

// MaxAge allows a cached result for the same query if it is no older than d. The cache is shared
// across the overlay, so many nodes that make the same query cost little more than one.
func MaxAge(d time.Duration) GatherOption {
	return func(o *gatherOptions) { o.maxAge = d }
}

// Gather sends a query to all nodes whose IDs have the prefix to, including this node, and returns
// their merged replies. Each node's [Handler] for app receives question as a message. A node that
// returns an empty reply is counted, but contributes nothing.
//
// Replies are merged on the way up the multicast tree, so each node receives only a few, however
// large the overlay. The calling node must have a [Merger] for app; see [Node.HandleMerge]. An
// inner node without one forwards the replies unmerged, as long as they fit in a message.
//
// Gather returns when all nodes have replied, or shortly before the deadline with a partial result.
// Each node is counted at most once. The result is not a consistent snapshot, because nodes are
// queried at different times. Clients (see [Mode]) other than the caller are not queried, and nodes
// of the first release do not reply.
func (n *Node) Gather(ctx context.Context, to Prefix, app AppID, question []byte, opts ...GatherOption) (Gathered, error) {
	var o gatherOptions
	for _, opt := range opts {
		opt(&o)
	}
	if n.overlay.MergerOf(string(app)) == nil {
		return Gathered{}, &OpError{Op: "gather", Err: fmt.Errorf("%w: HandleMerge(%q, …) was not called", ErrNoHandler, app)}
	}
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	if o.maxAge > 0 {
		deadline, _ := ctx.Deadline()
		// Keep half of the time for an uncached query.
		half, cancel := context.WithTimeout(ctx, time.Until(deadline)/2)
		g, err := n.gatherCached(half, to, app, question, o.maxAge)
		cancel()
		if err == nil {
			return g, nil
		}
	}
	return n.gather(ctx, to, app, question)
}

// gather queries the nodes directly, without the cache.
func (n *Node) gather(ctx context.Context, to Prefix, app AppID, question []byte) (Gathered, error) {
	out, err := n.multicast(ctx, "gather", to, app, question)
	if err != nil {
		return Gathered{}, err
	}
	g := Gathered{Nodes: out.Spread.Handled, Reached: out.Spread.Reached, Failed: out.Spread.Failed, Missing: missingOf(out.Unanswered)}
	if merge := n.overlay.MergerOf(string(app)); merge != nil && len(out.Answers) > 0 {
		if g.Answer, err = merge(out.Answers); err != nil {
			return g, &OpError{Op: "gather", Err: err}
		}
	}
	return g, nil
}

func missingOf(parts []*wire.Unanswered) (missing []Missing) {
	for _, u := range parts {
		if prefix, err := PrefixOf(ID(u.Prefix), int(u.Digits)); err == nil {
			missing = append(missing, Missing{prefix, u.Why})
		}
	}
	return missing
}

// gatherApp is the reserved application for cached Gather queries.
const gatherApp AppID = "/tapestry/gather"

// gatherCacheSize is the number of Gather results that a node caches.
const gatherCacheSize = 128

// gatherCached sends a query to the root of the query's hash, which caches the result for all
// requesters.
func (n *Node) gatherCached(ctx context.Context, to Prefix, app AppID, question []byte, maxAge time.Duration) (Gathered, error) {
	m := &wire.GatherRequest{Prefix: to.id[:], Digits: uint32(to.digits), App: string(app), Payload: question}
	key := idspace.Hash(wire.Pack(m))
	m.MaxAgeMs = uint64(maxAge.Milliseconds())
	d, err := n.RouteToNode(ctx, key, gatherApp, wire.Pack(m), Surrogate)
	if err != nil {
		return Gathered{}, err
	}
	r, err := wire.Unpack(d.Reply, new(wire.GatherReply))
	if err != nil {
		return Gathered{}, err
	}
	return Gathered{
		Answer: r.Answer, Nodes: int(r.Handled), Reached: int(r.Reached), Failed: int(r.Failed), Missing: missingOf(r.Unanswered),
		Age: time.Duration(r.AgeMs) * time.Millisecond,
	}, nil
}

// handleGather serves gatherCached: it replies from the cache, or runs the query and caches the
// result.
func (n *Node) handleGather(ctx context.Context, in p2p.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.GatherRequest))
	if err != nil {
		return nil, err
	}
	maxAge := time.Duration(min(m.MaxAgeMs, uint64(time.Hour/time.Millisecond))) * time.Millisecond
	m.MaxAgeMs = 0
	to, err := PrefixOf(ID(m.Prefix), int(m.Digits))
	if err != nil || n.overlay.MergerOf(m.App) == nil {
		return nil, errors.Join(err, ErrNoHandler)
	}
	g, age, err := n.gatherCache.Get(ctx, idspace.Hash(wire.Pack(m)).String(), maxAge, func(ctx context.Context) (Gathered, error) {
		return n.gather(ctx, to, AppID(m.App), m.Payload)
	})
	if err != nil {
		return nil, err
	}
	r := &wire.GatherReply{
		Answer: g.Answer, Reached: uint32(g.Reached), Handled: uint32(g.Nodes), Failed: uint32(g.Failed), AgeMs: uint64(age.Milliseconds()),
	}
	for _, part := range g.Missing {
		r.Unanswered = append(r.Unanswered, &wire.Unanswered{Prefix: part.Prefix.id[:], Digits: uint32(part.Prefix.digits), Why: part.Reason})
	}
	return wire.Pack(r), nil
}
