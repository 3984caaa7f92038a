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

// ServersOf lists the servers of an object that a node knows as a root of it; not ok if it is none.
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

// AsServer answers a message to all servers of an object, which this node is: it gives it to the
// application, unless it has come before. Or it says whether it lacks one of the messages that the
// sender names.
func (k *Service) AsServer(ctx context.Context, self, from idspace.ID, m *wire.ServersMessage, handle func(context.Context) error) (*wire.ServersAnswer, error) {
	if len(m.Recent) > 0 {
		return k.recall(self, from, m.Recent), nil
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)*3/4)
		defer cancel()
	}
	answer, _, err := k.done.Get(ctx, nameOf(from, m.Id), messageAge, func(ctx context.Context) (*wire.ServersAnswer, error) {
		ref := wire.ServerRefTo(self)
		if handle(ctx) != nil {
			return &wire.ServersAnswer{Failed: ref[:]}, nil
		}
		return &wire.ServersAnswer{Handled: ref[:]}, nil
	})
	if errors.Is(err, context.DeadlineExceeded) { // the sender asks again, and knows that this node lives
		return &wire.ServersAnswer{Lacking: self[:]}, nil
	}
	return answer, err
}

// recall says whether one of these messages of a sender has not come here. If it is asked about
// only one, it repeats the answer.
func (k *Service) recall(self, from idspace.ID, ids []uint64) (answer *wire.ServersAnswer) {
	for _, id := range ids {
		known, done, ok := k.done.Find(nameOf(from, id))
		if answer = known; !ok || !done && len(ids) == 1 {
			return &wire.ServersAnswer{Lacking: self[:]}
		}
	}
	if len(ids) > 1 {
		return new(wire.ServersAnswer)
	}
	return answer
}

// ErrNobody says that no node of a part of the overlay could be found.
var ErrNobody = errors.New("nobody is known there")

// AnswerOf is what a part of the overlay has answered, and which parts of it have not. If these are
// too many to be named, it is the whole part.
func AnswerOf(part *wire.Unanswered, o *env.Outcome) (*wire.ServersAnswer, []*wire.Unanswered, error) {
	if o.Spread.Reached+o.Spread.Failed == 0 {
		return nil, nil, ErrNobody
	}
	var all []byte
	for _, a := range o.Answers {
		all = mergeAnswers(all, a)
	}
	if o.Spread.Failed > len(o.Unanswered) {
		return readAnswer(all), []*wire.Unanswered{part}, nil
	}
	return readAnswer(all), o.Unanswered, nil
}
