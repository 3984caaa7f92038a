package replicas

import (
	"slices"
	"time"
)

// A call that ends without a response counts against its replica only if another could have done
// better. Otherwise the fault is the caller's.

// TimedOut is like Failed, unless no other replica could have responded in that time.
func (p *Picker[R]) TimedOut(r R, began, now time.Time) {
	s := r.state()
	for _, e := range s.evidence(new([2]*Evidence)) {
		e.times.missed = max(e.times.missed, now.Sub(began))
	}
	own, _ := s.serviceTimes()
	withoutQueue := spread{low: own.untested()}
	if quickest, _ := p.elsewhere(s, withoutQueue, (*State).usable); now.Sub(began) > quickest.low {
		p.Failed(r, began, now)
	} else {
		p.Inconclusive(r)
	}
}

// Canceled records that the caller has given up a call before its deadline. That counts as a
// timeout if another replica would have responded well before, or if some replica is already known
// to fail.
func (p *Picker[R]) Canceled(r R, began, now time.Time) {
	s := r.state()
	own, _ := s.serviceTimes()
	quickest, ok := p.elsewhere(s, own, (*State).usable)
	if !ok {
		quickest.high += minStall
	}
	hasFailures := slices.ContainsFunc(p.Replicas, func(r R) bool { return r.state().IsPoor() })
	if hasFailures || now.Sub(began) > quickest.high+quickest.high/5 {
		p.TimedOut(r, began, now)
	} else {
		p.Inconclusive(r)
	}
}

// elsewhere returns the lowest response times of the other included replicas or, without any,
// those of s. Calls differ, so a service time that is longer is taken to be that of s. assumed
// stands in for one that is unknown.
func (p *Picker[R]) elsewhere(s *State, assumed spread, include func(*State) bool) (quickest spread, ok bool) {
	own, _ := s.serviceTimes()
	quickest = spread{low: s.Latency + own.low, high: s.Latency + own.high}
	for _, r := range p.Replicas {
		other := r.state()
		if other == s || !other.usable() || !include(other) {
			continue
		}
		t, from := other.serviceTimes()
		if from == nil {
			t = assumed
		} else if t.low > own.low {
			t = own
		}
		t.low, t.high = other.Latency+t.low, other.Latency+t.high
		if ok {
			t.low, t.high = min(t.low, quickest.low), min(t.high, quickest.high)
		}
		quickest, ok = t, true
	}
	return quickest, ok
}

// Declined records that a replica has refused a call, which can go to another. Only the first
// refusal of an object counts against the replica's other objects.
func (p *Picker[R]) Declined(r R, began time.Time, c Call) (pause time.Duration) {
	s, now := r.state(), c.Now
	mayServe := func(other *State) bool {
		var e estimate
		other.estimate(&e, &c)
		return e.loss < hopelessLoss && !e.refuses()
	}
	own, _ := s.serviceTimes()
	if next, ok := p.elsewhere(s, own, mayServe); ok && !c.hasTimeFor(next.low) && c.hasTimeFor(next.low-now.Sub(began)) {
		p.Failed(r, began, now) // The detour has cost the call.
	} else {
		p.Inconclusive(r)
	}
	if s.Object == nil || !s.Object.declined {
		pause = s.own.backoff.extend(&p.Policy, now)
	}
	if s.Object != nil {
		s.Object.declined = true
		pause = max(pause, s.Object.backoff.extend(&p.Policy, now))
	}
	if pause > 0 {
		p.notify(r, Declining)
	}
	return pause
}
