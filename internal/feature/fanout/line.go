package fanout

import (
	"context"
	"time"

	"github.com/ipfs/go-datastore"

	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// maxStreams is the number of streams that are ordered at the same time. Idle streams are
// forgotten only above half of it.
const maxStreams = 1 << 16

// A line drives the order of a stream. Service.mu guards it.
type line struct {
	order
	stream
	serving bool          // a goroutine runs Service.serve
	calls   uint64        // Service.calls when the current message got its turn
	changed chan struct{} // closed by the next change

	latest                 *wire.ServersHeader // the note of the latest turn
	records                []datastore.Key     // of the turns since the last write
	saved, ahead           spans               // the next run would refuse these; see Service.save
	writeTime, handlerTime time.Duration       // the latest of each
}

// A parcel is what it takes to run the handler of a message.
type parcel struct {
	line    *line
	in      overlay.Inbound
	key     messageKey
	expires minute // of key in the inbox
}

func (p *parcel) size() int { return len(p.in.Payload) + messageOverhead }

func (l *line) notify() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// line returns the line of a stream. Beyond maxStreams, it does not keep a new one. The caller
// holds s.mu.
func (s *Service) line(from stream) *line {
	if l := s.lines[from]; l != nil {
		return l
	}
	l := &line{order: newOrder(s.inbox.note(from.key(0)), &s.room, time.Now()), stream: from, changed: make(chan struct{})}
	for _, r := range l.closed { // The note may be older than the records of the messages.
		for seq := r.hi; s.inbox.outcomeOf(from.key(seq)) != unseen; seq++ {
			l.closed = l.closed.plus(only(seq))
		}
	}
	if len(s.lines) < maxStreams {
		s.lines[from] = l
	}
	return l
}

// enter queues a new message for its handler, unless it comes too late. The caller holds s.mu.
func (s *Service) enter(l *line, t *turn) {
	runAge := time.Since(time.UnixMicro(int64(t.header.GetFirst())))
	if !l.enter(t, s.inbox.covers(time.Now().Add(-runAge))) { // By the monotonic clock, as for a copy.
		s.inbox.end(t.key, failed)
		return
	}
	s.lines[l.stream], s.queued[t.key] = l, t
	for dropped := l.overflow(time.Now()); dropped != nil; dropped = l.overflow(time.Now()) {
		delete(s.queued, dropped.key)
		s.inbox.end(dropped.key, failed)
	}
	if !l.serving {
		l.serving = s.group.Go(func() { s.serve(s.group.Context(), l) })
	}
}

// serve runs the handlers of a line until its queue is empty, or ctx is done. The next run of this
// node can still get the remaining messages.
func (s *Service) serve(ctx context.Context, l *line) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(l.queue.turns) > 0 && ctx.Err() == nil {
		s.serveNext(ctx, l)
		if len(l.ahead) > 0 && (len(l.queue.turns) == 0 || ctx.Err() != nil) {
			s.save(ctx, l, nil)
		}
	}
	l.serving = false
	if l.first == 0 { // No message was ordered.
		delete(s.lines, l.stream)
	}
}

// nestedKey marks the context of a handler.
type nestedKey struct{}

// serveNext waits for the next turn, or persists it and runs its handler. The caller holds s.mu.
func (s *Service) serveNext(ctx context.Context, l *line) {
	t, missed, wait := l.next(time.Now())
	if t == nil {
		s.sleep(ctx, wait, l.changed, nil)
		return
	}
	t.in.Missed, l.calls, l.latest = missed, s.calls, l.note()
	l.notify()
	if t.expires >= minuteOf(time.Now()) { // No sweep would delete an expired one.
		l.records = append(l.records, storeKey(t.expires, keyOf(t.in.From, t.in.ID)))
	}
	if t.header == nil || len(l.closed.minus(l.saved)) > 0 {
		s.save(ctx, l, l.queue.concurrentWith(t).when(l.handlerTime < l.writeTime))
	}
	delete(s.queued, t.key)
	ctx, cancel := context.WithTimeoutCause(context.WithValue(ctx, nestedKey{}, true), handlerTimeout, errHandlerTimeout)
	defer cancel()
	began, result := time.Now(), handled
	s.unlocked(func() {
		if s.node.DeliverNested(ctx, t.in) != nil {
			result = failed
		}
	})
	s.inbox.end(t.key, result)
	l.queue.current, l.handlerTime = nil, time.Since(began)
}

// save persists the turns so far. The messages in ahead then need no write of their own, but count
// as missed if this node crashes before the next one. The caller holds s.mu.
func (s *Service) save(ctx context.Context, l *line, ahead spans) {
	l.latest.Running = ahead.pack()
	note, records, began := wire.Pack(l.latest), l.records, time.Now()
	s.unlocked(func() { s.inbox.putNote(ctx, l.key(0), note, records...) })
	l.saved, l.ahead, l.records, l.writeTime = unpackSpans(l.latest.Held).plus(ahead), ahead, nil, time.Since(began)
}

// isBehind waits until a message has left the queue, or ctx is done, or the sender should stop
// waiting for it. It reports the last. That may cost the given credit.
func (s *Service) isBehind(ctx context.Context, key messageKey, done <-chan struct{}, nested bool, cost int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for t := s.queued[key]; t != nil && ctx.Err() == nil; t = s.queued[key] {
		wait := t.line.untilBehind(t, cost, stallTimeoutOf(nested, s.calls != t.line.calls), time.Now())
		if wait <= 0 {
			return true
		}
		var changed chan struct{} // Otherwise each turn would wake all concurrent calls.
		if t.line.isQueued(t) {
			changed = t.line.changed
		}
		s.sleep(ctx, wait, changed, done)
	}
	return false
}

// sleep releases s.mu for the given time, or until one of the channels is closed, or ctx is done.
func (s *Service) sleep(ctx context.Context, wait time.Duration, changed, done <-chan struct{}) {
	s.unlocked(func() {
		select {
		case <-changed:
		case <-done:
		case <-time.After(wait):
		case <-ctx.Done():
		}
	})
}

// unlocked calls f without s.mu, which the caller holds.
func (s *Service) unlocked(f func()) {
	s.mu.Unlock()
	defer s.mu.Lock()
	f()
}
