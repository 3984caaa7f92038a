package fanout

import (
	"context"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// handle passes a message to its application, if this node serves the object.
func (s *Service) handle(ctx context.Context, in overlay.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.ServersMessage))
	if err != nil {
		return nil, err
	}
	key := pointers.Key{GUID: wire.ID(m.Guid), App: m.App}
	if !s.node.Serves(key) {
		return wire.Pack(new(wire.ServersAnswer)), nil
	}
	in.ID = m.Id
	in.App = m.App
	in.GUID = key.GUID
	in.Key = key.GUID
	in.Payload = m.Payload
	in.Multicast = true
	answer, err := s.receive(ctx, in.From, m, func(ctx context.Context) error { return s.node.DeliverNested(ctx, in) })
	return wire.Pack(answer), err
}

// handlerTimeout bounds the handling of a message. The deadline of one transmission is not used,
// because the sender's next one may still collect the result. That must happen within MaxSendTime.
const handlerTimeout = MaxSendTime - maxRoundTimeout

var errHandlerTimeout = fmt.Errorf("%w: a handler of RouteToAll has at most %v", context.DeadlineExceeded, handlerTimeout)

// receive handles m on a server of its object. It calls handle once per message, and answers
// duplicates with the same result. If m is a query (m.Recent is set), it only reports whether this
// node lacks one of the listed messages.
func (s *Service) receive(ctx context.Context, from idspace.ID, m *wire.ServersMessage, handle func(context.Context) error) (*wire.ServersAnswer, error) {
	if len(m.Recent) > 0 {
		return s.answerQuery(from, m.Recent), nil
	}
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)*3/4)
		defer cancel()
	}
	key := keyOf(from, m.Id)
	done, err := s.startHandler(key, m, handle)
	if err != nil {
		return nil, err
	}
	if done != nil {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	return s.answerOf(s.inbox.outcomeOf(key)), nil
}

// startHandler runs handle in the background, unless the message has been received before. It
// returns a channel that is closed when the handler has returned, or nil if it already has.
func (s *Service) startHandler(key messageKey, m *wire.ServersMessage, handle func(context.Context) error) (<-chan struct{}, error) {
	if !s.group.Enter() {
		return nil, errStopped
	}
	if s.inbox.isFull() {
		s.inbox.sweep(s.group.Context())
	}
	var firstSent time.Time
	if m.ResentMs > 0 {
		firstSent = time.Now().Add(-time.Duration(m.ResentMs) * time.Millisecond)
	}
	keep := min(time.Duration(m.KeepMs)*time.Millisecond, MaxRepairTime+MaxSendTime)
	expires := minuteOf(time.Now().Add(keep + dedupMargin))
	isNew, done, err := s.inbox.begin(key, firstSent, expires)
	if !isNew {
		s.group.Leave()
		return done, err
	}
	go func() {
		defer s.group.Leave()
		s.inbox.put(s.group.Context(), storeKey(expires, key), nil)
		ctx, cancel := context.WithTimeoutCause(s.group.Context(), handlerTimeout, errHandlerTimeout)
		defer cancel()
		if handle(ctx) != nil {
			s.inbox.end(key, failed)
		} else {
			s.inbox.end(key, handled)
		}
	}()
	return done, nil
}

// answerOf returns this node's answer for a message. While the handler is running, the answer shows
// that this node is alive, and makes the sender ask again.
func (s *Service) answerOf(o outcome) *wire.ServersAnswer {
	switch ref := wire.ServerRefTo(s.cfg.Self); o {
	case handled:
		return &wire.ServersAnswer{Handled: ref[:]}
	case failed:
		return &wire.ServersAnswer{Failed: ref[:]}
	}
	return &wire.ServersAnswer{Lacking: s.cfg.Self[:]}
}

// answerQuery reports whether this node lacks any of the messages ids of the sender from. For a
// single message, it repeats the answer to that message.
func (s *Service) answerQuery(from idspace.ID, ids []uint64) *wire.ServersAnswer {
	for _, id := range ids {
		if o := s.inbox.outcomeOf(keyOf(from, id)); o == unseen || len(ids) == 1 {
			return s.answerOf(o)
		}
	}
	return new(wire.ServersAnswer)
}
