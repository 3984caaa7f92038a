package fanout

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// Node is the part of an overlay.Node that a Service uses. Tests also run it in the simulator.
type Node interface {
	overlay.Roots
	SendTo(ctx context.Context, id idspace.ID, app string, payload []byte) (overlay.Delivery, error)
	QueryAll(ctx context.Context, to overlay.Prefix, app string, payload []byte) (*env.Outcome, error)
	Handle(app string, h overlay.Handler)
	HandleMerge(app string, m overlay.Merge)
	Doubt() absence.Doubt
	Serves(pointers.Key) bool
	DeliverNested(context.Context, overlay.Inbound) error
}

// A sender encodes messages and decodes their answers.
type sender struct {
	Node
	sends *semaphore.Weighted // see maxSends
}

// sendToServer waits for the answer for timeout, but before that while this node is congested.
func (s sender) sendToServer(ctx context.Context, to idspace.ID, m *wire.ServersMessage, timeout time.Duration) (*wire.ServersAnswer, error) {
	attempt, cancel := context.WithTimeout(ctx, timeout)
	d, err := s.SendTo(attempt, to, app, wire.Pack(m))
	cancel()
	if errors.Is(err, overlay.ErrBusy) && !errors.Is(err, overlay.ErrPeerBusy) {
		if !job.Sleep(ctx, job.Jitter(minRoundTimeout/4)) {
			return nil, err
		}
		return s.sendToServer(ctx, to, m, timeout)
	}
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.ServersAnswer))
}

// A subtreeResult is the result of a multicast to a subtree.
type subtreeResult struct {
	answer  *wire.ServersAnswer // merged
	missing []*wire.Unanswered  // the parts to query next
	// split is set if more parts have failed than one answer can list. The same query would overflow
	// the list again, so missing holds all children of the subtree.
	split bool
}

// sendToSubtree multicasts a message to a subtree. After an error, all of it must be retried.
func (s sender) sendToSubtree(ctx context.Context, subtree *wire.Unanswered, m *wire.ServersMessage) (subtreeResult, error) {
	to := overlay.Prefix{ID: wire.ID(subtree.Prefix), Digits: int(subtree.Digits)}
	out, err := s.QueryAll(ctx, to, app, wire.Pack(m))
	if err != nil {
		return subtreeResult{}, err
	}
	if out.Spread.Reached+out.Spread.Failed > 0 {
		return resultOf(subtree, out), nil
	}
	// A multicast cannot reach a node that is cut off from its parent, but a unicast is relayed.
	if to.Digits == idspace.Hex.Digits() {
		switch answer, err := s.sendToServer(ctx, to.ID, m, maxRoundTimeout); {
		case err == nil:
			return subtreeResult{answer: answer}, nil
		case errors.Is(err, overlay.ErrNoHandler):
			return subtreeResult{answer: new(wire.ServersAnswer)}, nil
		}
	}
	return subtreeResult{}, errNoNodes
}

// mayHaveArrived reports whether a server may have a message that it has not confirmed.
func mayHaveArrived(answer *wire.ServersAnswer, err error) bool {
	undelivered := errors.Is(err, overlay.ErrNoRoute) || errors.Is(err, overlay.ErrBusy) || errors.Is(err, overlay.ErrUnknown)
	return (err != nil && !undelivered) || len(answer.GetLacking()) > 0
}

// isPermanent is like overlay.IsPermanent, and also true if the peer cannot rule out a duplicate.
func isPermanent(err error) bool {
	return overlay.IsPermanent(err) || errors.Is(err, overlay.HandlerError(ErrMaybeDuplicate.Error()))
}

// errNoNodes reports that a multicast found no node in a subtree.
var errNoNodes = errors.New("no known node under this prefix")

// resultOf merges the answers in the outcome of a multicast to subtree.
func resultOf(subtree *wire.Unanswered, o *env.Outcome) subtreeResult {
	var all []byte
	for _, a := range o.Answers {
		all = mergeAnswers(all, a)
	}
	r := subtreeResult{answer: readAnswer(all)}
	switch {
	case o.Spread.Failed <= len(o.Unanswered): // No retry would resolve a router's doubt.
		r.missing = slices.DeleteFunc(o.Unanswered, func(u *wire.Unanswered) bool { return strings.HasPrefix(u.Why, absence.OfRouter) })
	case len(o.Unanswered) == wire.MaxUnanswered && int(subtree.Digits) < idspace.Hex.Digits():
		r.missing, r.split = childrenOf(subtree), true
	default:
		r.missing = []*wire.Unanswered{subtree}
	}
	return r
}

// childrenOf returns the subtrees whose prefixes extend that of subtree by one digit.
func childrenOf(subtree *wire.Unanswered) (children []*wire.Unanswered) {
	for d := range idspace.Digit(idspace.Hex.Radix()) {
		prefix := idspace.Hex.WithDigit(wire.ID(subtree.Prefix), int(subtree.Digits), d)
		children = append(children, &wire.Unanswered{Prefix: prefix[:], Digits: subtree.Digits + 1})
	}
	return children
}
