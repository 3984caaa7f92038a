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

// MulticastReport says how many nodes a multicast has reached.
type MulticastReport struct {
	Reached int // nodes that got the message, this one included if it is under the prefix
	Handled int // those of them whose handler returned no error
	// Failed counts parts of the overlay that did not answer. How many nodes they have is not
	// known, and some of these may have got the message.
	Failed int
}

// Multicast sends payload to all nodes under a prefix, this one included. It returns when all have
// answered or the deadline has passed.
//
// Each node gets the message once, over links that exist already. That takes about as many messages
// as there are nodes, and as many answers. The report counts the handlers that returned no error,
// but their replies are not sent back. A node without a handler for app counts as reached. Clients
// (ModeClient) do not get the message, except this node if it is one.
func (n *Node) Multicast(ctx context.Context, to Prefix, app AppID, payload []byte) (MulticastReport, error) {
	out, err := n.spread(ctx, "multicast", to, app, payload)
	if err != nil {
		return MulticastReport{}, err
	}
	return MulticastReport{Reached: out.Spread.Reached, Handled: out.Spread.Handled, Failed: out.Spread.Failed}, nil
}

// spread sends a message to all nodes under a prefix. If op is "gather", their replies come back.
func (n *Node) spread(ctx context.Context, op string, to Prefix, app AppID, payload []byte) (*env.Outcome, error) {
	if err := checkApp(op, pointers.Key{App: string(app)}); err != nil {
		return nil, err
	}
	if len(payload) > MaxPayload {
		return nil, &OpError{Op: op, Err: ErrPayloadTooLarge}
	}
	payload = bytes.Clone(payload) // a canceled call may return before it is sent
	return n.do(ctx, op, ID{}, func(c env.Call, until mono.Time) env.Local {
		return &env.MulticastRequest{
			Call: c, Prefix: to.id, Digits: to.digits, App: string(app), Payload: payload,
			Signed: n.settings.signed, Question: op == "gather", Deadline: until,
		}
	})
}

// MaxPayloadToAll is the most bytes that RouteToAll sends.
const MaxPayloadToAll = MaxPayload - 1024

// RouteToAllTimeout is the longest that RouteToAll takes.
const RouteToAllTimeout = time.Minute

// RouteToAll sends payload to all servers of g that have published it for app, this node included:
// publishing is subscribing. It returns when all have answered, at the deadline, or after a minute.
//
// Each server gets the message once. One that does not answer two tries counts as failed, and gets
// the message later if it comes back within a minute; for up to two minutes, later messages do not
// wait for it, unless only its handler was slow. Only the report says what became of a message, and
// there are no replies. Messages may arrive in another order than they were sent.
//
// That takes one message for each server. Of an object with very many servers, some 100 unless
// WithLimits says otherwise, the overlay does not know all: then the message goes to all nodes, and
// those that are no servers ignore it.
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
	payload = bytes.Clone(payload) // it may be sent after the call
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

// The applications of messages to all servers of an object (docs/protocol/extensions.md §7.12).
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

func (n fanoutNode) AskForServers(ctx context.Context, salt int, m *wire.ServersRequest) (*wire.ServersReply, error) {
	d, err := n.Query(ctx, idspace.Hex.Salted(wire.ID(m.Guid), salt, n.settings.roots), serversApp, wire.Pack(m))
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.ServersReply))
}

func (n fanoutNode) TellServer(ctx context.Context, to ID, m *wire.ServersMessage) (*wire.ServersAnswer, error) {
	d, err := n.RouteToNode(ctx, to, toServersApp, wire.Pack(m), Exactly)
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.ServersAnswer))
}

func (n fanoutNode) TellPart(ctx context.Context, subtree *wire.Unanswered, m *wire.ServersMessage) (*wire.ServersAnswer, []*wire.Unanswered, error) {
	out, err := n.spread(ctx, "gather", Prefix{wire.ID(subtree.Prefix), int(subtree.Digits)}, toServersApp, wire.Pack(m))
	if err != nil {
		return nil, nil, err
	}
	return fanout.AnswerOf(subtree, out)
}

func (fanoutNode) Busy(err error) bool { return errors.Is(err, ErrBusy) }

// Hopeless reports whether this node is not a member, or the peer runs a release that has no
// handler for RouteToAll.
func (fanoutNode) Hopeless(err error) bool {
	return errors.Is(err, ErrNotJoined) || errors.Is(err, ErrClosed) || errors.Is(err, ErrNoHandler)
}

// answerServers lists the servers of an object if this node is a root of it.
func (n *Node) answerServers(_ context.Context, in p2p.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.ServersRequest))
	if err != nil {
		return nil, err
	}
	var reply *wire.ServersReply
	n.world.Inspect(func(core *node.Node) {
		var root bool
		if reply, root = fanout.ServersOf(core, in.Key, m); !root {
			err = ErrNotJoined
		}
	})
	return wire.Pack(reply), err
}

// deliverToServer gives a message to its application if this node serves the object.
func (n *Node) deliverToServer(ctx context.Context, in p2p.Inbound) ([]byte, error) {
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
	answer, err := n.fanout.AsServer(ctx, n.id, in.From, m, func(ctx context.Context) error { return n.world.HandOn(ctx, message) })
	return wire.Pack(answer), err
}

// Merger makes one answer of two. The result must not depend on the order in which answers are
// merged, and must have at most MaxPayload bytes. Package aggregate has mergers for the usual
// questions.
type Merger interface {
	Merge(a, b []byte) ([]byte, error)
}

// HandleMerge sets how this node merges answers to the questions of an application (Gather) and its
// merged values (MergeValue); nil removes that.
func (n *Node) HandleMerge(app AppID, m Merger) {
	if m == nil {
		n.world.HandleMerge(string(app), nil)
		return
	}
	n.world.HandleMerge(string(app), m.Merge)
}

// Gathered is what all nodes together have answered.
type Gathered struct {
	Answer  []byte        // the merged answers, nil if there are none
	Nodes   int           // nodes whose handlers returned no error: their answers are in Answer
	Reached int           // nodes that got the question
	Failed  int           // parts of the overlay whose answers are missing
	Missing []Missing     // the first 64 of these parts
	Age     time.Duration // how long ago the answers were gathered (MaxAge)
}

// Missing is a part of the overlay whose answers are missing. It may have one node or many.
type Missing struct {
	Prefix Prefix `json:"prefix"` // of its nodes
	Reason string `json:"reason"`
}

// GatherOption is an option of Gather.
type GatherOption func(*gatherOptions)

type gatherOptions struct{ maxAge time.Duration }

// MaxAge lets Gather return what another node has gathered for the same question a moment ago. So
// many nodes that ask the same cost little more than one.
func MaxAge(d time.Duration) GatherOption {
	return func(o *gatherOptions) { o.maxAge = d }
}

// Gather asks all nodes under a prefix a question, this one included, and returns one answer. Each
// node's Handler for app gets the question as a Message, and its reply is the node's answer. An
// empty reply says nothing, but the node counts.
//
// Nodes on the way merge the answers of their part of the overlay (HandleMerge), so that a node
// gets a few answers however many nodes there are. A node without a Merger sends them on as they
// are, as long as they fit into a message. This node must have one.
//
// Each node is counted at most once. Gather returns when all have answered, or shortly before the
// deadline. Then some parts may be missing. Nodes of the first release do not answer, and clients
// (ModeClient) are not asked, except this node if it is one. The nodes are not asked at the same
// instant.
func (n *Node) Gather(ctx context.Context, to Prefix, app AppID, question []byte, opts ...GatherOption) (Gathered, error) {
	var o gatherOptions
	for _, opt := range opts {
		opt(&o)
	}
	if n.world.MergerOf(string(app)) == nil {
		return Gathered{}, &OpError{Op: "gather", Err: fmt.Errorf("%w: HandleMerge(%q, …) was not called", ErrNoHandler, app)}
	}
	ctx, cancel := n.limit(ctx)
	defer cancel()
	if o.maxAge > 0 {
		deadline, _ := ctx.Deadline()
		half, cancel := context.WithTimeout(ctx, time.Until(deadline)/2) // the rest is for asking all nodes
		g, err := n.gathered(half, to, app, question, o.maxAge)
		if cancel(); err == nil {
			return g, nil
		}
	}
	return n.gather(ctx, to, app, question)
}

// gather asks the nodes itself.
func (n *Node) gather(ctx context.Context, to Prefix, app AppID, question []byte) (Gathered, error) {
	out, err := n.spread(ctx, "gather", to, app, question)
	if err != nil {
		return Gathered{}, err
	}
	g := Gathered{Nodes: out.Spread.Handled, Reached: out.Spread.Reached, Failed: out.Spread.Failed, Missing: missingOf(out.Unanswered)}
	if merge := n.world.MergerOf(string(app)); merge != nil && len(out.Answers) > 0 {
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

// gatherApp is the application under which the root of a question answers it.
const gatherApp AppID = "/tapestry/gather"

// gatherCacheSize is how many answers a root remembers.
const gatherCacheSize = 128

// gathered asks the root of the question, which remembers what it has gathered.
func (n *Node) gathered(ctx context.Context, to Prefix, app AppID, question []byte, maxAge time.Duration) (Gathered, error) {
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

// answerGathered answers a question as its root.
func (n *Node) answerGathered(ctx context.Context, in p2p.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.GatherRequest))
	if err != nil {
		return nil, err
	}
	maxAge := time.Duration(min(m.MaxAgeMs, uint64(time.Hour/time.Millisecond))) * time.Millisecond
	m.MaxAgeMs = 0
	to, err := PrefixOf(ID(m.Prefix), int(m.Digits))
	if err != nil || n.world.MergerOf(m.App) == nil {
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
