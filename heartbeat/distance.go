package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// Routine beacons sample an idle link only every few minutes. So a link gets further ones while its
// distance is in use, or may be changing (docs/design/membership.md#distances).

const (
	// A distance is in use from the second time within useInterval that a lookup finds it stale.
	useInterval = 2 * time.Minute
	// maxWatchBeacons limits the beacons of one sweep, because a queue at this node slows all links.
	maxWatchBeacons = 8
)

// OnRanked refreshes the stale distance to a server that a lookup has compared with others, if it
// is in use.
func (m *Monitor) OnRanked(e env.Env, r *env.Ranked) {
	l := m.links.Link(r.Peer)
	if l == nil {
		return
	}
	w := m.watch(l.ID)
	if e.Now() < w.inUseUntil {
		m.sample(e, l)
	}
	w.inUseUntil = e.Now().Add(useInterval)
}

// sampleWatched samples some of the links whose distances are in doubt. In a congested network it
// samples only one, because a late response leads to retries, which lengthen the queues.
func (m *Monitor) sampleWatched(e env.Env) {
	budget := maxWatchBeacons
	if m.links.MeanQueueDelay() > links.MinTimeout {
		budget = 1
	}
	watched := m.links.Watched(e.Now())
	for _, l := range watched[:min(len(watched), budget)] {
		m.sample(e, l)
	}
}

// sample sends a beacon on l, unless one is in flight, or it would only lengthen this node's queue.
func (m *Monitor) sample(e env.Env, l *links.Link) {
	if !m.open || !l.Used() || m.links.UplinkDelay(e.Now()) > links.MinTimeout {
		return
	}
	if w := m.watch(l.ID); w.seq == 0 {
		w.tries = 0
		m.sendBeacon(e, w)
	}
}
