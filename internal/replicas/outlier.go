package replicas

import (
	"math"
	"slices"
	"time"
)

const (
	// maxStreak is the number of consecutive failures after which a replica counts as failing.
	maxStreak = 3
	// rateWindow is roughly the number of calls from which a failure rate is estimated. Only the first
	// outageStreak failures in a row count, because an outage says little about the time after it.
	rateWindow   = 100
	outageStreak = 10
	// minTolerance is the failure rate that is tolerated even if no other replica fails.
	minTolerance = 0.01
	// noiseMargin, times the tolerated rate, is the number of failures that may be due to chance.
	noiseMargin = 8
	// improbable is the probability below which a streak of failures is not due to chance.
	improbable = 1e-6
	// retestCalls is the number of calls per replica after which an unused one may have recovered.
	retestCalls = 10
	// A failure rate is unknown before minSample calls, and after staleCalls per replica to others.
	minSample  = 10
	staleCalls = 1000

	// Each ejection of an outlier is ejectionGrowth times as long as the one before, up to the longer
	// of Policy.MaxEjection and the time that callsPerTrial calls per outlier take.
	ejectionGrowth = 4
	callsPerTrial  = 200
	longAbsence    = 30 * time.Second
	maxAbsence     = 5 * time.Minute
)

// A moment is a point in a picker's history.
type moment struct {
	time  time.Time
	calls int // results observed so far
}

// results summarizes the calls that a replica has taken.
type results struct {
	calls, failures float64 // both decay
	streak          int     // failures since the last success
	lastCounted     int     // Picker.observed
	lastFailure     moment

	// excess is the cumulative sum (CUSUM) of the failures beyond the rate tolerance.
	excess, tolerance float64

	ejected   moment
	absence   time.Duration // length of the latest ejection; 0 once there is no excess
	returns   time.Time
	trial     time.Duration // if not 0, how long the next call has to show that the replica works
	trialEnds time.Time
}

func (s *results) outlier(now time.Time) bool { return now.Before(s.returns) }

// Failing reports whether the replica has failed its last few calls.
func (s *State) Failing() bool { return s.streak >= maxStreak }

func (p *Picker[R]) outdated(s *State) bool {
	return p.observed-s.lastCounted > staleCalls*max(len(p.Replicas), 1)
}

func (p *Picker[R]) count(s *State, failures float64) {
	if p.outdated(s) {
		s.calls = 0
		s.failures = 0
	}
	s.lastCounted = p.observed
	s.calls += 1 - s.calls/rateWindow
	s.failures += failures - s.failures/rateWindow
}

// Succeeded records that a replica has served a call.
func (p *Picker[R]) Succeeded(r R) {
	s := r.state()
	p.observed++
	p.count(s, 0)
	s.streak = 0
	s.trialEnds = time.Time{}
	s.excess = max(0, s.excess-s.tolerance)
	if s.excess == 0 {
		s.absence = 0
	}
}

// Failed records that a replica has failed a call after the time took. If the replica fails clearly
// more often than the others, and one of them works, Failed ejects it and returns for how long. If
// all are failing, the fault is not theirs, and all outliers return.
func (p *Picker[R]) Failed(r R, now time.Time, took time.Duration) time.Duration {
	s := r.state()
	p.observed++
	s.lastFailure = moment{now, p.observed}
	s.streak++
	if s.streak <= outageStreak {
		p.count(s, 1)
	}
	// Concurrent calls tend to fail together, and one that the ejection found in flight is no trial.
	if s.outlier(now) || (s.absence > 0 && now.Add(-took).Before(s.ejected.time)) {
		return 0
	}
	s.trialEnds = time.Time{}
	usual, ok := p.usualRate(r, now)
	if !ok {
		if s.Failing() && len(p.Replicas) > 1 {
			p.restoreOutliers()
		}
		return 0
	}
	if p.hasUntestedSuccessor(r, now) {
		usual = 0
	}
	works := func(other R) bool { // Streaks of similar lengths suggest that an outage of all has begun.
		streak := p.streak(other.state(), now)
		return other.state().Healthy(now) && streak < maxStreak && maxStreak*streak < s.streak
	}
	exceeds := s.addExcess(usual)
	if !exceeds || !slices.ContainsFunc(p.Replicas, works) {
		return 0
	}
	s.absence = max(p.nextAbsence(s, now), min(took, p.MaxEjection)) // A slow failure is a costly trial.
	s.ejected = s.lastFailure
	s.returns = now.Add(s.absence)
	s.trial = min(2*took+p.MinEjection, maxAbsence)
	p.notify(r, Failing)
	return s.absence
}

// addExcess adds a failure, and reports whether chance and the usual rate cannot explain it.
func (s *State) addExcess(usual float64) bool {
	s.tolerance = max(minTolerance, math.Sqrt(usual))
	limit := maxStreak - 0.5 + noiseMargin*s.tolerance
	s.excess = min(s.excess+1-s.tolerance, limit)
	if s.Failing() && math.Pow(usual, float64(s.streak)) < improbable {
		s.excess = limit
		return true
	}
	// The excess may date from a time when the usual rate was not known yet.
	return s.excess == limit && s.failures > 2*usual*s.calls
}

// streak returns the consecutive failures of a replica, or 0 if it may have recovered unnoticed.
func (p *Picker[R]) streak(s *State, now time.Time) int {
	valid := min(time.Duration(s.streak)*p.MinEjection, p.MaxEjection)
	if now.Sub(s.lastFailure.time) > valid && p.observed-s.lastFailure.calls > retestCalls*len(p.Replicas) {
		return 0
	}
	return s.streak
}

// usualRate returns the failure rate of the replicas that could replace r, if there are any. So
// that outliers do not excuse each other, it weights them by their successes, and returns no more
// than the upper confidence limit of the best.
func (p *Picker[R]) usualRate(r R, now time.Time) (rate float64, ok bool) {
	var sum, weights float64
	best := 1.0
	for _, other := range p.Replicas {
		s := other.state()
		if other == r || !s.usable() || s.outlier(now) || p.streak(s, now) >= maxStreak {
			continue
		}
		ok = true
		if !s.Failing() && s.calls > 0 {
			weight := s.calls - s.failures
			sum += weight * s.failures / s.calls
			weights += weight
			best = min(best, (s.failures+2*math.Sqrt(s.failures)+1)/s.calls)
		}
	}
	return min(sum/max(weights, 1), best), ok
}

// hasUntestedSuccessor reports whether ejecting r would move calls to a replica whose failure rate
// is unknown. For one that is farther than r, there is no other way to learn it.
func (p *Picker[R]) hasUntestedSuccessor(r R, now time.Time) bool {
	successors := p.nearest(nil, func(other R) bool { return other != r && other.state().Healthy(now) })
	return slices.ContainsFunc(successors, func(other R) bool {
		s := other.state()
		return !s.Failing() && (s.calls < minSample || p.outdated(s))
	})
}

func (p *Picker[R]) restoreOutliers() {
	for _, r := range p.Replicas {
		s := r.state()
		s.returns = time.Time{}
		s.absence = 0
		s.trial = 0
	}
}

// nextAbsence returns the length of an outlier's next ejection. It keeps the failed trials of all
// outliers a small share of the calls, even if calls are rare.
func (p *Picker[R]) nextAbsence(s *State, now time.Time) time.Duration {
	if s.absence == 0 {
		return p.MinEjection
	}
	interval := min(now.Sub(s.ejected.time)/time.Duration(p.observed-s.ejected.calls), maxAbsence)
	limit := callsPerTrial * interval
	for _, r := range p.Replicas {
		if r.state().outlier(now) {
			limit += callsPerTrial * interval
		}
	}
	next := ejectionGrowth * max(s.absence, interval)
	if s.absence >= longAbsence { // A replica that recovers then waits about as long as it has failed.
		next /= 2
	}
	return min(next, max(limit, p.MaxEjection), maxAbsence)
}

// startTrial makes a call to an outlier that has returned its only one, until there is a result. A
// short ejection needs no trial once it is long past.
func (p *Policy) startTrial(s *State, now time.Time) {
	if s.trial == 0 || s.outlier(now) {
		return
	}
	if s.absence >= p.MaxEjection || now.Sub(s.returns) <= s.absence {
		s.trialEnds = now.Add(s.trial)
	}
	s.trial = 0
}

// RepeatTrial makes the next call the replica's trial, if the current one has ended without a
// result.
func (s *State) RepeatTrial(now time.Time) {
	if s.onTrial(now) {
		s.trial, s.trialEnds = s.trialEnds.Sub(now), time.Time{}
	}
}

func (s *results) onTrial(now time.Time) bool { return now.Before(s.trialEnds) }
