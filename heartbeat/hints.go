package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// minUnscheduledInterval is the minimum interval between unscheduled probes of one neighbor.
	minUnscheduledInterval = 10 * time.Second
	// recentlyHeard suppresses unscheduled probes of a neighbor that sent a message within this time.
	// A death hint must then be wrong, because failure detection takes longer.
	recentlyHeard = time.Second
)

// OnHints probes the neighbors that a peer suggests are dead. The peer either reported them dead
// or, if h.Silent is set, omitted them from a list that should contain them. An omission does not
// count as a confirmation.
func (m *Monitor) OnHints(e env.Env, h *env.Hints) {
	if !h.Silent {
		m.onDeadHints(e, h.From, h.Refs)
		return
	}
	for _, r := range wire.Refs(h.Refs) {
		if l := m.links.ByRef(r); l != nil {
			m.probeNow(e, l)
		}
	}
}

// onDeadHints probes the neighbors that peer from has found dead, and counts its report as a
// confirmation. A hint alone never removes a neighbor.
func (m *Monitor) onDeadHints(e env.Env, from idspace.ID, dead []byte) {
	m.reported.deaths = m.reported.deaths || len(dead) > 0
	for _, r := range wire.Refs(dead) {
		if l := m.links.ByRef(r); l != nil && l.ID != from {
			m.probeNow(e, l)
			m.confirm(l.ID, from)
		}
	}
}

// probeNow starts an unscheduled series to a neighbor, unless the neighbor has just sent a message
// or was recently probed this way.
func (m *Monitor) probeNow(e env.Env, l *links.Link) {
	now := e.Now()
	if l.Mine == wire.Use_USE_NONE || now.Sub(l.Heard) < recentlyHeard {
		return
	}
	w := m.watch(l.ID)
	if w.seq != 0 || w.lastUnscheduled != 0 && now.Sub(w.lastUnscheduled) < minUnscheduledInterval {
		return
	}
	w.lastUnscheduled, w.tries = now, 0
	m.sendBeacon(e, l.ID, w)
}

// sampleSize is the number of random neighbors probed after two deaths in quick succession in a
// stable overlay, which may indicate a mass failure. If more than one neighbor in sampleSize has
// died, each detected death leads to another, long before the beacon period adapts.
const sampleSize = 8

// probeSample probes up to sampleSize random neighbors.
func (m *Monitor) probeSample(e env.Env) {
	all := m.links.All()
	for range min(sampleSize, len(all)) {
		m.probeNow(e, all[e.Rand().IntN(len(all))])
	}
}
