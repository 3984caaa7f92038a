package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// The beacon period T adapts to the failure rate (MSPastry). A death is detected after T/2 on
// average, so with a failure rate of µ per neighbor, a fraction p = µ·T/2 of the neighbors is dead
// but undetected. Choosing T = 2·p/µ holds that fraction at p, which is Config.Stale.

// maxFailures is the number of recent failures used to estimate the failure rate.
const maxFailures = 16

// failures is the history of neighbor deaths.
//
// Invariant: at holds the times of at most maxFailures recent deaths, oldest first.
type failures struct {
	watching bool
	since    mono.Time // when this node got its first neighbor
	at       []mono.Time
}

func (f *failures) add(now mono.Time) {
	if len(f.at) == maxFailures {
		f.at = slices.Delete(f.at, 0, 1)
	}
	f.at = append(f.at, now)
}

// sudden reports whether a neighbor's failure at time now came unusually soon after the previous
// failure: in less than half the expected interval. The expected interval is the mean neighbor
// lifetime divided by the number of neighbors.
func (f *failures) sudden(now mono.Time, lifetime time.Duration, neighbors int) bool {
	return len(f.at) > 0 && now.Sub(f.at[len(f.at)-1]) < lifetime/time.Duration(2*max(neighbors, 1))
}

// watched returns the time since this node got its first neighbor.
func (f *failures) watched(now mono.Time) time.Duration {
	if !f.watching {
		return 0
	}
	return now.Sub(f.since)
}

// rate estimates the failures per second per neighbor. It counts the recorded failures plus a
// hypothetical one now, so that the estimate decays while nothing fails. lifetime, if nonzero, is
// the mean neighbor lifetime according to the peers. It serves as a prior: the observation time is
// extended by the expected wait for one failure.
//
// The long-term average would hide the onset of churn, so the rate of the most recent failures is
// used instead if it is clearly higher. A margin is required because that recent rate is the
// maximum of several estimates, and so is biased upwards.
func (f *failures) rate(now mono.Time, neighbors int, lifetime time.Duration) float64 {
	span := f.watched(now) + lifetime/time.Duration(max(neighbors, 1))
	if len(f.at) == maxFailures {
		span = now.Sub(f.at[0])
	}
	all := perSecond(len(f.at)+1, span)
	highest := all
	for i := 0; i+minRecent(neighbors) <= len(f.at); i++ {
		highest = max(highest, perSecond(len(f.at)-i, now.Sub(f.at[i])))
	}
	if highest < clearlyHigher*all {
		highest = all
	}
	return highest / float64(max(neighbors, 1))
}

// clearlyHigher is the factor by which the recent failure rate must exceed the long-term rate to
// replace it.
const clearlyHigher = 2

// minRecent returns the minimum number of failures from which a recent failure rate may be
// computed. Few failures overestimate the rate. The minimum is nevertheless lower for a node with
// few neighbors, which never sees many failures.
func minRecent(neighbors int) int { return min(max(neighbors/16, 3), 6) }

func perSecond(n int, span time.Duration) float64 {
	return float64(n) / max(span, time.Millisecond).Seconds()
}

// failureRate returns the estimated failures per second per neighbor.
func (m *Monitor) failureRate(now mono.Time, neighbors int) float64 {
	return m.failures.rate(now, neighbors, m.lifetimeAt(m.reported.period))
}

// targetPeriod returns the beacon period for the current failure rate.
//
// A new node has no evidence that the overlay is stable, so its period grows only gradually. The
// period does not exceed the time for which the node has had neighbors. If those neighbors use a
// longer period, their period is the limit instead.
func (m *Monitor) targetPeriod(now mono.Time, neighbors int) time.Duration {
	longest := max(m.failures.watched(now), m.reported.period)
	if longest == 0 {
		return m.cfg.Fastest
	}
	seconds := min(2*m.cfg.Stale/m.failureRate(now, neighbors), longest.Seconds())
	return min(max(time.Duration(seconds*float64(time.Second)), m.cfg.Fastest), m.cfg.Slowest)
}

// minWatched is how long this node must have had neighbors before it estimates their mean lifetime.
// Before that, most failures have not been detected yet.
const minWatched = 30 * time.Second

// maxLifetime caps the estimated neighbor lifetime.
const maxLifetime = 7 * 24 * time.Hour

// lifetime returns the estimated mean neighbor lifetime, or 0 if there is no estimate yet.
func (m *Monitor) lifetime(now mono.Time, neighbors int) time.Duration {
	switch {
	case m.reportedShortLived():
		return m.lifetimeAt(m.reported.period)
	case m.failures.watched(now) < minWatched:
		return 0
	}
	return time.Duration(min(1/m.failureRate(now, neighbors), maxLifetime.Seconds()) * float64(time.Second))
}

// retune adapts the beacon period to the failure rate. If the period has shrunk by more than a
// quarter, beacons scheduled under the old period are moved forward.
func (m *Monitor) retune(e env.Env) {
	neighbors := 0
	for _, l := range m.links.All() {
		if l.UsedByUs() {
			neighbors++
		}
	}
	m.updateReported(e.Now())
	m.period = m.targetPeriod(e.Now(), neighbors)
	m.links.SetLongLifetime(m.lifetime(e.Now(), neighbors))
	if m.period > m.paced {
		m.paced = m.period
	} else if m.period < m.paced*3/4 {
		m.paced = m.period
		m.moveForward(e, m.period)
	}
}

// moveForward reschedules each routine beacon that is due more than 1.5 periods from now to a
// random time within one period.
func (m *Monitor) moveForward(e env.Env, period time.Duration) {
	latest := e.Now().Add(period + period/2)
	for _, l := range m.links.All() {
		if w := m.watches.Find(l.ID); l.UsedByUs() && w != nil && latest.Before(w.due) {
			m.scheduleRoutine(e, l.ID, time.Duration(e.Rand().Int64N(int64(period))))
		}
	}
}

// scheduleRoutine schedules the next routine beacon to peer id after d.
func (m *Monitor) scheduleRoutine(e env.Env, id idspace.ID, d time.Duration) {
	m.watch(id).due = e.Now().Add(d)
	e.SetTimer(routineTimer(id), d)
}

// routineSoon moves the next routine beacon to about Config.Fastest from now, unless it is due
// earlier.
func (m *Monitor) routineSoon(e env.Env, id idspace.ID) {
	if d := env.Jitter(e, m.cfg.Fastest); e.Now().Add(d).Before(m.watch(id).due) {
		m.scheduleRoutine(e, id, d)
	}
}

// ttlPeriods is the backpointer TTL that a beacon requests, in beacon periods.
const ttlPeriods = 4

// postponement returns how long the routine beacon on link l can be postponed because other
// messages have arrived from the neighbor. If the result is not positive, the beacon is due now.
//
// Every message from the neighbor either responds to this node or gets a response. Such traffic
// therefore also renews the neighbor's record that it is in this node's tables (the backpointer). A
// beacon is still needed to announce a changed link use, to announce a longer TTL for the
// backpointer, and occasionally to measure the RTT.
func (m *Monitor) postponement(e env.Env, l *links.Link, w *watch) time.Duration {
	now := e.Now()
	switch {
	case l.Suspect || w.sentUse != l.Mine || w.sentTTL < 2*m.period || m.links.UnheardSinceAlarm(l.ID, now):
		return 0
	case w.measured == 0 || now.Sub(w.measured) > ttlPeriods*m.period:
		return 0
	}
	// Do not wait longer than the backpointer TTL in the last beacon allows. The beacon period may
	// have grown since that beacon was sent.
	return l.Heard.Add(min(env.Jitter(e, m.interval(l)), w.sentTTL*3/4)).Sub(now)
}
