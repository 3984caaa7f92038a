package fanout

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// headStart keeps a handler from overtaking its predecessor in the scheduler.
	headStart = time.Millisecond
	// maxStreams is the number of streams that are ordered at the same time.
	maxStreams = 1 << 16
)

// A line drives the order of a stream.
type line struct {
	sync.Mutex
	*order
	service *Service
	stream  stream
	turns   map[uint64]chan struct{} // of the waiting messages; closed when the turn has come
	changed chan struct{}
}

// Unlock first wakes the goroutines that wait for a change, if there has been one.
func (l *line) Unlock() {
	if l.changes > 0 {
		close(l.changed)
		l.changes, l.changed = 0, make(chan struct{})
	}
	l.Mutex.Unlock()
}

// A ticket is a turn in a line.
type ticket struct {
	*line
	turn *turn
}

// turnOf is like order.place.
func (s *Service) turnOf(from stream, m *wire.ServersMessage, h *wire.ServersHeader, direct bool) (_ *ticket, full bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.orders[from]
	if h == nil || (l == nil && len(s.orders) >= maxStreams) {
		return nil, false
	}
	if l == nil {
		o := newOrder(s.inbox.note(keyOf(from.sender, from.id(0))), func(seq uint64) outcome { return s.outcomeOf(from, seq) }, time.Now())
		l = &line{order: o, service: s, stream: from, turns: map[uint64]chan struct{}{}, changed: make(chan struct{})}
		s.orders[from] = l
	}
	l.Lock()
	defer l.Unlock()
	t, full := l.place(m, h, direct, time.Now())
	if t == nil {
		return nil, false
	}
	return &ticket{l, t}, full
}

// outcomeOf returns the outcome of a message of the stream, also in an earlier run.
func (s *Service) outcomeOf(from stream, seq uint64) outcome {
	return s.inbox.outcomeOf(keyOf(from.sender, from.id(seq)))
}

func (t *ticket) enter() bool {
	t.Lock()
	defer t.Unlock()
	runAge := time.Since(time.UnixMicro(int64(t.turn.header.First)))
	if !t.turn.enter(t.service.inbox.covers(time.Now().Add(-runAge)), time.Now()) { // By the monotonic clock, as for a copy.
		return false
	}
	t.turns[t.turn.header.Seq] = make(chan struct{})
	return true
}

func (t *ticket) isStale(m *wire.ServersMessage) bool {
	t.Lock()
	defer t.Unlock()
	return t.turn.isStale(m)
}

func (t *ticket) refuse() {
	t.Lock()
	defer t.Unlock()
	t.turn.refuse()
}

func (t *ticket) describe(a *wire.ServersAnswer) *wire.ServersAnswer {
	t.Lock()
	defer t.Unlock()
	return t.turn.describe(a)
}

func (t *ticket) pass(ended bool) {
	t.Lock()
	defer t.Unlock()
	t.turn.pass(ended)
}

// isBehind waits until turn.isBehind has decided, or ctx is done.
func (t *ticket) isBehind(ctx context.Context, cost int) (behind bool) {
	t.Lock()
	defer t.Unlock()
	t.sleep(ctx, func() (time.Duration, <-chan struct{}) {
		var undecided bool
		behind, undecided = t.turn.isBehind(cost)
		if undecided {
			return time.Hour, t.changed
		}
		return 0, nil
	})
	return behind
}

// await waits for the predecessors, and returns how many have been skipped. The caller must call
// start if the error is nil.
func (t *ticket) await(ctx context.Context) (missed uint64, _ error) {
	t.Lock()
	t.sleep(ctx, func() (time.Duration, <-chan struct{}) {
		wait, ahead := t.turn.untilTurn(time.Now())
		if len(ahead) > 0 {
			return wait, t.turns[ahead[len(ahead)-1].hi-1]
		}
		return wait, t.changed
	})
	if ctx.Err() != nil {
		t.Unlock()
		return 0, ctx.Err()
	}
	missed, unsaved := t.turn.take(time.Now())
	close(t.turns[t.turn.header.Seq])
	delete(t.turns, t.turn.header.Seq)
	t.Unlock()
	if unsaved {
		t.save()
	}
	return missed, nil
}

// save persists the note of the order.
func (l *line) save() {
	saved := l.service.inbox.putNote(l.service.group, keyOf(l.stream.sender, l.stream.id(0)), func() []byte {
		l.Lock()
		defer l.Unlock()
		return wire.Pack(l.note())
	})
	if saved != nil {
		<-saved
	}
}

// start waits until the predecessors' handlers have started. Its timer calls pass for this one.
func (t *ticket) start(ctx context.Context) *time.Timer {
	t.Lock()
	defer t.Unlock()
	t.sleep(ctx, func() (time.Duration, <-chan struct{}) {
		return time.Hour * time.Duration(len(t.starting.intersect(t.turn.before))), t.changed
	})
	return time.AfterFunc(headStart, func() { t.pass(false) })
}

// sleep releases the lock for the time that delay returns, or until its channel is closed, and
// repeats that until the time is not positive, or ctx is done.
func (t *ticket) sleep(ctx context.Context, delay func() (time.Duration, <-chan struct{})) {
	for wait, changed := delay(); wait > 0 && ctx.Err() == nil; wait, changed = delay() {
		t.Unlock()
		select {
		case <-changed:
		case <-time.After(wait):
		case <-ctx.Done():
		}
		t.Lock()
	}
}

// unseen returns the oldest of the offered messages that this node has yet to get. Those that it
// can only count as missed come after all others.
func (s *Service) unseen(from stream, offered spans) spans {
	if !s.node.Serves(pointers.Key(from.object)) {
		return nil
	}
	var skipped spans
	s.withOrder(from, func(o *line) {
		skipped = slices.DeleteFunc(offered.intersect(o.unknown), span.isJump) // A digest may cover unused numbers.
		offered = offered.minus(o.closed).minus(o.waiting)
	})
	if wanted := s.oldestUnseen(from, offered); len(wanted) > 0 {
		return wanted
	}
	return s.oldestUnseen(from, skipped)
}

func (s *Service) oldestUnseen(from stream, offered spans) (wanted spans) {
	for seq := range offered.newest(16 * maxHeld).all() {
		if s.outcomeOf(from, seq) != unseen {
			continue
		}
		wanted = wanted.plus(only(seq))
		if wanted.count() == maxPushes || len(wanted) == maxRuns {
			break
		}
	}
	return wanted
}

// withOrder calls f with the locked order of a stream, if there is one.
func (s *Service) withOrder(from stream, f func(*line)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o := s.orders[from]; o != nil {
		o.Lock()
		defer o.Unlock()
		f(o)
	}
}

func (l *line) hasExpired() bool {
	l.Lock()
	defer l.Unlock()
	return l.isIdle(time.Now())
}
