package tapestry

import (
	"bytes"
	"cmp"
	"context"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"golang.org/x/sync/semaphore"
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
// A node without a handler for app counts as reached. Clients (see [Mode]) are included, unless
// they or their routers run an older release.
func (n *Node) Multicast(ctx context.Context, to Prefix, app AppID, payload []byte) (MulticastReport, error) {
	defer n.life.calls.End(n.life.calls.Begin())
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
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	done, err := n.awaitMulticastTurn(ctx, app, len(payload))
	if err != nil {
		return nil, &OpError{Op: op, Err: err}
	}
	defer done()
	payload = bytes.Clone(payload)      // A canceled call may return before the payload is sent.
	addClients := func(*env.Outcome) {} // Without a prefix, their routers forward the message.
	if to.digits > 0 {
		addClients = n.sendToClients(ctx, to, app, payload)
	}
	out, err := n.do(ctx, op, ID{}, func(c env.Call, until mono.Time) env.Local {
		return &env.MulticastRequest{
			Call: c, Prefix: to.id, Digits: to.digits, App: string(app), Payload: payload,
			Signed: n.settings.signed, Question: op == "gather", Deadline: until,
		}
	})
	if err != nil {
		out = nil
	}
	addClients(out)
	return out, err
}

// Limits on the concurrent multicasts of one application. More would overflow the send queues of
// the links, or be refused by the neighbors.
const (
	maxMulticasts     = 48
	maxMulticastBytes = 12 * MaxPayload
)

// awaitMulticastTurn waits until app may start a multicast with a payload of the given size. It
// gives up with ErrBusy after half of the time until ctx's deadline.
func (n *Node) awaitMulticastTurn(ctx context.Context, app AppID, size int) (done func(), err error) {
	entry, _ := n.multicasts.LoadOrStore(app, semaphore.NewWeighted(maxMulticastBytes))
	turns, weight := entry.(*semaphore.Weighted), int64(max(size, maxMulticastBytes/maxMulticasts))
	if !turns.TryAcquire(weight) {
		half, cancel := n.withTimeFraction(ctx, 0.5)
		defer cancel()
		if turns.Acquire(half, weight) != nil {
			return nil, cmp.Or(ctx.Err(), n.admit(ctx), ErrBusy)
		}
	}
	return func() { turns.Release(weight) }, nil
}
