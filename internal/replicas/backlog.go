package replicas

import (
	"cmp"
	"slices"
	"time"
)

// Calls pile up at a replica that hangs or is overloaded, long before they time out. Its backlog
// consists of the unanswered calls that no later call has overtaken. An overtaken call is merely
// slow, and says nothing about the next one.

const (
	// minPatience is the wait that a pause of the garbage collector or a lost packet may explain.
	minPatience = 100 * time.Millisecond
	// serviceTTL is how long a measured service time is believed.
	serviceTTL = time.Minute
	// errorMargin is the difference in the shares of errors that chance does not explain.
	errorMargin = 0.2
)

// A Wait is a call's wait for the first response of a replica.
type Wait struct {
	number  uint64
	began   time.Time
	timeout time.Duration
	latency time.Duration
}

// backlog holds the calls that wait for a replica, and how long earlier ones have waited. A service
// time is such a wait without the replica's latency.
type backlog struct {
	waits   []Wait // oldest first
	started uint64 // number of the latest Wait
	piledUp bool   // Picker.Avoided has been told, and the replica has not been picked since

	mean, deviation time.Duration // of the service times; smoothed
	fastest         time.Duration
	sampledAt       time.Time
	fastestAt       time.Time
	errors          float64 // smoothed share of the responses that were errors
}

// Await starts a wait that the caller gives up after timeout. It must be ended by Responded or
// Abandon.
func (s *State) Await(now time.Time, timeout time.Duration) Wait {
	s.started++
	w := Wait{number: s.started, began: now, timeout: timeout, latency: s.Latency}
	s.waits = append(s.waits, w)
	return w
}

func (b *backlog) find(w Wait) (int, bool) {
	return slices.BinarySearchFunc(b.waits, w, func(a, b Wait) int { return cmp.Compare(a.number, b.number) })
}

// Abandon ends a wait without a response. It reports whether no later call has had one either.
func (s *State) Abandon(w Wait) bool {
	i, found := s.find(w)
	if found {
		s.waits = slices.Delete(s.waits, i, i+1)
	}
	return found
}

// Responded ends a wait. An error may be a valid answer, but says nothing about the service time.
func (s *State) Responded(w Wait, now time.Time, isError bool) {
	if i, found := s.find(w); found {
		s.waits = slices.Delete(s.waits, 0, i+1)
	}
	if isError {
		s.errors += (1 - s.errors) / 8
		return
	}
	s.errors -= s.errors / 8
	s.sample(now, max(0, min(now.Sub(w.began), w.timeout)-w.latency))
}

func (b *backlog) sample(now time.Time, service time.Duration) {
	if !b.isSampled(now) {
		b.mean, b.deviation = service, 0
	}
	b.deviation += ((service - b.mean).Abs() - b.deviation) / 4
	b.mean += (service - b.mean) / 8
	b.sampledAt = now
	if service <= b.fastest || now.Sub(b.fastestAt) > serviceTTL {
		b.fastest, b.fastestAt = service, now
	}
}

func (b *backlog) isSampled(now time.Time) bool { return now.Sub(b.sampledAt) <= serviceTTL }

// errsMore reports whether b responds with an error clearly more often than other. It may then be
// idle only because failing is quick.
func (b *backlog) errsMore(other *backlog) bool { return b.errors > other.errors+errorMargin }

// delay returns how long maxStreak calls in a row have waited for s, and the timeout of the last of
// them. Recent failures count among those calls.
//
// The delay is 0 when a trial call is due: the calls in the backlog may just be long ones.
func (p *Policy) delay(s *State, now time.Time) (delay, timeout time.Duration) {
	i := max(0, maxStreak-1-s.streak)
	if i >= len(s.waits) {
		return 0, 0
	}
	first, last := s.waits[0].began, s.waits[len(s.waits)-1].began
	if now.Sub(last) > min(max(last.Sub(first), p.MaxEjection), maxAbsence) {
		return 0, 0
	}
	return now.Sub(s.waits[i].began), s.waits[i].timeout
}

// Struggles reports whether a replica is doing so badly that it is worth looking for others.
func (p *Policy) Struggles(s *State, now time.Time) bool {
	delay, timeout := p.delay(s, now)
	return !s.Healthy(now) || s.Failing() || delay > max(minPatience, timeout/8, 2*(s.Latency+s.fastest))
}

// pilesUp reports whether calls wait for r more than twice as long as they would for another
// eligible replica.
func (p *Picker[R]) pilesUp(r R, now time.Time, eligible func(R) bool) bool {
	s := r.state()
	delay, timeout := p.delay(s, now)
	if p.Affinity || delay <= minPatience {
		return false
	}
	isQuicker := func(other R) bool {
		t := other.state()
		onlyFailsFaster := t.errsMore(&s.backlog) && delay < timeout/4
		if t == s || !t.Healthy(now) || t.Match == LastResort || onlyFailsFaster || !eligible(other) {
			return false
		}
		otherDelay, _ := p.delay(t, now)
		return delay/2 > max(otherDelay, max(s.Latency, t.Latency)+expectedService(s, t, now, timeout))
	}
	if !slices.ContainsFunc(p.Replicas, isQuicker) {
		return false
	}
	if !s.piledUp {
		s.piledUp = true
		p.notify(r, Backlogged)
	}
	return true
}

// expectedService returns the service time that a call to s may expect if it goes to t instead. If
// calls are slow by their nature, the first few that go to t reveal that. A replica that is always
// slower than t has no backlog for that reason alone, unless its calls come close to their timeout.
func expectedService(s, t *State, now time.Time, timeout time.Duration) time.Duration {
	switch {
	case t.isSampled(now):
		return max(t.mean+2*t.deviation, min(s.fastest, timeout/4))
	case !s.sampledAt.IsZero():
		return s.fastest
	}
	return timeout / 16
}
