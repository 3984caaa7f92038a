package tapestry

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A Merger combines two replies or values into one. Merge must be commutative and associative, and
// its result must not exceed [MaxPayload] bytes. Package aggregate provides mergers for common
// cases.
type Merger interface {
	Merge(a, b []byte) ([]byte, error)
}

// HandleMerge sets the Merger that this node uses for app in [Node.Gather] and [Node.MergeValue]. A
// nil Merger removes it.
func (n *Node) HandleMerge(app AppID, m Merger) {
	if w, ok := m.(Weigher); ok {
		n.weighers.Store(app, w)
	} else {
		n.weighers.Delete(app)
	}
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
	Failed  int           // subtrees of the overlay that did not respond, or whose replies were invalid
	Missing []Missing     // the first 64 of those subtrees
	Age     time.Duration // age of a cached result; see MaxAge
}

// Missing describes a subtree of the overlay that did not respond, or whose reply the Merger
// rejected. It may contain one node or many. If Prefix has all digits, it is the ID of one node.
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
// A reply that the Merger rejects is left out, and Gathered.Missing names its node. Each node is
// counted at most once. The result is not a consistent snapshot, because nodes are
// queried at different times. Clients are queried as for [Node.Multicast]. Nodes of the first
// release do not reply.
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
	defer n.life.calls.End(n.life.calls.Begin())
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
	g := Gathered{Nodes: out.Spread.Handled, Reached: out.Spread.Reached, Failed: out.Spread.Failed}
	merge := n.overlay.MergerOf(string(app))
	if merge == nil {
		return Gathered{}, &OpError{Op: "gather", Err: ErrNoHandler} // The Merger was removed meanwhile.
	}
	var rejected map[int]string
	g.Answer, rejected = p2p.MergeValid(merge, out.Answers, out.Sources)
	for _, i := range slices.Sorted(maps.Keys(rejected)) {
		from := out.Sources[i]
		g.Nodes, g.Failed = max(0, g.Nodes-int(from.Nodes)), g.Failed+1
		if len(out.Unanswered) < wire.MaxUnanswered {
			out.Unanswered = append(out.Unanswered, &wire.Unanswered{Prefix: from.Prefix, Digits: from.Digits, Why: rejected[i]})
		}
	}
	g.Missing = missingOf(out.Unanswered)
	if len(rejected) > 1 && len(rejected) == len(out.Answers) { // This node's Merger is at fault.
		return g, &OpError{Op: "gather", Err: errors.New(rejected[0])}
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
