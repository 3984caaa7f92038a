package fanout

import (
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
	out, err := s.QueryAll(ctx, overlay.Prefix{ID: wire.ID(subtree.Prefix), Digits: int(subtree.Digits)}, app, wire.Pack(m))
	if err != nil {
		return nil, nil, err
	}
	return AnswerOf(subtree, out)
}

// isUndelivered reports whether an error of sendToServer proves that the message was not delivered.
func isUndelivered(err error) bool {
	return errors.Is(err, overlay.ErrNoRoute) || errors.Is(err, overlay.ErrBusy) || errors.Is(err, overlay.ErrUnknown)
}

// isPermanent is like overlay.IsPermanent, and also true if the peer cannot rule out a duplicate.
func isPermanent(err error) bool {
	return overlay.IsPermanent(err) || errors.Is(err, overlay.HandlerError(ErrMaybeDuplicate.Error()))
}

// ErrNoNodes reports that a multicast found no node in a subtree.
var ErrNoNodes = errors.New("no known node under this prefix")

// AnswerOf merges the answers in the outcome of a multicast to subtree, and returns the smaller
// subtrees that did not respond. If the outcome could not list them all, it returns subtree itself.
func AnswerOf(subtree *wire.Unanswered, o *env.Outcome) (*wire.ServersAnswer, []*wire.Unanswered, error) {
	if o.Spread.Reached+o.Spread.Failed == 0 {
		return nil, nil, ErrNoNodes
	}
	var all []byte
	for _, a := range o.Answers {
		all = mergeAnswers(all, a)
	}
	if o.Spread.Failed > len(o.Unanswered) {
		return readAnswer(all), []*wire.Unanswered{subtree}, nil
	}
	return readAnswer(all), o.Unanswered, nil
}
