package links

import (
	"encoding/binary"
	"math/bits"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Dead hints: a node tells its neighbors which others it has lately found dead. Those that point
// at a dead node then probe it themselves before they believe it.

const (
	// deathLife is for how long a death is told.
	deathLife = time.Minute
	// maxDeaths is how many deaths are remembered.
	maxDeaths = 32
	// minAlike is how many leading bits the IDs of a dead node and a reader share (see alike) that
	// is likely to point at it. At higher levels most nodes point at a few of very many.
	minAlike = 4
	// minHints is how many deaths a message names even if the reader is not likely to point at
	// them.
	minHints = 2
)

// death is a neighbor that was found dead. At most maxDeaths are kept, the latest last.
type death struct {
	ref    wire.Ref
	at     mono.Time
	number uint64 // counts all deaths that this node has found
}

// AddDeath notes that this node itself has found a neighbor dead.
func (t *Table) AddDeath(l *Link, now mono.Time) {
	t.RemoveDeath(l.ID)
	if len(t.recent) == maxDeaths {
		t.recent = slices.Delete(t.recent, 0, 1)
	}
	t.deaths++
	t.recent = append(t.recent, death{wire.RefTo(l.ID, l.Generation), now, t.deaths})
}

// wary is how long after a neighbor went silent others are doubted that were not heard since.
const wary = time.Minute

// NoteSilence notes that a neighbor did not answer. Others may have died with it.
func (t *Table) NoteSilence(now mono.Time) { t.silence = now }

// Doubtful reports whether id is a neighbor that was not heard since another one went silent.
func (t *Table) Doubtful(id idspace.ID, now mono.Time) bool {
	l := t.Link(id)
	return l != nil && t.silence != 0 && now.Sub(t.silence) < wary && l.Heard.Before(t.silence)
}

// NoteAlarm notes that many nodes may have died at once.
func (t *Table) NoteAlarm(now mono.Time) { t.silence, t.alarm = now, now }

// Alarmed reports whether there was an alarm lately.
func (t *Table) Alarmed(now mono.Time) bool { return t.alarm != 0 && now.Sub(t.alarm) < wary }

// UnheardSinceAlarm reports whether id is a neighbor that was not heard since a recent alarm.
func (t *Table) UnheardSinceAlarm(id idspace.ID, now mono.Time) bool {
	if !t.Alarmed(now) {
		return false
	}
	l := t.Link(id)
	return l != nil && l.Heard.Before(t.alarm)
}

// MostlyLost reports whether at least as many neighbors were found dead within d as are left.
func (t *Table) MostlyLost(d time.Duration, now mono.Time) bool {
	lost := 0
	for _, x := range t.recent {
		if now.Sub(x.at) < d {
			lost++
		}
	}
	return lost > 0 && lost >= min(t.Count(), maxDeaths)
}

// RemoveDeath notes that a node lives after all.
func (t *Table) RemoveDeath(id idspace.ID) {
	t.recent = slices.DeleteFunc(t.recent, func(d death) bool { return d.ref.Matches(id) })
}

// FoundDead reports whether this node itself has lately found id dead.
func (t *Table) FoundDead(id idspace.ID, now mono.Time) bool {
	return slices.ContainsFunc(t.recent, func(d death) bool { return d.ref.Matches(id) && now.Sub(d.at) <= deathLife })
}

// HintsSent notes that reader has been told of all deaths so far.
func (t *Table) HintsSent(reader idspace.ID) {
	if l := t.Link(reader); l != nil {
		l.deathsTold = t.deaths
	}
}

// Hints returns references to nodes that were lately found dead and that reader has not been told
// of, packed, at most wire.MaxDead. It names those first that reader is likely to point at.
func (t *Table) Hints(reader idspace.ID, now mono.Time) (packed []byte) {
	untold := t.appendUntold(make([]death, 0, maxDeaths), reader, now)
	slices.SortStableFunc(untold, func(a, b death) int { return alike(b.ref, reader) - alike(a.ref, reader) })
	for i, d := range untold {
		if i == wire.MaxDead || i >= minHints && alike(d.ref, reader) < minAlike {
			break
		}
		packed = wire.AppendRef(packed, d.ref)
	}
	return packed
}

// appendUntold appends to list the deaths that reader has not been told of, the latest first.
func (t *Table) appendUntold(list []death, reader idspace.ID, now mono.Time) []death {
	told := uint64(0)
	if l := t.Link(reader); l != nil {
		told = l.deathsTold
	}
	for _, d := range slices.Backward(t.recent) {
		if d.number <= told || now.Sub(d.at) > deathLife {
			break
		}
		list = append(list, d)
	}
	return list
}

// alike returns how many leading bits of the distance on the ring between r and id are zero. It is
// at least the number of leading bits that they share, and also high for neighbors on the ring
// whose first digits differ.
func alike(r wire.Ref, id idspace.ID) int {
	a, b := binary.BigEndian.Uint64(r.Prefix[:]), binary.BigEndian.Uint64(id[:])
	return bits.LeadingZeros64(min(a-b, b-a))
}
