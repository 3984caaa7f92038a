package replicas

import "time"

// maxOvertaken is the number of overtaken calls in a row whose failures count. Timeouts come later
// than responses, so a replica that gets no more calls would seem to fail all.
const maxOvertaken = 2

// Above outageLoss, a trial that succeeds suggests a change. Below, it may be luck.
const outageLoss = 0.6

// Evidence is what calls have shown about a replica: all calls, or those for one object. Once an
// object's calls often fail at a replica, it is an exception: its own evidence decides, and its
// results say nothing about other objects. The zero value is ready to use.
type Evidence struct {
	loss      lossRate
	failures  int       // since the loss was last negligible
	servedAt  time.Time // of the latest success
	overtaken int       // failures of earlier calls since then
	times     serviceTimes
	backlog   backlog
	backoff   backoff
	declined  bool // at any time
	retest
}

func (e *Evidence) isPoor() bool { return e != nil && e.loss.value() > poorLoss }

// evidence returns all that applies to the current call, in a slice of buf.
func (s *State) evidence(buf *[2]*Evidence) []*Evidence {
	*buf = [2]*Evidence{&s.own, s.Object}
	if s.Object == nil {
		return buf[:1]
	}
	return buf[:]
}

// liable returns the evidence to which the current call adds.
func (s *State) liable(buf *[2]*Evidence) []*Evidence {
	if s.Object.isPoor() {
		return s.evidence(buf)[1:]
	}
	return s.evidence(buf)
}

// Await starts a wait that the caller gives up after timeout. It must be ended by Responded or
// Abandon.
func (s *State) Await(now time.Time, timeout time.Duration) Wait {
	s.waits++
	w := Wait{number: s.waits, began: now, timeout: timeout, latency: s.Latency, load: s.inFlight}
	w.usual, _ = s.serviceTimes()
	for _, e := range s.liable(new([2]*Evidence)) {
		e.backlog.add(w)
	}
	return w
}

// Abandon ends a wait without a response.
func (s *State) Abandon(w Wait) {
	for _, e := range s.evidence(new([2]*Evidence)) {
		e.backlog.abandon(w)
	}
}

// Responded ends a wait. An error may be a valid answer, but says nothing about the service time.
func (p *Picker[R]) Responded(r R, w Wait, now time.Time, isError bool) {
	s := r.state()
	s.errors -= s.errors / 8
	if isError {
		s.errors += 1.0 / 8
		s.erred = moment{now, p.picks}
	}
	took := now.Sub(w.began)
	isTested := false
	for _, e := range s.evidence(new([2]*Evidence)) {
		e.backlog.respond(w)
		isTested = isTested || e.trial == Backlogged || e.times.watched > 0
		hasSpedUp := !isError && isSlower(w.latency+e.times.low, took)
		if e.trial == Backlogged && hasSpedUp {
			if e.isConfirmed { // A cache that fills fails trials first, whereas a queue passes all.
				e.headStart = callsPerLateTrial
			}
			if !isSlower(took, p.replacedTime) {
				s.lateTrials = 0
			}
			e.times.watched = len(e.times.samples)
			p.voidTrial(&e.retest) // Its charge is refunded.
			e.interval, e.chance, e.isConfirmed, e.onProbation = 0, 0, false, false
		} else if e.trial == Backlogged {
			p.failTrial(&e.retest, now)
		}
		if !isError {
			e.times.add(now, took, w.latency)
		}
	}
	if !isError {
		s.capacity.add(now, w.load, &s.own.times)
	}
	if isTested {
		p.delay = min(p.delay+float64(took-p.replacedTime)/float64(p.replacedTime+timeMargin), 2*delayBurst)
	}
}

// Succeeded records that a replica has served a call.
func (p *Picker[R]) Succeeded(r R, now time.Time) {
	s := r.state()
	isTrial, isFirstTrial := false, false
	for _, e := range s.evidence(new([2]*Evidence)) {
		e.backoff.length = 0
		if e.trial == Failing {
			isTrial, isFirstTrial = true, !e.onProbation
			e.trial, e.trialEnds, e.onProbation, e.chance = "", time.Time{}, true, 0
			p.charge(&e.retest, -1)
		}
	}
	for _, e := range s.liable(new([2]*Evidence)) {
		if isFirstTrial && (!e.isConfirmed || e.loss.value() > outageLoss) {
			e.loss.addSuccess(highHazard)
		} else {
			e.loss.addSuccess(hazardOf(now.Sub(e.tested.time)))
		}
		if !isTrial {
			e.overtaken = 0
		}
		e.tested, e.servedAt = moment{now, p.picks}, now
		e.interval -= e.interval / forgiveness
		if e.failures > 0 && e.loss.value() <= lossMargin {
			e.failures, e.onProbation, e.isConfirmed = 0, false, false
		}
	}
}

// Failed records that a replica has failed a call that began at the given time.
func (p *Picker[R]) Failed(r R, began, now time.Time) {
	s, took := r.state(), now.Sub(began)
	liable := s.liable(new([2]*Evidence))
	interval := min(took/4, p.MaxBackoff)
	for _, e := range s.evidence(new([2]*Evidence)) {
		if began.Before(e.tested.time.Add(-took / 2)) { // The call is too old to be a trial.
			continue
		}
		if e.trial != "" {
			p.failTrial(&e.retest, now)
			interval = e.interval
		} else if e.onProbation && e.replacedLoss <= poorLoss { // It was restored too early.
			p.charge(&e.retest, 1)
			e.onProbation = false
		}
	}
	for _, e := range liable {
		e.failures++
		e.hasLapsed = false
		if e.servedAt.After(began) { // The replica has worked since.
			e.overtaken++
			if e.overtaken <= maxOvertaken {
				e.loss.addFailure(0)
			}
			continue
		}
		if took >= minStall {
			e.loss.addFailure(highHazard)
		} else {
			e.loss.addFailure(hazardOf(now.Sub(e.tested.time)))
		}
		e.onProbation = e.onProbation && e.chance > 0
		e.tested, e.took = moment{now, p.picks}, took
		e.interval = max(e.interval, interval)
	}
}

// Inconclusive records that a call has ended without a result. If it was a trial, the next call is.
func (p *Picker[R]) Inconclusive(r R) {
	for _, e := range r.state().evidence(new([2]*Evidence)) {
		if e.trial != "" {
			p.voidTrial(&e.retest)
		}
	}
}
