package links

import (
	"encoding/binary"
	"math/bits"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Death hints speed up failure detection: a node tells its neighbors which nodes it has recently
// found dead. A receiver that has such a node in its tables verifies the hint with its own probe.

const (
	// deathTTL is how long this node keeps telling neighbors about a node that it found dead.
	deathTTL = time.Minute
	// maxDeaths is the maximum number of recent deaths kept.
	maxDeaths = 32
	// minCloseness is how close on the ring (see closeness) a dead node must be to a hint's receiver
	// for the hint to be worth sending. The receiver probably has such a close node in its tables,
	// whereas it has only a few of the many more distant nodes.
	minCloseness = 4
	// minHints is the number of dead nodes that a message lists even if they are not close to the
	// receiver.
	minHints = 2
)

// death records a neighbor that this node found dead.
type death struct {
	ref    wire.Ref
	at     mono.Time
	heard  mono.Time // its last message
	number uint64    // sequence number among all deaths that this node has detected
}

// AddDeath records that this node's own probes found the neighbor of link l dead.
func (t *Table) AddDeath(l *Link, now mono.Time) {
	t.RemoveDeath(l.ID)
	t.deaths++
	t.recent = pushDeath(t.recent, death{wire.RefTo(l.ID, l.Generation), now, l.Heard, t.deaths})
}

// pushDeath appends a record. It displaces the oldest of a full list.
func pushDeath(list []death, d death) []death {
	if len(list) == maxDeaths {
		list = slices.Delete(list, 0, 1)
	}
	return append(list, d)
}

func deathOf(id idspace.ID) func(death) bool {
	return func(d death) bool { return d.ref.Matches(id) }
}

// cautionWindow is how long this node stays cautious after it suspected a neighbor or got a
// mass-failure alarm. During this time, every neighbor counts as possibly dead until it sends a
// message.
const cautionWindow = time.Minute

// NoteSilence records that a neighbor has become unresponsive. Other neighbors may have failed with
// it; see Doubtful.
func (t *Table) NoteSilence(now mono.Time) { t.lastSuspicion = now }

// Doubtful reports whether neighbor id may have failed together with another neighbor. That is the
// case if some neighbor became unresponsive recently, or there was an alarm, and id has sent
// nothing since.
func (t *Table) Doubtful(id idspace.ID, now mono.Time) bool {
	l := t.Link(id)
	return l != nil && t.lastSuspicion != 0 && now.Sub(t.lastSuspicion) < cautionWindow && l.Heard.Before(t.lastSuspicion)
}

// NoteAlarm records an alarm, which signals that many nodes may have failed together.
func (t *Table) NoteAlarm(now mono.Time) { t.lastSuspicion, t.alarm = now, now }

// Alarmed reports whether there was a mass-failure alarm within the last cautionWindow.
func (t *Table) Alarmed(now mono.Time) bool { return t.alarm != 0 && now.Sub(t.alarm) < cautionWindow }

// UnheardSinceAlarm reports whether there was a recent mass-failure alarm and neighbor id has sent
// nothing since.
func (t *Table) UnheardSinceAlarm(id idspace.ID, now mono.Time) bool {
	if !t.Alarmed(now) {
		return false
	}
	l := t.Link(id)
	return l != nil && l.Heard.Before(t.alarm)
}

// LastHeard returns the time of the last message from a neighbor that was recently found dead.
func (t *Table) LastHeard(id idspace.ID) (at mono.Time, ok bool) {
	if i := slices.IndexFunc(t.recent, deathOf(id)); i >= 0 {
		return t.recent[i].heard, true
	}
	return 0, false
}

// RefuteDeath records that a node has turned out to be alive. Only DeadRef still reports its death.
func (t *Table) RefuteDeath(id idspace.ID) {
	if i := slices.IndexFunc(t.recent, deathOf(id)); i >= 0 {
		t.refuted = pushDeath(t.refuted, t.recent[i])
		t.recent = slices.Delete(t.recent, i, i+1)
	}
}

// RemoveDeath deletes the death record of a node that is a neighbor again.
func (t *Table) RemoveDeath(id idspace.ID) {
	t.recent = slices.DeleteFunc(t.recent, deathOf(id))
	t.refuted = slices.DeleteFunc(t.refuted, deathOf(id))
}

// DeadRef returns a packed reference to the generation of id that this node has found dead within
// the last deathTTL, rightly or not. It returns nil if there is none.
func (t *Table) DeadRef(id idspace.ID, now mono.Time) []byte {
	for _, list := range [...][]death{t.recent, t.refuted} {
		if i := slices.IndexFunc(list, deathOf(id)); i >= 0 && now.Sub(list[i].at) <= deathTTL {
			return wire.AppendRef(nil, list[i].ref)
		}
	}
	return nil
}

// FoundDead reports whether this node's own probes found id dead within the last deathTTL.
func (t *Table) FoundDead(id idspace.ID, now mono.Time) bool {
	return slices.ContainsFunc(t.recent, func(d death) bool { return d.ref.Matches(id) && now.Sub(d.at) <= deathTTL })
}

// HasDeathSince reports whether this node has found a neighbor dead since the given time.
func (t *Table) HasDeathSince(since mono.Time) bool {
	return len(t.recent) > 0 && t.recent[len(t.recent)-1].at >= since
}

// HintsSent records that receiver has been told of all dead nodes so far, so that Hints does not
// return them again.
func (t *Table) HintsSent(receiver idspace.ID) {
	if l := t.Link(receiver); l != nil {
		l.deathsReported = t.deaths
	}
}

// Hints returns packed references to up to wire.MaxDead recently dead nodes that have not yet been
// reported to receiver. The nodes that receiver most likely has in its tables come first.
func (t *Table) Hints(receiver idspace.ID, now mono.Time) (packed []byte) {
	unreported := t.appendUnreported(make([]death, 0, maxDeaths), receiver, now)
	slices.SortStableFunc(unreported, func(a, b death) int { return closeness(b.ref, receiver) - closeness(a.ref, receiver) })
	for i, d := range unreported {
		if i == wire.MaxDead || (i >= minHints && closeness(d.ref, receiver) < minCloseness) {
			break
		}
		packed = wire.AppendRef(packed, d.ref)
	}
	return packed
}

// appendUnreported appends to list the recent deaths not yet reported to receiver, newest first.
func (t *Table) appendUnreported(list []death, receiver idspace.ID, now mono.Time) []death {
	reported := uint64(0)
	if l := t.Link(receiver); l != nil {
		reported = l.deathsReported
	}
	for _, d := range slices.Backward(t.recent) {
		if d.number <= reported || now.Sub(d.at) > deathTTL {
			break
		}
		list = append(list, d)
	}
	return list
}

// closeness measures how close node r is to id on the ring; a higher value means closer. It is the
// number of leading zero bits in their ring distance. That number is at least the length of their
// common prefix in bits. Unlike the prefix length, it is also high for adjacent IDs whose first
// digits differ.
func closeness(r wire.Ref, id idspace.ID) int {
	a, b := binary.BigEndian.Uint64(r.Prefix[:]), binary.BigEndian.Uint64(id[:])
	return bits.LeadingZeros64(min(a-b, b-a))
}
