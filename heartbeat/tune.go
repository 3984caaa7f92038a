package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// The period of beacons follows the rate of failures (MSPastry §4.1). A neighbor's death is
// noticed after half a period T on average. With a failure rate µ per neighbor, a share p = µ·T/2
// of the neighbors is dead unnoticed. So T = 2·p/µ keeps that share at p, which is Config.Stale.

// maxFailures is how many failures the rate is computed from.
const maxFailures = 16

// failures is when neighbors of this node have died.
//
// Invariant: at has the latest failures, oldest first, at most maxFailures.
type failures struct {
	watching bool
	since    mono.Time // when it began to watch
	at       []mono.Time
}

func (f *failures) add(now mono.Time) {
	if len(f.at) == maxFailures {
		copy(f.at, f.at[1:])
		f.at = f.at[:maxFailures-1]
	}
	f.at = append(f.at, now)
}

// sudden reports whether a failure now comes much sooner after the last one than is usual among so
// many neighbors, each of which lives for lifetime on average.
func (f *failures) sudden(now mono.Time, lifetime time.Duration, neighbors int) bool {
	return len(f.at) > 0 && now.Sub(f.at[len(f.at)-1]) < lifetime/time.Duration(2*max(neighbors, 1))
}

// watched returns how long this node has had neighbors.
func (f *failures) watched(now mono.Time) time.Duration {
	if !f.watching {
		return 0
	}
	return now.Sub(f.since)
}

// rate estimates the failures per second of one among so many neighbors, from all failures in at
// and one more now. So the rate of a calm overlay sinks as time passes. If others say how long a
// neighbor lives, that one more takes as long.
//
// When churn begins, the average over all would hide it. So the latest few failures alone make the
// rate if theirs is clearly higher. The highest rate of many samples is always somewhat higher.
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

// clearlyHigher is how many times the rate of all failures that of the latest must be to count.
const clearlyHigher = 2

// minRecent is how many failures in a row make a rate by themselves among so many neighbors. The
// highest rate of small samples is far too high, but a node with few neighbors has no large ones.
func minRecent(neighbors int) int { return min(max(neighbors/16, 3), 6) }

func perSecond(n int, span time.Duration) float64 {
	return float64(n) / max(span, time.Millisecond).Seconds()
}

// failureRate returns the failures per second of one of this node's neighbors.
func (m *Monitor) failureRate(now mono.Time, neighbors int) float64 {
	return m.failures.rate(now, neighbors, m.lifetimeAt(m.reported.period))
}

// targetPeriod returns the period for the present rate of failures. It is no longer than this node
// has watched, or than what others say: a new node cannot know that the overlay is calm.
func (m *Monitor) targetPeriod(now mono.Time, neighbors int) time.Duration {
	longest := max(m.failures.watched(now), m.reported.period)
	if longest == 0 {
		return m.cfg.Fastest
	}
	seconds := min(2*m.cfg.Stale/m.failureRate(now, neighbors), longest.Seconds())
	return min(max(time.Duration(seconds*float64(time.Second)), m.cfg.Fastest), m.cfg.Slowest)
}

// minWatched is how long this node watches before it says how long neighbors live. At first it has
// found few of the dead ones.
const minWatched = 30 * time.Second

// longestLife is the longest lifetime that this node estimates.
const longestLife = 7 * 24 * time.Hour

// lifetime returns how long a neighbor lives on average, 0 if that is not known yet.
func (m *Monitor) lifetime(now mono.Time, neighbors int) time.Duration {
	switch {
	case m.reportedShortLived():
		return m.lifetimeAt(m.reported.period)
	case m.failures.watched(now) < minWatched:
		return 0
	}
	return time.Duration(min(1/m.failureRate(now, neighbors), longestLife.Seconds()) * float64(time.Second))
}

// retune adapts the period to the rate of failures. If it has become clearly shorter, beacons that
// are due later than one period from now are moved forward.
func (m *Monitor) retune(e env.Env) {
	neighbors := 0
	for _, l := range m.links.All() {
		if l.Mine != wire.Use_USE_NONE {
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

// moveForward spreads over a period the routine beacons that are due later than that.
func (m *Monitor) moveForward(e env.Env, period time.Duration) {
	latest := e.Now().Add(period + period/2)
	for _, l := range m.links.All() {
		if w := m.watches.Find(l.ID); l.Mine != wire.Use_USE_NONE && w != nil && latest.Before(w.due) {
			m.planRoutine(e, l.ID, time.Duration(e.Rand().Int64N(int64(period))))
		}
	}
}

// planRoutine sets the time of the next routine beacon.
func (m *Monitor) planRoutine(e env.Env, id idspace.ID, d time.Duration) {
	m.watch(id).due = e.Now().Add(d)
	e.SetTimer(routineTimer(id), d)
}

// routineSoon moves the next routine beacon forward to about the fastest period from now.
func (m *Monitor) routineSoon(e env.Env, id idspace.ID) {
	if d := env.Jitter(e, m.cfg.Fastest); e.Now().Add(d).Before(m.watch(id).due) {
		m.planRoutine(e, id, d)
	}
}

// lifePeriods is for how many periods a beacon asks to be remembered.
const lifePeriods = 4

// unneededFor returns for how long a routine beacon is not needed because another message has come
// from the neighbor. That was an answer, or has been answered, and so has renewed this node's use
// of the link there too. It has done so only if the neighbor knows that use, and remembers it for
// as long as the silence may last. Besides, a round trip has to be measured now and then.
func (m *Monitor) unneededFor(e env.Env, l *links.Link, w *watch) time.Duration {
	now := e.Now()
	switch {
	case l.Suspect || w.toldUse != l.Mine || w.toldLife < 2*m.period || m.links.UnheardSinceAlarm(l.ID, now):
		return 0
	case w.measured == 0 || now.Sub(w.measured) > lifePeriods*m.period:
		return 0
	}
	// The period may have grown since the neighbor was told how long to remember.
	return l.Heard.Add(min(env.Jitter(e, m.interval(l)), w.toldLife*3/4)).Sub(now)
}
