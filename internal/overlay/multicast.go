package overlay

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// A Prefix selects the nodes whose IDs begin with the first Digits digits of ID.
type Prefix struct {
	ID     idspace.ID
	Digits int
}

// PrefixOf returns the prefix made of the first digits of id, padded with zeros.
func PrefixOf(id idspace.ID, digits int) (Prefix, error) {
	if digits < 0 || digits > idspace.Hex.Digits() {
		return Prefix{}, fmt.Errorf("prefix of %d digits: want 0 to %d", digits, idspace.Hex.Digits())
	}
	clear(id[(digits+1)/2:])
	if digits%2 == 1 {
		id[digits/2] &= 0xf0
	}
	return Prefix{id, digits}, nil
}

// Multicast sends a message to all nodes under a prefix.
func (n *Node) Multicast(ctx context.Context, to Prefix, app string, payload []byte) (*env.Outcome, error) {
	out, err := n.multicast(ctx, "multicast", to, app, payload)
	if err == nil {
		n.addDoubt(out, to)
	}
	return out, err
}

// DoubtAboutMembers returns why the overlay may have members that this node does not know of, or
// absence.None.
func (n *Node) DoubtAboutMembers() absence.Doubt {
	return n.P2P.Doubt(absence.Query{Requester: true, Members: true})
}

// addDoubt counts those members as one failed part.
func (n *Node) addDoubt(out *env.Outcome, to Prefix) {
	isOnlyTarget := to.Digits == idspace.Hex.Digits() && out.Spread.Reached > 0
	if doubt := n.DoubtAboutMembers(); doubt != absence.None && !isOnlyTarget {
		addMissing(out, to, absence.Explain(doubt, absence.None))
	}
}

// QueryAll is like Multicast, but the outcome includes the replies, partly merged. It omits this
// node's doubt, which no retry of a part would resolve.
func (n *Node) QueryAll(ctx context.Context, to Prefix, app string, payload []byte) (*env.Outcome, error) {
	return n.multicast(ctx, "gather", to, app, payload)
}

func (n *Node) multicast(ctx context.Context, op string, to Prefix, app string, payload []byte) (*env.Outcome, error) {
	if err := checkMessage(op, &env.SendRequest{App: app, Payload: payload}); err != nil {
		return nil, err
	}
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	done, err := n.awaitMulticastTurn(ctx, app, len(payload))
	if err != nil {
		return nil, &OpError{Op: op, Err: err}
	}
	defer done()
	payload = bytes.Clone(payload)      // A canceled call may return before the payload is sent.
	addClients := func(*env.Outcome) {} // Without a prefix, their routers forward the message.
	if to.Digits > 0 {
		addClients = n.sendToClients(ctx, to, app, payload)
	}
	_, signed := n.protection(ctx, app, false)
	out, err := n.Do(ctx, op, idspace.ID{}, func(c env.Call, until mono.Time) env.Local {
		return &env.MulticastRequest{
			Call: c, Prefix: to.ID, Digits: to.Digits, App: app, Payload: payload,
			Signed: signed, Question: op == "gather", Deadline: until,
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
	maxMulticastBytes = 12 * wire.MaxPayload
)

var errMulticastLimit = fmt.Errorf("%w: an application runs at most %d multicasts, of %d KiB in total", ErrBusy, maxMulticasts, maxMulticastBytes>>10)

// awaitMulticastTurn waits until app may start a multicast with a payload of the given size. It
// gives up with ErrBusy after half of the time until ctx's deadline.
func (n *Node) awaitMulticastTurn(ctx context.Context, app string, size int) (done func(), err error) {
	stored, _ := n.multicasts.LoadOrStore(app, semaphore.NewWeighted(maxMulticastBytes))
	turns := stored.(*semaphore.Weighted)
	weight := int64(max(size, maxMulticastBytes/maxMulticasts))
	if !turns.TryAcquire(weight) {
		half, cancel := n.WithTimeFraction(ctx, 0.5)
		defer cancel()
		if turns.Acquire(half, weight) != nil {
			return nil, cmp.Or(ctx.Err(), n.Admit(ctx), errMulticastLimit)
		}
	}
	return func() { turns.Release(weight) }, nil
}

// CheckMerger returns an error unless this node can merge the replies or values of app.
func (n *Node) CheckMerger(op, app string) error {
	if n.MergerOf(app) == nil {
		return &OpError{Op: op, Err: fmt.Errorf("%w: HandleMerge(%q, …) was not called", ErrNoHandler, app)}
	}
	return nil
}

// Gathered is the result of Gather. The root package documents its fields.
type Gathered struct {
	Answer                 []byte
	Nodes, Reached, Failed int
	Missing                []*wire.Unanswered
	Age                    time.Duration
}

// Gather queries all nodes under a prefix, and merges their valid replies into one.
func (n *Node) Gather(ctx context.Context, to Prefix, app string, question []byte) (Gathered, error) {
	out, err := n.QueryAll(ctx, to, app, question)
	if err != nil {
		return Gathered{}, err
	}
	n.addDoubt(out, to)
	g := Gathered{Nodes: out.Spread.Handled, Reached: out.Spread.Reached}
	merge := n.MergerOf(app)
	if merge == nil {
		return Gathered{}, &OpError{Op: "gather", Err: ErrNoHandler} // The Merger was removed meanwhile.
	}
	var rejected map[int]string
	g.Answer, rejected = p2p.MergeValid(merge, out.Answers, out.Sources)
	for _, i := range slices.Sorted(maps.Keys(rejected)) {
		from := out.Sources[i]
		g.Nodes = max(0, g.Nodes-int(from.Nodes))
		addMissing(out, Prefix{wire.ID(from.Prefix), int(from.Digits)}, rejected[i])
	}
	g.Failed = out.Spread.Failed
	for _, u := range out.Unanswered {
		if p, err := PrefixOf(idspace.ID(u.Prefix), int(u.Digits)); err == nil {
			g.Missing = append(g.Missing, &wire.Unanswered{Prefix: p.ID[:], Digits: u.Digits, Why: u.Why})
		}
	}
	if len(rejected) > 1 && len(rejected) == len(out.Answers) { // This node's Merger is at fault.
		return g, &OpError{Op: "gather", Err: errors.New(rejected[0])}
	}
	return g, nil
}
