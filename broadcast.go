package tapestry

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/fanout"
	"github.com/tapestry-dolr/tapestry/internal/feature/nodes"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// A MulticastReport is the result of [Node.Multicast] or [Node.RouteToAll].
type MulticastReport struct {
	Reached int // nodes that received the message, including this node if it is a recipient
	Handled int // nodes whose handler returned no error
	// Failed counts the subtrees of the overlay that did not respond, and for RouteToAll also the
	// individual servers. A subtree has an unknown number of nodes, some of which may have received
	// the message. See Multicast for members that cannot connect to each other. A node that may be
	// cut off from its overlay reports at least one (docs/library/calls.md#absent-or-unknown).
	Failed int
}

// Multicast sends payload to all nodes whose IDs have the prefix to, including this node. It
// returns when all have responded, or at the deadline.
//
// Each node receives the message once, over existing links, at a cost of about one message and one
// acknowledgement per node. The handlers' replies are discarded; use [Node.Gather] to collect them.
// A node without a handler for app counts as reached. Clients (see [Mode]) are included.
//
// A member that the forwarding member cannot connect to gets the message through a common neighbor.
// It counts as failed for a few minutes after it has stopped.
func (n *Node) Multicast(ctx context.Context, to Prefix, app AppID, payload []byte) (MulticastReport, error) {
	defer overlayOf(n).Calls.End(overlayOf(n).Calls.Begin())
	out, err := overlayOf(n).Multicast(ctx, to.internal(), string(app), payload)
	if err != nil {
		return MulticastReport{}, publicError(err)
	}
	return MulticastReport{Reached: out.Spread.Reached, Handled: out.Spread.Handled, Failed: out.Spread.Failed}, nil
}

// MaxPayloadToAll is the size limit in bytes of a payload for [Node.RouteToAll].
const MaxPayloadToAll = MaxPayload - 1024

// RouteToAllTimeout, one minute, is the maximum duration of a call of [Node.RouteToAll].
const RouteToAllTimeout = fanout.MaxSendTime

// RouteToAll sends payload to all servers of the object g of app, including this node if it is one.
// This provides publish-subscribe: a node subscribes to a topic by publishing it as an object.
// RouteToAll returns when all servers have responded, at ctx's deadline, or after
// [RouteToAllTimeout]. The context of a handler lasts 50 s; its [context.Cause] names that limit.
//
// Each server receives the message at most once, even if it restarts, and runs one handler at a
// time for each sender and object. If one call has returned before the next begins, the handlers
// run in that order. A server waits up to 10 s for a missing message, and drops the oldest ones of
// a backlog beyond 64 MiB; [Message.Missed] reports both. The replies are discarded, and canceling
// ctx does not cancel the handlers. A crash in a handler causes no second delivery.
//
// A handler may call RouteToAll, also for its own object, and should pass on its context. A call
// does not wait behind an earlier handler that may be waiting for it, nor behind any for more than
// 5 s, or 250 ms if that server has itself called RouteToAll meanwhile. It then counts that server
// as failed, and the message stays queued there.
//
// The report counts every known server that has not confirmed the message as failed. Such a server
// still receives it, from this node or from another server, if it recovers within the limits of
// [WithRepairBuffer]. For up to two minutes, later calls do not wait for it, unless only its
// handler was slow. Nor do they wait while it catches up, unless they outpace its handler. A server
// without a datastore refuses the retransmission of a message that was first sent before, or within
// a second after, its start, because it cannot rule out a duplicate.
//
// The order, and repair by other servers, need clocks that agree within a minute. Beyond about 100
// servers, one that is down may get a message only while the sender runs. In an open overlay, a
// malicious member can cause the same.
//
// A message counts as handled if its server crashes when it is due, and Missed can then include
// handled messages of concurrent calls. A restarted sender loses the messages of the moment before
// its crash, or all if it has no datastore. Servers that lack these may skip them uncounted.
//
// The cost is one message per server. If the object has more servers than its roots store (about
// 100; see [Limits]), the message is multicast to all nodes instead, and nodes that are not servers
// ignore it.
//
// A server remembers 32,768 pairs of a sender and an object. Beyond that, it may drop the pairs
// that have been idle for 13 minutes, and with them the count of their lost messages.
func (n *Node) RouteToAll(ctx context.Context, g GUID, app AppID, payload []byte) (MulticastReport, error) {
	const op = "route to all"
	if err := overlay.CheckApp(op, keyOf(g, app)); err != nil {
		return MulticastReport{}, publicError(err)
	}
	if len(payload) > MaxPayloadToAll {
		return MulticastReport{}, &OpError{Op: op, ID: g, Err: fmt.Errorf("%w: %d bytes, at most %d allowed", ErrPayloadTooLarge, len(payload), MaxPayloadToAll)}
	}
	began := time.Now()
	fail := func(err error) (MulticastReport, error) {
		if time.Since(began) >= RouteToAllTimeout {
			err = fmt.Errorf("%w (a call lasts at most RouteToAllTimeout, %v)", err, RouteToAllTimeout)
		}
		return MulticastReport{}, &OpError{Op: op, ID: g, Err: retriedError(ctx, err)}
	}
	ctx, cancel := context.WithTimeout(ctx, RouteToAllTimeout)
	defer cancel()
	if err := overlayOf(n).AdmitJoined(ctx); err != nil {
		return fail(err)
	}
	defer overlayOf(n).Calls.End(overlayOf(n).Calls.Begin())
	all, err := stack.Of(n).Fanout.Send(ctx, keyOf(g, app), payload)
	switch {
	case overlayOf(n).IsClosed():
		err = ErrClosed
	case errors.Is(ctx.Err(), context.Canceled):
		err = ctx.Err()
	}
	if err != nil {
		return fail(err)
	}
	if overlayOf(n).DoubtAboutMembers() != absence.None {
		all.Failed = max(all.Failed, 1)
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
// A server keeps the messages of others in the same buffer, until their sender reports that all
// have them, or for the shorter of the two nodes' times. The buffer is in memory.
func WithRepairBuffer(keep time.Duration, bytes int) Option {
	return func(s *settings) error {
		if keep < 0 || keep > fanout.MaxRepairTime || bytes < 0 {
			return fmt.Errorf("WithRepairBuffer(%v, %d): want a time from 0 to %v, and 0 or more bytes", keep, bytes, fanout.MaxRepairTime)
		}
		s.fanout = fanout.Config{RepairTime: keep, RepairBytes: bytes}
		return nil
	}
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
	var weigh func([]byte) int
	if w, ok := m.(Weigher); ok {
		weigh = w.Weight
	}
	stack.Of(n).Values.SetWeigher(string(app), weigh)
	if m == nil {
		overlayOf(n).HandleMerge(string(app), nil)
		return
	}
	overlayOf(n).HandleMerge(string(app), m.Merge)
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
// rejected. It may contain one node or many. If Prefix has all digits, it is the ID of one node. A
// node that may be cut off from its overlay lists the whole prefix of the call.
type Missing struct {
	Prefix Prefix `json:"prefix"` // common ID prefix of the subtree's nodes
	Reason string `json:"reason"`
}

func missingOf(parts []*wire.Unanswered) (missing []Missing) {
	for _, u := range parts {
		if prefix, err := PrefixOf(ID(u.Prefix), int(u.Digits)); err == nil {
			missing = append(missing, Missing{prefix, u.Why})
		}
	}
	return missing
}

// A GatherOption configures [Node.Gather] or [Node.Nodes].
type GatherOption func(*gatherOptions)

type gatherOptions struct{ maxAge time.Duration }

// MaxAge allows a cached result for the same query if it is no older than d. The cache is shared
// across the overlay, so many nodes that make the same query cost little more than one.
func MaxAge(d time.Duration) GatherOption {
	return func(o *gatherOptions) { o.maxAge = d }
}

func maxAgeOf(opts []GatherOption) time.Duration {
	var o gatherOptions
	for _, opt := range opts {
		opt(&o)
	}
	return o.maxAge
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
// queried at different times. Clients are queried as for [Node.Multicast].
func (n *Node) Gather(ctx context.Context, to Prefix, app AppID, question []byte, opts ...GatherOption) (Gathered, error) {
	g, err := stack.Of(n).Gather.Gather(ctx, to.internal(), string(app), question, maxAgeOf(opts))
	return Gathered{Answer: g.Answer, Nodes: g.Nodes, Reached: g.Reached, Failed: g.Failed, Missing: missingOf(g.Missing), Age: g.Age}, publicError(err)
}

// NodeInfo holds a node's ID, attributes and address.
type NodeInfo struct {
	ID         ID                `json:"id"`
	Attributes map[string]string `json:"attributes"`
	// Address is the node's best address, as HOST:PORT if possible. It may be empty.
	Address string `json:"address,omitempty"`
	// Place is the node's network coordinate. Only [Node.Places] sets it, if the node has one.
	Place *Place `json:"place,omitempty"`
}

// A NodeList is the result of [Node.Nodes]. Its nodes are sorted by ID.
type NodeList struct {
	Nodes   []NodeInfo `json:"nodes"`
	Missing []Missing  `json:"missing"` // subtrees of the overlay that did not respond
}

// SetAttribute sets an attribute of this node, such as its version, load or free disk space. An
// empty value deletes the attribute. [Node.Nodes] lists the attributes of all nodes, and neighbors
// receive changes within a minute as [EvtNeighborAttributes]. The attributes "mode" and "zone" (if
// [WithZone] is used) are built in and cannot be set.
//
// A name consists of up to 32 letters, digits and underscores, and must not start with a digit. A
// value has up to 128 bytes of UTF-8. A node can set up to 16 attributes.
func (n *Node) SetAttribute(name, value string) error {
	return publicError(stack.Of(n).Nodes.SetAttribute(name, value))
}

// Nodes returns the attributes of all nodes whose IDs have the prefix to; see [Node.SetAttribute].
// The result can hold on the order of ten thousand nodes. Beyond that, NodeList.Missing lists the
// prefixes that did not fit, which can be queried separately.
func (n *Node) Nodes(ctx context.Context, to Prefix, opts ...GatherOption) (NodeList, error) {
	return nodeListOf(stack.Of(n).Nodes.List(ctx, to.internal(), false, maxAgeOf(opts)))
}

// Places is like [Node.Nodes], but also returns each node's network coordinate, so fewer nodes fit
// into the result.
func (n *Node) Places(ctx context.Context, to Prefix, opts ...GatherOption) (NodeList, error) {
	return nodeListOf(stack.Of(n).Nodes.List(ctx, to.internal(), true, maxAgeOf(opts)))
}

func nodeListOf(infos []nodes.Info, missing []*wire.Unanswered, err error) (NodeList, error) {
	list := NodeList{Nodes: []NodeInfo{}, Missing: append([]Missing{}, missingOf(missing)...)}
	for _, i := range infos {
		list.Nodes = append(list.Nodes, NodeInfo{ID: i.ID, Attributes: i.Attributes, Address: i.Address, Place: (*Place)(i.Place)})
	}
	return list, publicError(err)
}
