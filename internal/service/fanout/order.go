package fanout

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A message follows all earlier ones of its stream, except those whose calls were still running
// when its own began. It waits for the predecessors that are here, or that its header lists as
// held.
// Any other one is skipped, and refused if it arrives after all. A sender without a datastore does
// not know the last messages of its previous run, so these count as missed only once a copy
// arrives.

const (
	// GapTimeout is how long a message waits for a predecessor: for a missing one while no other
	// arrives, and for the handler of another one from its start.
	GapTimeout = 10 * time.Second
	// maxBacklogTime is the wait after which the waiting messages share one GapTimeout, so that a
	// handler that is slower than the sender stalls nothing.
	maxBacklogTime = 30 * time.Second
	// maxStreams is the number of streams that are ordered at the same time.
	maxStreams = 1 << 16
	// maxClosedRuns bounds the state of a stream.
	maxClosedRuns = 64
	// maxWaiting is the number of messages of a stream that wait for missing ones.
	maxWaiting = 512
)

var errBacklog = errors.New("too many messages are waiting for their predecessors")

// orders holds the streams that this node receives.
type orders struct {
	mu      sync.Mutex
	streams map[stream]*order
}

// An order is the state of one stream at a server. orders.mu guards it.
type order struct {
	closed   spans // have been passed to the handler, or never will be
	unknown  spans // closed, of a run that the sender has forgotten; some may have been sent
	waiting  spans
	handling map[uint64]time.Time // when each running handler began; zero until it does
	first    uint64               // of the sender's latest run from which a message was handled
	missed   uint64               // not yet reported to the handler
	unsaved  bool                 // closed has a number that the inbox lacks
	restored bool                 // an earlier run may have handled more than closed has
	saved    time.Time            // when closed was last persisted
	filled   time.Time            // when a message has last arrived for which others were waiting
	progress time.Time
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

// turnOf returns the turn of a message, or nil if it is not ordered. direct means that its sender
// has sent this copy.
func (s *Service) turnOf(from stream, h *wire.ServersHeader, direct bool) *turn {
	if h == nil {
		return nil
	}
	s.orders.mu.Lock()
	defer s.orders.mu.Unlock()
	o := s.orders.streams[from]
	if o == nil {
		if len(s.orders.streams) >= maxStreams {
			return nil
		}
		o = &order{handling: map[uint64]time.Time{}, changed: make(chan struct{}), progress: time.Now()}
		if saved, err := wire.Unpack(s.inbox.note(keyOf(from.sender, from.id(0))), new(wire.ServersHeader)); err == nil {
			o.closed, o.first, o.restored = unpackSpans(saved.Held), saved.First, saved.First != 0
		}
		s.orders.streams[from] = o
	}
	if direct && h.First < o.first { // The sender's clock was set back during a restart.
		o.unknown = nil // The new run may use these numbers.
		return nil
	}
	held := unpackSpans(h.Held).newest(maxHeld).intersect(between(0, h.Seq))
	return &turn{o, s, from, h, between(0, h.Seq).minus(unpackSpans(h.Running)).plus(held), held, time.Now()}
}

// isBeyondBacklog reports whether too many earlier messages are waiting, and some are missing.
func (t *turn) isBeyondBacklog() bool {
	t.service.orders.mu.Lock()
	defer t.service.orders.mu.Unlock()
	return t.waiting.count() >= maxWaiting && t.waiting[0].lo < t.header.Seq && len(t.absent()) > 0
}

// lacks returns the predecessors that have not arrived.
func (t *turn) lacks() spans {
	t.service.orders.mu.Lock()
	defer t.service.orders.mu.Unlock()
	return t.absent().newest(maxHeld)
}

// enter adds a new message to the waiting ones. It returns false if the message comes too late.
func (t *turn) enter() bool {
	t.service.orders.mu.Lock()
	defer t.service.orders.mu.Unlock()
	if t.closed.has(t.header.Seq) {
		if t.resolve() {
			t.missed++
		}
		return false
	}
	if n := len(t.waiting); n > 0 && t.header.Seq < t.waiting[n-1].hi {
		t.filled = time.Now()
	}
	t.waiting = t.waiting.plus(only(t.header.Seq))
	for seq := range t.absent().all() { // An earlier run of this node may have handled it.
		if o := t.service.inbox.outcomeOf(keyOf(t.stream.sender, t.stream.id(seq))); o == handled || o == failed {
			t.closed = t.closed.plus(only(seq))
		}
	}
	return true
}

// resolve removes the message from the unknown ones, and reports whether it was among them.
func (t *turn) resolve() bool {
	was := t.unknown.has(t.header.Seq)
	t.unknown = t.unknown.minus(only(t.header.Seq)).newest(1 << 62)
	return was
}

// refuse skips a message that may be a duplicate.
func (t *turn) refuse() {
	t.service.orders.mu.Lock()
	defer t.service.orders.mu.Unlock()
	t.resolve()
	if !t.waiting.has(t.header.Seq) {
		t.skip(only(t.header.Seq).minus(t.closed))
	}
}

func (t *turn) skip(lost spans) {
	t.closed, t.missed = t.closed.plus(lost).covered(maxClosedRuns), t.missed+lost.count()
	t.unsaved = t.unsaved || len(lost) > 0
	t.notify()
}

func (t *turn) absent() spans { return t.held.minus(t.closed).minus(t.waiting) }

// wants reports whether the message is waiting, and returns the predecessors that it lacks.
func (t *turn) wants() (lacking spans, waiting bool) {
	t.service.orders.mu.Lock()
	defer t.service.orders.mu.Unlock()
	if !t.waiting.has(t.header.Seq) {
		return nil, false
	}
	return t.absent(), true
}

// await waits for the predecessors, and returns how many have been skipped. The caller must call
// end if the error is nil.
func (t *turn) await(ctx context.Context) (missed uint64, _ error) {
	s := t.service
	s.orders.mu.Lock()
	for wait := t.delay(); wait > 0; wait = t.delay() {
		changed := t.changed
		s.orders.mu.Unlock()
		select {
		case <-changed:
		case <-time.After(wait):
		case <-ctx.Done():
			return 0, ctx.Err()
		}
		s.orders.mu.Lock()
	}
	lost := t.before.minus(t.closed)
	gap := t.realMessages(lost)
	if t.first != 0 && t.before.has(t.header.First-1) {
		t.unknown = t.unknown.plus(lost.minus(gap).minus(between(0, t.first))).newest(1 << 62)
	}
	switch {
	case t.restored:
		t.missed += s.neverHandled(t.stream, gap)
	case t.first != 0: // Otherwise this node has only just subscribed.
		t.missed += gap.count()
	}
	unsaved, seq := t.unsaved || len(lost) > 0 || t.header.First > t.first || time.Since(t.saved) > time.Minute, only(t.header.Seq)
	if t.restored = false; unsaved {
		t.saved = time.Now()
	}
	t.closed, t.waiting = t.closed.plus(lost).plus(seq).covered(maxClosedRuns), t.waiting.minus(seq)
	t.first, t.progress, t.handling[t.header.Seq] = max(t.first, t.header.First), time.Now(), time.Time{}
	missed, t.missed, t.unsaved = t.missed, 0, false
	s.orders.mu.Unlock()
	if unsaved {
		s.inbox.putNote(s.group, keyOf(t.stream.sender, t.stream.id(0)), func() []byte {
			s.orders.mu.Lock()
			defer s.orders.mu.Unlock()
			return wire.Pack(&wire.ServersHeader{First: t.first, Held: t.closed.covered(maxClosedRuns).pack()})
		})
	}
	return missed, nil
}

// realMessages returns those of the numbers that the sender has used. It leaves out many between
// its runs. If it has a datastore, it lists the latest such jumps as running.
func (t *turn) realMessages(numbers spans) spans {
	if t.before.has(t.header.First - 1) {
		return numbers.minus(between(0, t.header.First))
	}
	return slices.DeleteFunc(slices.Clone(numbers), func(r span) bool { return r.lo < t.header.First && r.isJump() })
}

// neverHandled returns how many of the messages follow the last one that an earlier run has
// handled.
func (s *Service) neverHandled(from stream, lost spans) uint64 {
	var last uint64
	for seq := range lost.newest(16 * maxHeld).all() {
		if s.inbox.outcomeOf(keyOf(from.sender, from.id(seq))) != unseen {
			last = seq
		}
	}
	return lost.minus(between(0, last+1)).count()
}

// delay returns how long to wait before it is called again, or 0 if the message may be handled.
func (t *turn) delay() (wait time.Duration) {
	if absent := t.absent(); len(absent) > 0 {
		if wait = GapTimeout - min(time.Since(t.arrived), time.Since(t.filled)); wait > 0 {
			return wait
		}
		t.skip(absent)
	}
	if len(t.waiting.intersect(t.before)) > 0 {
		return GapTimeout
	}
	limit := GapTimeout
	if time.Since(t.arrived) > maxBacklogTime {
		limit /= time.Duration(t.waiting.count())
	}
	wait = 0
	for seq, began := range t.handling {
		if t.before.has(seq) && began.IsZero() {
			return GapTimeout
		} else if t.before.has(seq) {
			wait = max(wait, limit-time.Since(began))
		}
	}
	return wait
}

// start records that the handler is being called.
func (t *turn) start() {
	t.service.orders.mu.Lock()
	defer t.service.orders.mu.Unlock()
	t.handling[t.header.Seq] = time.Now()
	t.notify()
}

func (t *turn) end() {
	t.service.orders.mu.Lock()
	defer t.service.orders.mu.Unlock()
	delete(t.handling, t.header.Seq)
	t.progress = time.Now()
	t.notify()
}

// unseen returns the oldest of the offered messages that this node has yet to get. Those that it
// can only count as missed come after all others.
func (s *Service) unseen(from stream, offered spans) spans {
	var skipped spans
	s.orders.mu.Lock()
	if o := s.orders.streams[from]; o != nil {
		skipped = slices.DeleteFunc(offered.intersect(o.unknown), span.isJump) // A digest may cover unused numbers.
		offered = offered.minus(o.closed).minus(o.waiting)
	}
	s.orders.mu.Unlock()
	if wanted := s.oldestUnseen(from, offered); len(wanted) > 0 {
		return wanted
	}
	return s.oldestUnseen(from, skipped)
}

// isJump reports whether r is as long as the unused numbers between two runs.
func (r span) isJump() bool { return r.hi-r.lo >= minJump }

func (s *Service) oldestUnseen(from stream, offered spans) (wanted spans) {
	for seq := range offered.newest(16 * maxHeld).all() {
		if s.inbox.outcomeOf(keyOf(from.sender, from.id(seq))) != unseen {
			continue
		}
		if wanted = wanted.plus(only(seq)); wanted.count() == maxPushes || len(wanted) == maxRuns {
			break
		}
	}
	return wanted
}

func (all *orders) sweep() {
	all.mu.Lock()
	defer all.mu.Unlock()
	maps.DeleteFunc(all.streams, func(_ stream, o *order) bool { return len(o.waiting) == 0 && time.Since(o.progress) > streamTTL })
}
