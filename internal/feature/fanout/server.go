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
		s.withOrder(from, func(o *line) { o.since = math.MaxUint64 }) // The subscription has ended.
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
	answer, err := s.receive(ctx, in, m, h)
	return wire.Pack(answer), err
}

// handlerTimeout bounds the handling of a message. The deadline of one transmission is not used,
// because the sender's next one may still collect the result. That must happen within MaxSendTime.
const handlerTimeout = MaxSendTime - maxRoundTimeout

var errHandlerTimeout = fmt.Errorf("%w: a handler of RouteToAll has at most %v", context.DeadlineExceeded, handlerTimeout)

// receive handles m, whose header h may be nil, once. It answers duplicates with the same result.
func (s *Service) receive(ctx context.Context, in overlay.Inbound, m *wire.ServersMessage, h *wire.ServersHeader) (*wire.ServersAnswer, error) {
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)*3/4)
		defer cancel()
	}
	t, done, err := s.startHandler(in, m, h, true)
	if h != nil { // A sender that is waiting for this answer is not silent.
		from := stream{in.From, objectOf(m.Guid, m.App)}
		s.hear(from, m, h, maxQuiet)
		defer s.hear(from, m, h, milliseconds(m.QuietMs))
	}
	if errors.Is(err, errBacklog) {
		return t.describe(&wire.ServersAnswer{Lacking: s.cfg.Self[:], Waiting: true, Behind: true}), nil
	}
	if err != nil {
		return nil, err
	}
	cost, began := creditPerCall, time.Now()
	if m.Repair || in.Multicast { // A message that is sent directly follows a multicast.
		cost = 0
	}
	behind := t != nil && t.isBehind(ctx, cost)
	if done != nil && !behind {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	answer := &wire.ServersAnswer{Behind: behind}
	if t != nil {
		t.describe(answer)
	}
	if m.ToAll {
		answer.WorkMs = inMilliseconds(time.Since(began))
	}
	return s.withOutcome(answer, s.inbox.outcomeOf(s.inbox.keyFor(in.From, m.Id, m.Header != nil))), nil
}

// startHandler runs the handler in the background, in the message's turn, unless the message has
// been received before. It returns the turn, if there is one, and a channel that is closed when the
// handler has returned, or nil if it already has.
func (s *Service) startHandler(in overlay.Inbound, m *wire.ServersMessage, h *wire.ServersHeader, direct bool) (*ticket, <-chan struct{}, error) {
	from, key := stream{in.From, objectOf(m.Guid, m.App)}, s.inbox.keyFor(in.From, m.Id, m.Header != nil)
	t, full := s.turnOf(from, m, h, direct)
	if full && s.inbox.outcomeOf(key) == unseen {
		return t, nil, errBacklog
	}
	if !s.group.Enter() {
		return nil, nil, overlay.ErrLeft
	}
	if s.inbox.isFull() {
		s.inbox.sweep(s.group.Context())
	}
	var firstSent time.Time
	if age := max(m.ResentMs, m.AgeMs); age > 0 {
		firstSent = time.Now().Add(-milliseconds(age))
	}
	keep := min(milliseconds(m.KeepMs), MaxRepairTime+MaxSendTime)
	if h != nil {
		keep = lifetime(h)
	}
	expires := minuteOf(time.Now().Add(keep + dedupMargin))
	isNew, done, err := s.inbox.begin(key, firstSent, expires)
	if err != nil && t != nil && !s.inbox.covers(sentAt(h)) { // The age in m may be a lie.
		t.refuse()
	}
	if isNew && t != nil && t.isStale(m) {
		t.refuse()
	} else if isNew && h != nil {
		s.keepCopy(from, m, h)
	}
	if isNew && t != nil {
		isNew = t.enter()
		if !isNew {
			s.inbox.end(key, failed)
		}
	}
	if !isNew {
		s.group.Leave()
		return t, done, err
	}
	in.ID, in.App, in.Payload, in.Multicast = m.Id, m.App, m.Payload, true
	in.GUID, in.Key = from.GUID, from.GUID
	if h != nil {
		in.Payload = bytes.Clone(in.Payload) // The handler may change it, and the copy is relayed.
	}
	go func() {
		defer s.group.Leave()
		s.runHandler(in, key, expires, t)
	}()
	return t, done, nil
}

func (s *Service) runHandler(in overlay.Inbound, key messageKey, expires minute, t *ticket) {
	if t != nil {
		var err error
		in.Missed, err = t.await(s.group.Context())
		if err != nil {
			return // The next run can still get it.
		}
		defer t.pass(true)
	}
	s.inbox.put(s.group.Context(), storeKey(expires, keyOf(in.From, in.ID)), nil)
	if t != nil {
		defer t.start(s.group.Context()).Stop()
	}
	ctx, cancel := context.WithTimeoutCause(s.group.Context(), handlerTimeout, errHandlerTimeout)
	defer cancel()
	if err := s.node.DeliverNested(ctx, in); err != nil {
		s.inbox.end(key, failed)
	} else {
		s.inbox.end(key, handled)
	}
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
