package replicas

import (
	"time"
)

// An Outcome is the result of an attempt to use a replica, which the caller can repeat elsewhere.
// For calls whose failure reaches the application, see Picker.Failed.
type Outcome uint8

// The values of Outcome.
const (
	Success Outcome = iota // resets the backoff
	Failure                // starts a pause
	Fatal                  // bans the replica: it is never used again
)

// A backoff is the pause after a failed attempt.
type backoff struct {
	length time.Duration // of the latest pause since the last success
	ends   time.Time
}

func (b *backoff) isActive(now time.Time) bool { return now.Before(b.ends) }

// extend starts the next pause, and returns its length. Failures during a pause do not extend it,
// because concurrent calls tend to fail together.
func (b *backoff) extend(p *Policy, now time.Time) time.Duration {
	if b.isActive(now) {
		return 0
	}
	b.length = min(max(2*b.length, p.MinBackoff), p.MaxBackoff)
	b.ends = now.Add(b.length)
	return b.length
}

// Report records an outcome. If that starts a pause, it returns its length.
func (p *Policy) Report(s *State, now time.Time, o Outcome) time.Duration {
	switch {
	case o == Success:
		s.own.backoff.length = 0
	case o == Fatal:
		s.banned = true
	case s.usable():
		return s.own.backoff.extend(p, now)
	}
	return 0
}

// Healthy reports whether the replica is up, and is not banned, backing off or failing.
func (s *State) Healthy(now time.Time) bool {
	return s.usable() && !s.own.backoff.isActive(now) && !s.failing
}

// IsBackingOff reports whether the replica pauses after a failed attempt.
func (s *State) IsBackingOff(now time.Time) bool { return s.own.backoff.isActive(now) }

// IsBacklogged reports whether, at the last Rank, the replica would have been active but for its
// backlog.
func (s *State) IsBacklogged() bool { return s.backlogged }

// Banned reports whether the replica has had a Fatal outcome.
func (s *State) Banned() bool { return s.banned }

func (s *State) usable() bool { return !s.Down && !s.banned }
