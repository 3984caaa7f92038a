package fanout

import (
	"cmp"
	"context"
	"errors"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Node is the part of an overlay.Node that a Service uses. Tests also run it in the simulator.
type Node interface {
	overlay.Roots
	SendTo(ctx context.Context, id idspace.ID, app string, payload []byte) (overlay.Delivery, error)
	QueryAll(ctx context.Context, to overlay.Prefix, app string, payload []byte) (*env.Outcome, error)
	Handle(app string, h overlay.Handler)
	HandleMerge(app string, m overlay.Merge)
	Serves(pointers.Key) bool
	DeliverNested(context.Context, overlay.Inbound) error
}

// A sender encodes messages and decodes their answers.
type sender struct{ Node }

func (s sender) sendToServer(ctx context.Context, to idspace.ID, m *wire.ServersMessage) (*wire.ServersAnswer, error) {
	d, err := s.SendTo(ctx, to, app, wire.Pack(m))
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.ServersAnswer))
}

// sendToSubtree multicasts a message to a subtree. It returns the merged answer and the smaller
// subtrees that did not respond. After an error the whole subtree must be retried.
func (s sender) sendToSubtree(ctx context.Context, subtree *wire.Unanswered, m *wire.ServersMessage) (*wire.ServersAnswer, []*wire.Unanswered, error) {
	to := overlay.Prefix{ID: wire.ID(subtree.Prefix), Digits: int(subtree.Digits)}
	out, err := s.QueryAll(ctx, to, app, wire.Pack(m))
	if err != nil {
		return nil, nil, err
	}
	answer, missing, err := answerOfSubtree(subtree, out)
	if errors.Is(err, errNoNodes) && to.Digits == idspace.Hex.Digits() {
		// A multicast cannot reach a node that is cut off from its parent, but a unicast is relayed.
		if answer, err := s.sendToServer(ctx, to.ID, m); err == nil || isPermanent(err) {
			return cmp.Or(answer, new(wire.ServersAnswer)), nil, nil
		}
	}
	return answer, missing, err
}

// isUndelivered reports whether an error of sendToServer proves that the message was not delivered.
func isUndelivered(err error) bool {
	return errors.Is(err, overlay.ErrNoRoute) || errors.Is(err, overlay.ErrBusy) || errors.Is(err, overlay.ErrUnknown)
}

// isPermanent is like overlay.IsPermanent, and also true if the peer cannot rule out a duplicate.
func isPermanent(err error) bool {
	return overlay.IsPermanent(err) || errors.Is(err, overlay.HandlerError(ErrMaybeDuplicate.Error()))
}

// errNoNodes reports that a multicast found no node in a subtree.
var errNoNodes = errors.New("no known node under this prefix")

// answerOfSubtree merges the answers in the outcome of a multicast to subtree, and returns the
// subtrees to query next: those that did not respond, or all of subtree if they are not all listed.
func answerOfSubtree(subtree *wire.Unanswered, o *env.Outcome) (*wire.ServersAnswer, []*wire.Unanswered, error) {
	if o.Spread.Reached+o.Spread.Failed == 0 {
		return nil, nil, errNoNodes
	}
	var all []byte
	for _, a := range o.Answers {
		all = mergeAnswers(all, a)
	}
	answer := readAnswer(all)
	switch {
	case o.Spread.Failed <= len(o.Unanswered):
		return answer, o.Unanswered, nil
	case len(o.Unanswered) < wire.MaxUnanswered || int(subtree.Digits) >= idspace.Hex.Digits():
		return answer, []*wire.Unanswered{subtree}, nil
	}
	// The same query would overflow the list again. The children count their servers themselves.
	answer.MoreHandled, answer.MoreFailed = 0, 0
	return answer, childrenOf(subtree), nil
}

// childrenOf returns the subtrees whose prefixes extend that of subtree by one digit.
func childrenOf(subtree *wire.Unanswered) (children []*wire.Unanswered) {
	for d := range idspace.Digit(idspace.Hex.Radix()) {
		prefix := idspace.Hex.WithDigit(wire.ID(subtree.Prefix), int(subtree.Digits), d)
		children = append(children, &wire.Unanswered{Prefix: prefix[:], Digits: subtree.Digits + 1})
	}
	return children
}
