package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// A new node has observed too little to estimate the failure rate, so it starts from its neighbors'
// estimates. Their beacons reveal these estimates: each beacon requests a backpointer TTL of
// ttlPeriods times the sender's beacon period, and the period follows from the failure rate.

// reported is what the neighbors' beacons reveal about the failure rate in the overlay. A new node
// relies on this information until it has enough observations of its own.
type reported struct {
	// period is the median beacon period of the peers that have this node in their tables. It is 0 if
	// there are no such peers or the value is not in use.
	period time.Duration
	deaths bool // a neighbor has reported a dead node
}

// updateReported recomputes m.reported, the neighbors' view of the failure rate, from their
// beacons. It clears m.reported once this node has run long enough to rely on its own observations.
func (m *Monitor) updateReported(now mono.Time) {
	if m.failures.watched(now) > m.cfg.Slowest {
		m.reported = reported{}
		return
	}
	if !m.reported.deaths {
		return // if no node has died, short periods may only mean that the neighbors are new too
	}
	var periods []time.Duration
	for _, l := range m.links.All() {
		if l.UsedByPeer() && !l.Client {
			periods = append(periods, min(max(l.TTL/ttlPeriods, m.cfg.Fastest), m.cfg.Slowest))
		}
	}
	slices.Sort(periods)
	if len(periods) > 0 {
		m.reported.period = periods[len(periods)/2]
	}
}

// retuneNewcomer is called when a peer has added this node to its tables. If this node has only
// just joined, it recomputes its beacon period now, from the periods of its peers. Otherwise a new
// node would use the fastest period until the next sweep.
func (m *Monitor) retuneNewcomer(e env.Env) {
	if m.failures.watched(e.Now()) < m.cfg.Fastest {
		m.retune(e)
	}
}

// lifetimeAt returns the mean neighbor lifetime that would result in the given beacon period. It is
// the inverse of the formula in targetPeriod.
func (m *Monitor) lifetimeAt(period time.Duration) time.Duration {
	return time.Duration(float64(period) / (2 * m.cfg.Stale))
}

// reportedShortLived reports whether the neighbors' beacon periods indicate high churn.
func (m *Monitor) reportedShortLived() bool {
	return m.reported.period > 0 && m.reported.period < m.cfg.Slowest*3/4
}
