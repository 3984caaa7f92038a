package fanout

import (
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// This file and queue.go are a state machine without locks, clocks or I/O. line.go drives it.
//
// The messages of a stream form one queue, and one handler runs at a time. A message follows all
// earlier ones, except those whose calls were still running when its own began. It waits for the
// predecessors that its header lists as held. Any other one is skipped, and refused if it arrives
// after all. A sender may not know the last messages of its previous run, so these count as missed
// only once a copy arrives.

const (
	// GapTimeout is how long a message waits for a missing predecessor while no other arrives.
	GapTimeout = 10 * time.Second
	// maxClosedRuns bounds the state of a stream.
	maxClosedRuns = 64
)

// An order is the state of one stream at a server.
type order struct {
	queue    queue
	waiting  spans     // the numbers in queue
	closed   spans     // have had their turn, or never will
	unknown  spans     // closed, and forgotten by their sender; some may have been sent
	released spans     // their sender has dropped them, so no message waits for them
	first    uint64    // of the sender's latest run from which a message was handled
	since    uint64    // the oldest message that is known to be of this subscription
	skipped  spans     // closed since the latest turn; those from since on count as missed
	missed   uint64    // further ones, not yet reported to the handler
	used     time.Time // when an ordered message has last had its turn
	filled   time.Time // when a message has last arrived for which others were waiting
}

// newOrder returns the order of a stream. saved is its latest note, or nil. For room, see queue.
func newOrder(saved *wire.ServersHeader, room *int, now time.Time) order {
	o := order{queue: queue{room: room}, closed: unpackSpans(saved.GetHeld()), first: saved.GetFirst(), used: now}
	o.skip(unpackSpans(saved.GetRunning())) // Their handlers may have run before a crash.
	if o.first == 0 {
		o.since = math.MaxUint64
	}
	return o
}

// note returns which messages must not be delivered any longer.
func (o *order) note() *wire.ServersHeader {
	return &wire.ServersHeader{First: o.first, Held: o.closed.pack()}
}

// isIdle reports whether no message is here, and no copy of an earlier one can arrive.
func (o *order) isIdle(now time.Time) bool {
	return len(o.queue.turns) == 0 && o.queue.current == nil && now.Sub(o.used) > streamTTL
}

// A turn is the place of one message in its stream.
type turn struct {
	parcel
	header       *wire.ServersHeader // nil if the message is not ordered; its sets are then empty
	number       spans
	before, held spans
	rank         uint64 // see queue.add
	arrived      time.Time
}

func predecessors(h *wire.ServersHeader) spans {
	return between(0, h.Seq).minus(unpackSpans(h.Running).minus(unpackSpans(h.Held)))
}

// place returns the turn of m, whose header h may be nil. direct means that its sender has sent
// this copy.
func (o *order) place(m *wire.ServersMessage, h *wire.ServersHeader, direct bool, now time.Time) *turn {
	if h != nil && direct && h.First < o.first { // The sender's clock was set back during a restart.
		o.unknown = nil // The new run may use these numbers.
		if o.isIdle(now) {
			*o = newOrder(nil, o.queue.room, now)
		}
	}
	if h == nil || (direct && h.First < o.first) {
		return &turn{arrived: now}
	}
	if m.Subscribed || (m.AgeMs == 0 && !m.Repair) {
		o.since = min(o.since, h.Seq)
	}
	held := unpackSpans(h.Held).newest(maxHeld).intersect(between(0, h.Seq))
	return &turn{header: h, number: only(h.Seq), before: predecessors(h), held: held, arrived: now}
}

// isStale reports whether the sender has kept m only for other servers, and it is older than this
// subscription. The messages that replaced it may be gone.
func (o *order) isStale(t *turn, m *wire.ServersMessage) bool {
	return t.header != nil && m.Repair && !m.ToAll && t.header.Seq < o.since
}

// refuse skips a message that is stale, or may be a duplicate.
func (o *order) refuse(t *turn) {
	o.unknown = o.unknown.minus(t.number).newest(anyCount)
	o.skip(t.number.minus(o.closed).minus(o.waiting))
}

func (o *order) skip(lost spans) {
	o.closed = o.closed.plus(lost).covered(maxClosedRuns)
	o.skipped = o.skipped.plus(lost).covered(maxClosedRuns)
}

// enter adds a new message to the queue. It returns false if the message comes too late.
// knowsRun means that the inbox reaches back to the start of the sender's run.
func (o *order) enter(t *turn, knowsRun bool) bool {
	if t.header != nil {
		seq := t.header.Seq
		if o.closed.has(seq) || o.waiting.has(seq) {
			o.missed += o.unknown.intersect(t.number).count()
			o.unknown = o.unknown.minus(t.number).newest(anyCount)
			return false
		}
		if n := len(o.waiting); n > 0 && seq < o.waiting[n-1].hi {
			o.filled = t.arrived
		}
		o.waiting = o.waiting.plus(t.number)
		o.since = min(o.since, seq) // The handler must learn of every gap after a message that it gets.
		o.release(t, knowsRun)
	}
	o.queue.add(t)
	return true
}

// release ends the wait for the predecessors that the sender had dropped when the call of t began.
// Earlier headers may still list them. Those of an earlier run may be held by other servers, but
// this node refuses them if they are older than its inbox.
func (o *order) release(t *turn, knowsRun bool) {
	from := t.header.First
	if t.held.count() == maxHeld || len(t.held) == maxRuns { // The list may omit older ones.
		from = max(from, t.held[0].lo)
	}
	dropped := t.before.intersect(between(from, t.header.Seq)).minus(t.held)
	if !knowsRun {
		dropped = dropped.plus(t.held.intersect(between(0, t.header.First)))
	}
	o.released = o.released.plus(o.outstanding(dropped)).minus(o.closed).newest(anyCount)
}

// outstanding returns those of the messages that have not arrived, and are worth waiting for.
func (o *order) outstanding(messages spans) spans {
	return messages.minus(o.closed).minus(o.waiting).minus(o.released)
}

// next gives the oldest message its turn, and returns it with the number of messages that have
// been missed before it. While it waits for predecessors, next returns only the remaining time.
// The queue must have a message, and no current one.
func (o *order) next(now time.Time) (t *turn, missed uint64, wait time.Duration) {
	q := &o.queue
	t = q.turns[0]
	wait = GapTimeout - min(now.Sub(t.arrived), now.Sub(o.filled))
	if wait > 0 && len(o.outstanding(t.held)) > 0 {
		return nil, 0, wait
	}
	o.advance(now)
	q.current, q.began, q.credit = t, now, min(q.credit+creditPerTurn, creditPerCall*len(q.turns))
	missed, o.missed = o.missed, 0
	return t, missed, 0
}

// overflow drops and returns the oldest message if the queue takes more memory than it leaves. So
// the longest queues drop first, and a stuck handler leaves room for the other streams. A later
// message remains, which reports the loss.
func (o *order) overflow(now time.Time) *turn {
	if len(o.queue.turns) < 2 || o.queue.bytes <= *o.queue.room {
		return nil
	}
	o.missed++
	return o.advance(now)
}

// advance removes the oldest message from the queue. It closes that message and its
// predecessors, and counts those that are lost.
func (o *order) advance(now time.Time) *turn {
	t := o.queue.pop()
	h := t.header
	if h == nil {
		return t
	}
	o.skip(o.outstanding(t.held))
	lost, unknown := t.before.minus(o.closed), unpackSpans(h.Unknown)
	gap := slices.DeleteFunc(lost.minus(unknown), func(r span) bool { return r.lo < h.First && r.isJump() })
	o.unknown = o.unknown.plus(lost.intersect(unknown).minus(between(0, max(o.since, o.first)))).newest(anyCount)
	o.missed += gap.plus(o.skipped).minus(between(0, o.since)).count()
	o.closed, o.waiting = o.closed.plus(lost).plus(t.number).covered(maxClosedRuns), o.waiting.minus(t.number)
	o.first, o.skipped, o.used = max(o.first, h.First), nil, now
	return t
}

// isJump reports whether r is as long as the unused numbers between two runs.
func (r span) isJump() bool { return r.hi-r.lo >= minJump }
