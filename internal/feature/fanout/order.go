package fanout

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A message follows all earlier ones of its stream, except those whose calls were still running
// when its own began. It waits for the predecessors that are here, or that its header lists as
// held. Any other one is skipped, and refused if it arrives after all. A sender may not know the
// last messages of its previous run, so these count as missed only once a copy arrives.

const (
	// GapTimeout is how long a message waits for a missing predecessor while no other arrives.
	GapTimeout = 10 * time.Second
	// headStart keeps a handler from overtaking its predecessor in the scheduler.
	headStart = time.Millisecond
	// maxStreams is the number of streams that are ordered at the same time.
	maxStreams = 1 << 16
	// maxClosedRuns bounds the state of a stream.
	maxClosedRuns = 64
)

// An order is the state of one stream at a server.
type order struct {
	sync.Mutex
	closed   spans // have had their turn, or never will
	unknown  spans // closed, and forgotten by their sender; some may have been sent
	released spans // their sender has dropped them, so no message waits for them
	awaited  spans // the oldest waiting messages have found them missing
	waiting  spans
	turns    map[uint64]chan struct{} // of the waiting messages; closed when the turn has come
	starting spans                    // have had their turn, and are being persisted
	handling map[uint64]time.Time     // until when successors wait for each running handler
	credit   int                      // see backlog.go
	first    uint64                   // of the sender's latest run from which a message was handled
	since    uint64                   // the oldest message that is known to be of this subscription
	skipped  spans                    // closed since the latest turn; those from since on count as missed
	missed   uint64                   // further ones, not yet reported to the handler
	unsaved  bool                     // closed has a number that the inbox lacks
	restored bool                     // an earlier run may have handled more than closed has
	saved    time.Time                // when closed was last persisted
	filled   time.Time                // when a message has last arrived for which others were waiting
	changed  chan struct{}
}

func (o *order) notify() {
	close(o.changed)
	o.changed = make(chan struct{})
}

// A turn is the place of one message in its stream.
type turn struct {
	*order
	service      *Service
	stream       stream
	header       *wire.ServersHeader
	before, held spans
	arrived      time.Time
}

func predecessors(h *wire.ServersHeader) spans {
	return between(0, h.Seq).minus(unpackSpans(h.Running).minus(unpackSpans(h.Held)))
}

// turnOf returns the turn of a message, or nil if it is not ordered. direct means that its sender
// has sent this copy. full reports that too many earlier messages are waiting for missing ones.
func (s *Service) turnOf(from stream, m *wire.ServersMessage, h *wire.ServersHeader, direct bool) (t *turn, full bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	o := s.orders[from]
	if h == nil || (o == nil && len(s.orders) >= maxStreams) {
		return nil, false
	}
	if o == nil {
		saved := s.inbox.note(keyOf(from.sender, from.id(0)))
		o = &order{
			closed: unpackSpans(saved.GetHeld()), first: saved.GetFirst(), restored: saved.GetFirst() != 0, saved: time.Now(),
			turns: map[uint64]chan struct{}{}, handling: map[uint64]time.Time{}, changed: make(chan struct{}),
		}
		s.orders[from] = o
		if !o.restored {
			o.since = math.MaxUint64
		}
	}
	o.Lock()
	defer o.Unlock()
	if direct && h.First < o.first { // The sender's clock was set back during a restart.
		o.unknown = nil // The new run may use these numbers.
		return nil, false
	}
	if m.Subscribed || (m.AgeMs == 0 && !m.Repair) {
		o.since = min(o.since, h.Seq)
	}
	t = &turn{o, s, from, h, predecessors(h), unpackSpans(h.Held).newest(maxHeld).intersect(between(0, h.Seq)), time.Now()}
	absent := t.absent()
	return t, len(absent) > 0 && t.waiting.intersect(between(absent[0].lo, h.Seq)).count() >= maxWaiting
}

// outcomeOf returns the outcome of a message of the stream, also in an earlier run.
func (s *Service) outcomeOf(from stream, seq uint64) outcome {
	return s.inbox.outcomeOf(keyOf(from.sender, from.id(seq)))
}

// enter adds a new message to the waiting ones. It returns false if the message comes too late.
func (t *turn) enter() bool {
	t.Lock()
	defer t.Unlock()
	seq := t.header.Seq
	if t.closed.has(seq) || t.waiting.has(seq) {
		t.missed += t.unknown.intersect(only(seq)).count()
		t.unknown = t.unknown.minus(only(seq)).newest(anyCount)
		return false
	}
	if n := len(t.waiting); n > 0 && seq < t.waiting[n-1].hi {
		t.filled = time.Now()
	}
	t.waiting, t.turns[seq] = t.waiting.plus(only(seq)), make(chan struct{})
	t.since = min(t.since, seq) // The handler must learn of every gap after a message that it gets.
	t.release()
	for seq := range t.absent().when(!t.isQueued()).all() { // An earlier run of this node may have handled it.
		if o := t.service.outcomeOf(t.stream, seq); o == handled || o == failed {
			t.closed = t.closed.plus(only(seq))
		}
	}
	return true
}

// release ends the wait for the predecessors that the sender had dropped when this call began.
// Earlier headers may still list them. Those of an earlier run may be held by other servers, but
// this node refuses them if they are older than its inbox.
func (t *turn) release() {
	from := t.header.First
	if t.held.count() == maxHeld || len(t.held) == maxRuns { // The list may omit older ones.
		from = max(from, t.held[0].lo)
	}
	dropped := t.outstanding(t.before.intersect(between(from, t.header.Seq)).minus(t.held))
	runAge := time.Since(time.UnixMicro(int64(t.header.First)))
	if !t.service.inbox.covers(time.Now().Add(-runAge)) { // By the monotonic clock, as for a copy.
		dropped = dropped.plus(t.outstanding(t.held.intersect(between(0, t.header.First))))
	}
	if len(dropped) > 0 {
		t.released = t.released.plus(dropped).minus(t.closed).newest(anyCount)
		t.notify()
	}
}

// isStale reports whether the sender has kept m only for other servers, and it is older than this
// subscription. The messages that replaced it may be gone.
func (t *turn) isStale(m *wire.ServersMessage) bool {
	t.Lock()
	defer t.Unlock()
	return m.Repair && !m.ToAll && t.header.Seq < t.since
}

// refuse skips a message that is stale, or may be a duplicate.
func (t *turn) refuse() {
	t.Lock()
	defer t.Unlock()
	t.unknown = t.unknown.minus(only(t.header.Seq)).newest(anyCount)
	t.skip(only(t.header.Seq).minus(t.closed).minus(t.waiting))
}

func (t *turn) skip(lost spans) {
	t.closed = t.closed.plus(lost).covered(maxClosedRuns)
	t.skipped = t.skipped.plus(lost).covered(maxClosedRuns)
	t.unsaved = t.unsaved || len(lost) > 0
	t.notify()
}

// outstanding returns those of the messages that have not arrived, and are worth waiting for.
func (o *order) outstanding(messages spans) spans {
	return messages.minus(o.closed).minus(o.waiting).minus(o.released)
}

func (t *turn) absent() spans { return t.outstanding(t.held) }

func (t *turn) isQueued() bool { return len(t.waiting.intersect(t.before)) > 0 }

// await waits for the predecessors, and returns how many have been skipped. The caller must call
// start if the error is nil.
func (t *turn) await(ctx context.Context) (missed uint64, _ error) {
	t.Lock()
	t.sleep(ctx, t.untilTurn)
	if ctx.Err() != nil {
		t.Unlock()
		return 0, ctx.Err()
	}
	h, lost := t.header, t.before.minus(t.closed)
	unknown := unpackSpans(h.Unknown)
	gap := slices.DeleteFunc(lost.minus(unknown), func(r span) bool { return r.lo < h.First && r.isJump() })
	if t.restored {
		gap = t.neverHandled(gap)
	}
	t.unknown = t.unknown.plus(lost.intersect(unknown).minus(between(0, max(t.since, t.first)))).newest(anyCount)
	missed = t.missed + gap.plus(t.skipped).minus(between(0, t.since)).count()
	t.skipped = nil
	unsaved, seq := t.unsaved || len(lost) > 0 || h.First > t.first || t.restored || time.Since(t.saved) > time.Minute, only(h.Seq)
	t.closed, t.waiting, t.starting = t.closed.plus(lost).plus(seq).covered(maxClosedRuns), t.waiting.minus(seq), t.starting.plus(seq)
	t.first, t.missed, t.unsaved, t.restored = max(t.first, h.First), 0, false, false
	timeout, _ := timeouts(h)
	t.handling[h.Seq], t.credit = time.Now().Add(timeout), min(t.credit+creditPerTurn, creditPerCall*int(t.waiting.count()))
	if unsaved {
		t.saved = time.Now()
		defer t.save()
	}
	close(t.turns[h.Seq])
	delete(t.turns, h.Seq)
	t.notify()
	t.Unlock()
	return missed, nil
}

// save persists which messages must not be delivered any longer.
func (t *turn) save() {
	saved := t.service.inbox.putNote(t.service.group, keyOf(t.stream.sender, t.stream.id(0)), func() []byte {
		t.Lock()
		defer t.Unlock()
		return wire.Pack(&wire.ServersHeader{First: t.first, Held: t.closed.covered(maxClosedRuns).pack()})
	})
	if saved != nil {
		<-saved
	}
}

// neverHandled returns those of the messages that follow the last one that an earlier run has
// handled.
func (t *turn) neverHandled(lost spans) spans {
	var last uint64
	for seq := range lost.newest(16 * maxHeld).all() {
		if t.service.outcomeOf(t.stream, seq) != unseen {
			last = seq
		}
	}
	return lost.minus(between(0, last+1))
}

// sleep releases the lock for the time that delay returns, or until its channel is closed, and
// repeats that until the time is not positive, or ctx is done.
func (t *turn) sleep(ctx context.Context, delay func() (time.Duration, <-chan struct{})) {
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

// untilTurn is the delay for the predecessors that are waiting, missing or being handled. A
// message waits for a handler no longer than the handler's sender would have. So that a backlog is
// bounded, it waits for all of them no longer than a copy of it is kept.
func (t *turn) untilTurn() (wait time.Duration, _ <-chan struct{}) {
	if ahead := t.waiting.intersect(t.before); len(ahead) > 0 {
		return time.Hour, t.turns[ahead[len(ahead)-1].hi-1]
	}
	if absent := t.absent(); len(absent) > 0 {
		wait = GapTimeout - min(time.Since(t.arrived), time.Since(t.filled))
		if wait > 0 {
			if len(absent.minus(t.awaited)) > 0 {
				t.awaited = t.outstanding(t.awaited).plus(absent)
				t.notify() // The calls of its successors stop waiting.
			}
			return wait, t.changed
		}
		t.skip(absent)
	}
	for seq, until := range t.handling {
		if t.before.has(seq) {
			wait = max(wait, time.Until(until))
		}
	}
	_, limit := timeouts(t.header)
	return min(wait, limit-time.Since(t.arrived)), t.changed
}

// start waits until the predecessors' handlers have started. Its timer calls pass for this one.
func (t *turn) start(ctx context.Context) *time.Timer {
	t.Lock()
	defer t.Unlock()
	t.sleep(ctx, func() (time.Duration, <-chan struct{}) {
		return time.Hour * time.Duration(len(t.starting.intersect(t.before))), t.changed
	})
	return time.AfterFunc(headStart, func() { t.pass(false) })
}

// pass records that the handler has started, or has ended.
func (t *turn) pass(ended bool) {
	t.Lock()
	defer t.Unlock()
	t.starting = t.starting.minus(only(t.header.Seq))
	if ended {
		delete(t.handling, t.header.Seq)
	}
	t.notify()
}

// unseen returns the oldest of the offered messages that this node has yet to get. Those that it
// can only count as missed come after all others.
func (s *Service) unseen(from stream, offered spans) spans {
	if !s.node.Serves(pointers.Key(from.object)) {
		return nil
	}
	var skipped spans
	s.withOrder(from, func(o *order) {
		skipped = slices.DeleteFunc(offered.intersect(o.unknown), span.isJump) // A digest may cover unused numbers.
		offered = offered.minus(o.closed).minus(o.waiting)
	})
	if wanted := s.oldestUnseen(from, offered); len(wanted) > 0 {
		return wanted
	}
	return s.oldestUnseen(from, skipped)
}

// isJump reports whether r is as long as the unused numbers between two runs.
func (r span) isJump() bool { return r.hi-r.lo >= minJump }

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
func (s *Service) withOrder(from stream, f func(*order)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if o := s.orders[from]; o != nil {
		o.Lock()
		defer o.Unlock()
		f(o)
	}
}

func (o *order) isIdle() bool {
	o.Lock()
	defer o.Unlock()
	return len(o.waiting) == 0 && time.Since(o.saved) > streamTTL+time.Minute
}
