package replicas

import (
	"cmp"
	"math"
	"time"
)

const (
	// lossMargin is the difference between two loss rates that is negligible.
	lossMargin = 0.02
	// Above poorLoss, it is worth looking for a better replica.
	poorLoss = 0.08
	// Above hopelessLoss, a prompt refusal is better than the call.
	hopelessLoss = 0.9
	// lastResortLoss is assumed of a replica that may be dead or out of reach.
	lastResortLoss = 0.5
	// affinityFailures is the number of failures that it takes to end an affinity.
	affinityFailures = 3
	// errorMargin is the difference in the shares of errors that chance does not explain.
	errorMargin = 0.2
	// timeMargin is the difference between two times that does not justify a longer way.
	timeMargin = 15 * time.Millisecond
)

// isEquallyLikely reports whether loss is at most slightly above best. The estimates of middling
// rates vary most.
func isEquallyLikely(loss, best float64) bool {
	return loss <= best+lossMargin/4+0.35*math.Sqrt(best*(1-best))
}

func isSlower(a, b time.Duration) bool { return a > b+b/2+timeMargin }

// A Call describes the call for which a replica is chosen.
type Call struct {
	Now      time.Time
	Deadline time.Time // for the response; or zero
	Declined bool      // a replica has refused it

	isSticky bool // it should go where the caller's earlier calls went
}

func (c *Call) hasTimeFor(d time.Duration) bool {
	return c.Deadline.IsZero() || d < c.Deadline.Sub(c.Now)
}

// An estimate predicts the result of one call at one replica.
type estimate struct {
	*State
	index int // in Picker.Replicas

	loss      float64 // the probability that there is no response in time
	lossFrom  *Evidence
	lossCause Reason

	service   spread
	timesFrom *Evidence     // nil if service is unknown
	late      time.Duration // added by a backlog
	lateFrom  *Evidence
	queue     time.Duration // how long the calls in flight may delay this one

	pause     time.Duration // after the latest refusal; 0 if it has served a call since
	pauseEnds time.Time
	erring    float64 // State.errors, unless that is outdated
	backsOff  bool    // a pause is not over

	avoided Reason // why it is not among the best; or empty
}

// time returns the least time until the response.
func (e *estimate) time() time.Duration { return e.Latency + e.service.low + e.late }

// serviceTimes returns the service times of the current call, and their source, unless they are
// unknown. Those of its object are the better guide, and are worth one call to learn.
func (s *State) serviceTimes() (spread, *Evidence) {
	o := s.Object
	switch {
	case o != nil && o.times.isKnownAt(s):
		return o.times.spread, o
	case s.Untried || !s.own.times.isKnownAt(s):
		return spread{}, nil
	}
	times := s.own.times.spread
	if o != nil && o.times.holdsAt(s.Latency) {
		times.low = min(times.low, o.times.low)
	}
	return times, &s.own
}

// IsPoor reports whether the replica fails many calls.
func (s *State) IsPoor() bool { return s.own.isPoor() || s.Object.isPoor() }

// estimate fills e with what the results of earlier calls predict.
func (s *State) estimate(e *estimate, c *Call) {
	*e = estimate{State: s, lossCause: Failing}
	for _, from := range s.evidence(new([2]*Evidence)) {
		e.pause = max(e.pause, from.backoff.length)
		e.backsOff = e.backsOff || from.backoff.isActive(c.Now)
		if from.backoff.length > 0 && from.backoff.ends.After(e.pauseEnds) {
			e.pauseEnds = from.backoff.ends
		}
	}
	from, loss := &s.own, s.own.loss.value()
	if o := s.Object; o.isPoor() {
		if !from.tested.time.After(o.tested.time) { // The object's results no longer update it.
			loss = 0
		}
		from, loss = o, max(loss, o.loss.value())
	}
	if !from.hasLapsed && (!c.isSticky || from.failures >= affinityFailures) {
		e.loss, e.lossFrom = loss, from
	}
	if s.Match == LastResort {
		e.raiseLoss(lastResortLoss, nil, Unreachable)
	}
}

// addTimes adds what the replica's service times and its backlog predict for the call.
func (e *estimate) addTimes(c *Call) {
	e.service, e.timesFrom = e.serviceTimes()
	e.queue = e.work(c.Now) - e.Latency
	for _, from := range e.evidence(new([2]*Evidence)) {
		late, risk := from.backlog.overdue(c.Now)
		if late > e.late {
			e.late, e.lateFrom = late, from
		}
		e.raiseLoss(risk, from, Backlogged)
	}
	switch {
	case c.hasTimeFor(e.time()):
	case !c.hasTimeFor(e.Latency):
		e.raiseLoss(1, nil, Unreachable)
	case c.Declined || !c.hasTimeFor(e.slowFrom().times.missed*3/2) || e.slowFrom().backlog.hasCallLike(c):
		e.raiseLoss(1, e.slowFrom(), Backlogged)
	default: // The slow calls had more time than this one, so they were of another kind.
		e.service, e.timesFrom, e.late, e.lateFrom = spread{}, nil, 0, nil
	}
}

// work returns the time that the calls in flight take beyond the replica's known capacity. That
// covers neither objects that may be slower than the others, nor connections, whose first response
// says nothing about the rest. A call counts as at least a quarter of a round trip, since the
// quickest may have been a health check.
func (e *estimate) work(now time.Time) time.Duration {
	excess := e.inFlight
	isCostlier := e.Untried || (e.Object != nil && isSlower(e.Object.times.fastest, e.own.times.fastest))
	if !isCostlier {
		excess -= min(len(e.own.backlog.waits), e.capacity.at(now))
	}
	return time.Duration(excess) * max(e.service.fastest, e.Latency/4)
}

func (e *estimate) raiseLoss(loss float64, from *Evidence, cause Reason) {
	if loss > e.loss {
		e.loss, e.lossFrom, e.lossCause = loss, from, cause
	}
}

func (e *estimate) slowFrom() *Evidence { return cmp.Or(e.lateFrom, e.timesFrom) }

// against returns the evidence that keeps the replica from being among the best, if any, and what
// it shows.
func (e *estimate) against() (*Evidence, Reason) {
	if e.avoided == Backlogged || e.loss <= lossMargin {
		return e.slowFrom(), Backlogged
	}
	return e.lossFrom, e.lossCause
}

func (e *estimate) refuses() bool { return e.pause > 0 || e.backsOff }

// errsMore reports whether e responds with an error clearly more often than other. It may then be
// quick and idle only because failing is.
func (e *estimate) errsMore(other *estimate) bool { return e.erring > other.erring+errorMargin }

// losesMoreThan reports whether the call is clearly likelier to succeed at other. It takes a larger
// difference to justify a longer way or a worse zone.
func (e *estimate) losesMoreThan(other *estimate) bool {
	loss := e.loss
	if other.Match < e.Match || isSlower(other.Latency, e.Latency) {
		loss -= lossMargin
	}
	return !isEquallyLikely(loss, other.loss)
}

// relieves reports whether e is slightly farther than best, by less than the call might wait there.
// A burst has ended before its first call is overdue, so it must spread without that evidence.
func (e *estimate) relieves(best *estimate) bool {
	return e.Match == best.Match && e.Latency <= min(best.Latency+best.queue, EstimateLimit(best.Latency))
}

// isOutrunBy reports whether the call would take clearly less time at other. The distances have
// already decided their rank, so being nearer is no advantage here. A replica of a better zone is
// outrun only because of its load.
func (e *estimate) isOutrunBy(other *estimate) bool {
	service := other.service.high
	if other.timesFrom == nil {
		service = e.service.untested()
	}
	if other.timesFrom == nil && other.loss > poorLoss {
		service = e.service.low
	}
	if other.Match < e.Match {
		service = max(service, e.service.fastest)
	}
	return isSlower(e.time(), max(e.Latency, other.Latency)+service+other.late) && !other.errsMore(e)
}

// estimates holds the estimates for one call, in the order of the replicas' ranks.
type estimates []estimate

// judge sets avoided for all but the replicas that are about the likeliest to respond in time and,
// among those, not clearly slower than another.
func (all estimates) judge(p *Policy, c *Call) {
	all.avoidRefusals(p, c)
	all.avoidDrained()
	for i := range all {
		e := &all[i]
		for j := 0; j < len(all) && e.avoided == "" && e.loss > lossMargin; j++ {
			if other := &all[j]; other.avoided == "" && e.losesMoreThan(other) {
				e.avoided = Failing
			}
		}
	}
	for i := range all {
		e := &all[i]
		for j := 0; j < len(all) && e.avoided == "" && isSlower(e.time(), e.Latency); j++ {
			if other := &all[j]; other.avoided == "" && e.isOutrunBy(other) {
				e.avoided = Backlogged
			}
		}
	}
}

// avoidRefusals passes over the replicas that will probably refuse the call. A refusal costs only a
// round trip, so the call is offered to one of them if there is time, and its pause is over. If the
// others are poor, it is enough that the replica has just served a call.
func (all estimates) avoidRefusals(p *Policy, c *Call) {
	var fallback *estimate
	others := 1.0 // the lowest loss of those that do not pause
	for i := range all {
		e := &all[i]
		if !e.backsOff {
			others = min(others, e.loss)
		}
		if !e.refuses() && (fallback == nil || (e.loss < fallback.loss && !isEquallyLikely(fallback.loss, e.loss))) {
			fallback = e
		}
	}
	hasFallback := fallback != nil && fallback.loss < hopelessLoss
	for i := range all {
		e := &all[i]
		if !e.refuses() {
			continue
		}
		// Otherwise only a call that may be lost can tell, and one is enough.
		isRecent := c.Now.Sub(e.pauseEnds) < p.MaxBackoff || e.inFlight > 0
		isTooLate := hasFallback && (c.Declined || (isRecent && !c.hasTimeFor(e.Latency+fallback.time()+timeMargin)))
		isNeeded := others >= hopelessLoss || (others > poorLoss && e.pause <= p.MinBackoff)
		if isTooLate || (e.backsOff && !isNeeded) {
			e.avoided = Declining
		}
	}
}
