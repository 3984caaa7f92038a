package fanout

import (
	"context"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// ServersOf returns the servers of an object that core stores pointers for. ok is false if core is
// not the root of key.
func ServersOf(core *node.Node, key idspace.ID, m *wire.ServersRequest) (reply *wire.ServersReply, ok bool) {
	if _, root := core.Answers(key, 0); !root {
		return nil, false
	}
	live, dead, more := core.Pointers().Servers(pointers.Key{GUID: wire.ID(m.Guid), App: m.App})
	reply = &wire.ServersReply{More: more || len(live) > wire.MaxServers}
	for _, s := range dead[:min(len(dead), wire.MaxServers)] {
		reply.Silent = append(reply.Silent, s.ID[:]...)
	}
	for _, s := range live[:min(len(live), wire.MaxServers)] {
		if s.Node().GetClient() {
			reply.Clients = append(reply.Clients, s.ID[:]...)
		} else {
			reply.Members = append(reply.Members, s.ID[:]...)
		}
	}
	return reply, true
}

// Receive handles m on a server of its object. It calls handle once per message, and answers
// duplicates from a cache. If m is a query (m.Recent is set), it only reports whether this node
// lacks one of the listed messages.
func (s *Service) Receive(ctx context.Context, self, from idspace.ID, m *wire.ServersMessage, handle func(context.Context) error) (*wire.ServersAnswer, error) {
	if len(m.Recent) > 0 {
		return s.answerQuery(self, from, m.Recent), nil
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)*3/4)
		defer cancel()
	}
	answer, _, err := s.answers.Get(ctx, messageKey(from, m.Id), dedupTTL, func(ctx context.Context) (*wire.ServersAnswer, error) {
		ref := wire.ServerRefTo(self)
		if handle(ctx) != nil {
			return &wire.ServersAnswer{Failed: ref[:]}, nil
		}
		return &wire.ServersAnswer{Handled: ref[:]}, nil
	})
	if errors.Is(err, context.DeadlineExceeded) {
		// The handler is still running: report that this node is alive, so that the sender retries.
		return &wire.ServersAnswer{Lacking: self[:]}, nil
	}
	return answer, err
}

// answerQuery reports whether this node lacks any of the messages ids of the sender from. For a
// single message that was handled, it repeats the original answer.
func (s *Service) answerQuery(self, from idspace.ID, ids []uint64) (answer *wire.ServersAnswer) {
	for _, id := range ids {
		known, done, ok := s.answers.Peek(messageKey(from, id))
		answer = known
		if !ok || !done && len(ids) == 1 {
			return &wire.ServersAnswer{Lacking: self[:]}
		}
	}
	if len(ids) > 1 {
		return new(wire.ServersAnswer)
	}
	return answer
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
