package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	// minUnscheduledInterval is the minimum interval between two extra probes of one neighbor, such as
	// those caused by a peer's hint that the neighbor is dead.
	minUnscheduledInterval = 10 * time.Second
	// recentlyHeard is how long after a neighbor's last message it gets no extra probe. During this
	// time, a peer's hint that the neighbor is dead must be wrong, because detecting a failure takes
	// longer.
	recentlyHeard = time.Second
)

// OnHints probes the neighbors that a peer suggests are dead. Normally the peer has reported them
// dead, which also reduces the number of beacons needed to confirm each death. If h.Silent is set,
// the peer has merely omitted them from a list that should contain them, and the full number of
// beacons is needed.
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

// onDeadHints probes the neighbors that peer from has reported dead. The report reduces the number
// of unanswered beacons needed to declare each of them dead, but never removes a neighbor by
// itself.
func (m *Monitor) onDeadHints(e env.Env, from idspace.ID, dead []byte) {
	m.reported.deaths = m.reported.deaths || len(dead) > 0
	for _, r := range wire.Refs(dead) {
		if l := m.links.ByRef(r); l != nil && l.ID != from {
			m.probeNow(e, l)
			m.confirm(l.ID, from)
		}
	}
}

// probeNow sends a neighbor a beacon ahead of schedule. It does nothing if the neighbor has just
// sent a message, is already being probed, or recently got such a beacon.
func (m *Monitor) probeNow(e env.Env, l *links.Link) {
	now := e.Now()
	if !l.UsedByUs() || now.Sub(l.Heard) < recentlyHeard {
		return
	}
	w := m.watch(l.ID)
	if w.seq != 0 || (w.lastUnscheduled != 0 && now.Sub(w.lastUnscheduled) < minUnscheduledInterval) {
		return
	}
	w.lastUnscheduled, w.tries = now, 0
	m.sendBeacon(e, w)
}

// sampleSize is the number of random neighbors to probe when a mass failure is possible: two
// neighbors have died in quick succession in a stable overlay. If the fraction of dead neighbors
// exceeds 1/sampleSize, a sample tends to find another death, which triggers another sample. The
// dead are thus found long before the beacon period adapts.
const sampleSize = 8

// probeSample probes up to sampleSize random neighbors.
func (m *Monitor) probeSample(e env.Env) {
	all := slices.DeleteFunc(slices.Clone(m.links.All()), func(l *links.Link) bool { return l.Client })
	for range min(sampleSize, len(all)) {
		m.probeNow(e, all[e.Rand().IntN(len(all))])
	}
}
