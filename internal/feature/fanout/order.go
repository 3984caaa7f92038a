package fanout

import (
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// This file and backlog.go are a state machine without locks, clocks or I/O. line.go drives it.
//
// A message follows all earlier ones of its stream, except those whose calls were still running
// when its own began. It waits for the predecessors that are here, or that its header lists as
// held. Any other one is skipped, and refused if it arrives after all. A sender may not know the
// last messages of its previous run, so these count as missed only once a copy arrives.

const (
	// GapTimeout is how long a message waits for a missing predecessor while no other arrives.
	GapTimeout = 10 * time.Second
	// maxClosedRuns bounds the state of a stream.
	maxClosedRuns = 64
)

// An order is the state of one stream at a server.
type order struct {
	closed   spans // have had their turn, or never will
	unknown  spans // closed, and forgotten by their sender; some may have been sent
	released spans // their sender has dropped them, so no message waits for them
	awaited  spans // the oldest waiting messages have found them missing
	waiting  spans
	starting spans                // have had their turn, and are being persisted
	handling map[uint64]time.Time // until when successors wait for each running handler
	credit   int                  // see backlog.go
	first    uint64               // of the sender's latest run from which a message was handled
	since    uint64               // the oldest message that is known to be of this subscription
	skipped  spans                // closed since the latest turn; those from since on count as missed
	missed   uint64               // further ones, not yet reported to the handler
	unsaved  bool                 // closed has a number that the inbox lacks
	restored bool                 // an earlier run may have handled more than closed has
	saved    time.Time            // when closed was last persisted
	filled   time.Time            // when a message has last arrived for which others were waiting
	changes  int                  // counts the changes that may end a wait

	outcomeOf func(seq uint64) outcome // also in an earlier run
}

// newOrder returns the order of a stream. saved is its note from an earlier run, or nil.
func newOrder(saved *wire.ServersHeader, outcomeOf func(uint64) outcome, now time.Time) *order {
	o := &order{
		closed: unpackSpans(saved.GetHeld()), first: saved.GetFirst(), restored: saved.GetFirst() != 0, saved: now,
		handling: map[uint64]time.Time{}, outcomeOf: outcomeOf,
	}
	if !o.restored {
		o.since = math.MaxUint64
	}
	return o
}

// note returns which messages must not be delivered any longer.
func (o *order) note() *wire.ServersHeader {
	return &wire.ServersHeader{First: o.first, Held: o.closed.covered(maxClosedRuns).pack()}
}

func (o *order) isIdle(now time.Time) bool {
	return len(o.waiting) == 0 && now.Sub(o.saved) > streamTTL+time.Minute
}

// A turn is the place of one message in its stream.
type turn struct {
	*order
	header       *wire.ServersHeader
	before, held spans
	arrived      time.Time
}

func predecessors(h *wire.ServersHeader) spans {
	return between(0, h.Seq).minus(unpackSpans(h.Running).minus(unpackSpans(h.Held)))
}

// place returns the turn of a message, or nil if it is not ordered. direct means that its sender
// has sent this copy. full reports that too many earlier messages are waiting for missing ones.
func (o *order) place(m *wire.ServersMessage, h *wire.ServersHeader, direct bool, now time.Time) (t *turn, full bool) {
	if direct && h.First < o.first { // The sender's clock was set back during a restart.
		o.unknown = nil // The new run may use these numbers.
		return nil, false
	}
	if m.Subscribed || (m.AgeMs == 0 && !m.Repair) {
		o.since = min(o.since, h.Seq)
	}
	t = &turn{o, h, predecessors(h), unpackSpans(h.Held).newest(maxHeld).intersect(between(0, h.Seq)), now}
	absent := t.absent()
	return t, len(absent) > 0 && t.waiting.intersect(between(absent[0].lo, h.Seq)).count() >= maxWaiting
}

// enter adds a new message to the waiting ones. It returns false if the message comes too late.
// knowsRun means that the inbox reaches back to the start of its sender's run.
func (t *turn) enter(knowsRun bool, now time.Time) bool {
	seq := t.header.Seq
	if t.closed.has(seq) || t.waiting.has(seq) {
		t.missed += t.unknown.intersect(only(seq)).count()
		t.unknown = t.unknown.minus(only(seq)).newest(anyCount)
		return false
	}
	if n := len(t.waiting); n > 0 && seq < t.waiting[n-1].hi {
		t.filled = now
	}
	t.waiting = t.waiting.plus(only(seq))
	t.since = min(t.since, seq) // The handler must learn of every gap after a message that it gets.
	t.release(knowsRun)
	for seq := range t.absent().when(!t.isQueued()).all() { // An earlier run of this node may have handled it.
		if o := t.outcomeOf(seq); o == handled || o == failed {
			t.closed = t.closed.plus(only(seq))
		}
	}
	return true
}

// release ends the wait for the predecessors that the sender had dropped when this call began.
// Earlier headers may still list them. Those of an earlier run may be held by other servers, but
// this node refuses them if they are older than its inbox.
func (t *turn) release(knowsRun bool) {
	from := t.header.First
	if t.held.count() == maxHeld || len(t.held) == maxRuns { // The list may omit older ones.
		from = max(from, t.held[0].lo)
	}
	dropped := t.outstanding(t.before.intersect(between(from, t.header.Seq)).minus(t.held))
	if !knowsRun {
		dropped = dropped.plus(t.outstanding(t.held.intersect(between(0, t.header.First))))
	}
	if len(dropped) > 0 {
		t.released = t.released.plus(dropped).minus(t.closed).newest(anyCount)
		t.changes++
	}
}

// isStale reports whether the sender has kept m only for other servers, and it is older than this
// subscription. The messages that replaced it may be gone.
func (t *turn) isStale(m *wire.ServersMessage) bool {
	return m.Repair && !m.ToAll && t.header.Seq < t.since
}

// refuse skips a message that is stale, or may be a duplicate.
func (t *turn) refuse() {
	t.unknown = t.unknown.minus(only(t.header.Seq)).newest(anyCount)
	t.skip(only(t.header.Seq).minus(t.closed).minus(t.waiting))
}

func (t *turn) skip(lost spans) {
	t.closed = t.closed.plus(lost).covered(maxClosedRuns)
	t.skipped = t.skipped.plus(lost).covered(maxClosedRuns)
	t.unsaved = t.unsaved || len(lost) > 0
	t.changes++
}

// outstanding returns those of the messages that have not arrived, and are worth waiting for.
func (o *order) outstanding(messages spans) spans {
	return messages.minus(o.closed).minus(o.waiting).minus(o.released)
}

func (t *turn) absent() spans { return t.outstanding(t.held) }

func (t *turn) isQueued() bool { return len(t.waiting.intersect(t.before)) > 0 }

// take gives the message its turn. It returns how many predecessors have been skipped, and whether
// the note must be persisted before the handler runs.
func (t *turn) take(now time.Time) (missed uint64, unsaved bool) {
	h, lost := t.header, t.before.minus(t.closed)
	unknown := unpackSpans(h.Unknown)
	gap := slices.DeleteFunc(lost.minus(unknown), func(r span) bool { return r.lo < h.First && r.isJump() })
	if t.restored {
		gap = t.neverHandled(gap)
	}
	t.unknown = t.unknown.plus(lost.intersect(unknown).minus(between(0, max(t.since, t.first)))).newest(anyCount)
	missed = t.missed + gap.plus(t.skipped).minus(between(0, t.since)).count()
	t.skipped = nil
	unsaved, seq := t.unsaved || len(lost) > 0 || h.First > t.first || t.restored || now.Sub(t.saved) > time.Minute, only(h.Seq)
	t.closed, t.waiting, t.starting = t.closed.plus(lost).plus(seq).covered(maxClosedRuns), t.waiting.minus(seq), t.starting.plus(seq)
	t.first, t.missed, t.unsaved, t.restored = max(t.first, h.First), 0, false, false
	timeout, _ := timeouts(h)
	t.handling[h.Seq], t.credit = now.Add(timeout), min(t.credit+creditPerTurn, creditPerCall*int(t.waiting.count()))
	if unsaved {
		t.saved = now
	}
	t.changes++
	return missed, unsaved
}

// neverHandled returns those of the messages that follow the last one that an earlier run has
// handled.
func (t *turn) neverHandled(lost spans) spans {
	var last uint64
	for seq := range lost.newest(16 * maxHeld).all() {
		if t.outcomeOf(seq) != unseen {
			last = seq
		}
	}
	return lost.minus(between(0, last+1))
}

// untilTurn is the delay for the predecessors that are waiting, missing or being handled. A
// message waits for a handler no longer than the handler's sender would have. So that a backlog is
// bounded, it waits for all of them no longer than a copy of it is kept.
// It also returns the waiting predecessors.
func (t *turn) untilTurn(now time.Time) (wait time.Duration, ahead spans) {
	if ahead := t.waiting.intersect(t.before); len(ahead) > 0 {
		return time.Hour, ahead
	}
	if absent := t.absent(); len(absent) > 0 {
		wait = GapTimeout - min(now.Sub(t.arrived), now.Sub(t.filled))
		if wait > 0 {
			if len(absent.minus(t.awaited)) > 0 {
				t.awaited = t.outstanding(t.awaited).plus(absent)
				t.changes++ // The calls of its successors stop waiting.
			}
			return wait, nil
		}
		t.skip(absent)
	}
	for seq, until := range t.handling {
		if t.before.has(seq) {
			wait = max(wait, until.Sub(now))
		}
	}
	_, limit := timeouts(t.header)
	return min(wait, limit-now.Sub(t.arrived)), nil
}

// pass records that the handler has started, or has ended.
func (t *turn) pass(ended bool) {
	t.starting = t.starting.minus(only(t.header.Seq))
	if ended {
		delete(t.handling, t.header.Seq)
	}
	t.changes++
}

// isJump reports whether r is as long as the unused numbers between two runs.
func (r span) isJump() bool { return r.hi-r.lo >= minJump }
