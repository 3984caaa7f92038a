package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A new node has observed too little to estimate the failure rate, so it starts from its neighbors'
// estimates. It infers them from their beacons: the requested backpointer TTL is ttlPeriods times
// the sender's period, which in turn follows from the sender's failure rate.

// reported is the neighbors' view of the failure rate. A new node relies on it until the node has
// enough observations of its own.
type reported struct {
	// period is the median beacon period of the peers that have this node in their tables. It is 0 if
	// there are no such peers or the value is not in use.
	period time.Duration
	deaths bool // a neighbor has reported a dead node
}

// updateReported recomputes m.reported from the neighbors' beacons, or clears it once this node has
// observed for long enough.
func (m *Monitor) updateReported(now mono.Time) {
	if m.failures.watched(now) > m.cfg.Slowest {
		m.reported = reported{}
		return
	}
	if !m.reported.deaths {
		return // without deaths, short periods may only mean that the neighbors are new too
	}
	var periods []time.Duration
	for _, l := range m.links.All() {
		if l.Theirs != wire.Use_USE_NONE && !l.Client {
			periods = append(periods, min(max(l.Life/ttlPeriods, m.cfg.Fastest), m.cfg.Slowest))
		}
	}
	slices.Sort(periods)
	if len(periods) > 0 {
		m.reported.period = periods[len(periods)/2]
	}
}

// retuneNewcomer retunes the period when a node that has just joined gains a backpointer. Until its
// first retune, a new node uses the fastest period.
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
