package fanout

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// handle passes a message to its application, if this node serves the object.
func (s *Service) handle(ctx context.Context, in overlay.Inbound) ([]byte, error) {
	m, err := wire.Unpack(in.Payload, new(wire.ServersMessage))
	if err != nil {
		return nil, err
	}
	from := stream{in.From, objectOf(m.Guid, m.App)}
	if !s.node.Serves(pointers.Key(from.object)) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if l := s.lines[from]; l != nil && !l.serving {
			l.since = math.MaxUint64 // The subscription has ended.
		}
		return wire.Pack(new(wire.ServersAnswer)), nil
	}
	if len(m.Recent) > 0 {
		return wire.Pack(s.answerQuery(in.From, m.Recent)), nil
	}
	var h *wire.ServersHeader
	if m.Header != nil {
		var sender idspace.ID
		h, sender, err = s.verify(m)
		if err != nil || sender != in.From {
			return nil, errors.Join(errors.New("the message is not its sender's"), err)
		}
		s.dropSettled(from, unpackSpans(m.Settled))
		in.Authenticated = in.Authenticated || isRecent(h)
		if !in.Authenticated {
			h = nil // A replay must count for no more than a forgery.
		}
	}
	answer, err := s.receive(ctx, from, in, m, h)
	return wire.Pack(answer), err
}

// handlerTimeout bounds the handling of a message. The deadline of one transmission is not used,
// because the sender's next one may still collect the result. That must happen within MaxSendTime.
const handlerTimeout = MaxSendTime - maxRoundTimeout

var errHandlerTimeout = fmt.Errorf("%w: a handler of RouteToAll has at most %v", context.DeadlineExceeded, handlerTimeout)

// receive handles m, whose header h may be nil, once. It answers duplicates with the same result.
func (s *Service) receive(ctx context.Context, from stream, in overlay.Inbound, m *wire.ServersMessage, h *wire.ServersHeader) (*wire.ServersAnswer, error) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)*3/4)
		defer cancel()
	}
	t, done, err := s.admit(in, m, h, true)
	if h != nil { // A sender that is waiting for this answer is not silent.
		s.hear(from, m, h, maxQuiet)
		defer s.hear(from, m, h, milliseconds(m.QuietMs))
	}
	full := errors.Is(err, errBacklog)
	if err != nil && !full {
		return nil, err
	}
	cost, began := creditPerCall, time.Now()
	if m.Repair || in.Multicast { // A message that is sent directly follows a multicast.
		cost = 0
	}
	answer := &wire.ServersAnswer{Behind: full || s.isBehind(ctx, t.key, done, m.Nested, cost)}
	if done != nil && !answer.Behind {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	if m.ToAll {
		answer.WorkMs = inMilliseconds(time.Since(began))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	answer.Waiting, answer.Wants = full || s.queued[t.key] != nil, t.line.outstanding(t.held).pack()
	return s.withOutcome(answer, s.inbox.outcomeOf(t.key)), nil
}

// admit queues a message for its handler, unless it has been received before. done is closed when
// the handler has returned, or nil if it already has.
func (s *Service) admit(in overlay.Inbound, m *wire.ServersMessage, h *wire.ServersHeader, direct bool) (_ *turn, done <-chan struct{}, _ error) {
	if s.group.Context().Err() != nil {
		return nil, nil, overlay.ErrLeft
	}
	if s.inbox.isFull() {
		s.inbox.sweep(s.group.Context())
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.line(stream{in.From, objectOf(m.Guid, m.App)})
	defer l.notify()
	ordered := h
	if len(s.lines) >= maxStreams && l.first == 0 && len(l.waiting) == 0 {
		ordered = nil
	}
	t := l.place(m, ordered, direct, time.Now())
	t.line, t.key = l, s.inbox.keyFor(in.From, m.Id, m.Header != nil)
	if l.isFull(t) && s.inbox.outcomeOf(t.key) == unseen {
		return t, nil, errBacklog
	}
	var firstSent time.Time
	if age := max(m.ResentMs, m.AgeMs); age > 0 {
		firstSent = time.Now().Add(-milliseconds(age))
	}
	keep := min(milliseconds(m.KeepMs), MaxRepairTime+MaxSendTime)
	if h != nil {
		keep = lifetime(h)
	}
	t.expires = minuteOf(time.Now().Add(keep + dedupMargin))
	isNew, done, err := s.inbox.begin(t.key, firstSent, t.expires)
	if err != nil && !s.inbox.covers(sentAt(h)) { // The age in m may be a lie.
		l.refuse(t)
	}
	if !isNew {
		return t, done, err
	}
	if l.isStale(t, m) {
		l.refuse(t)
	} else if h != nil {
		s.keepCopy(l.stream, m, h)
	}
	in.ID, in.App, in.Multicast = m.Id, m.App, true
	in.Payload = bytes.Clone(m.Payload) // The handler may change it, and the copy is relayed.
	in.GUID, in.Key = l.GUID, l.GUID
	t.in = in
	s.enter(l, t)
	return t, done, nil
}

// withOutcome adds the outcome of a message to an answer. While the handler is running, the answer
// shows that this node is alive, and makes the sender ask again.
func (s *Service) withOutcome(a *wire.ServersAnswer, o outcome) *wire.ServersAnswer {
	switch ref := wire.ServerRefTo(s.cfg.Self); o {
	case handled:
		a.Handled, a.Waiting = ref[:], false
	case failed:
		a.Failed, a.Waiting = ref[:], false
	default:
		a.Lacking = s.cfg.Self[:]
	}
	return a
}

// answerQuery reports whether this node lacks any of the messages ids of the sender from. For a
// single message, it repeats the answer to that message.
func (s *Service) answerQuery(from idspace.ID, ids []uint64) *wire.ServersAnswer {
	for _, id := range ids {
		if o := s.inbox.outcomeOf(s.inbox.keyFor(from, id, false)); o == unseen || len(ids) == 1 {
			return s.withOutcome(new(wire.ServersAnswer), o)
		}
	}
	return new(wire.ServersAnswer)
}
