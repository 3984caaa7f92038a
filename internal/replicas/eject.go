package replicas

import (
	"slices"
	"time"
)

// An Outcome is the result of an attempt to use a replica, which the caller can repeat elsewhere.
// For calls whose failure reaches the application, see Picker.Failed.
type Outcome uint8

// The values of Outcome.
const (
	Success Outcome = iota // resets the backoff
	Failure                // ejects the replica
	Fatal                  // bans the replica: it is never used again
)

// health summarizes the outcomes of a replica.
type health struct {
	ejection     time.Duration // length of the latest ejection since the last success
	ejectedUntil time.Time
	banned       bool
}

// Report records an outcome. If that ejects the replica, it returns for how long. Failures during
// an ejection do not extend it, because concurrent calls tend to fail together.
func (p *Policy) Report(s *State, now time.Time, o Outcome) time.Duration {
	switch o {
	case Success:
		s.ejection = 0
	case Failure:
		if s.usable() && !now.Before(s.ejectedUntil) {
			s.ejection = min(max(2*s.ejection, p.MinEjection), p.MaxEjection)
			s.ejectedUntil = now.Add(s.ejection)
			return s.ejection
		}
	case Fatal:
		s.banned = true
	}
	return 0
}

// BackOff is Report for a Failure, and passes the reason for an ejection to Avoided.
func (p *Picker[R]) BackOff(r R, now time.Time, why Reason) time.Duration {
	ejection := p.Report(r.state(), now, Failure)
	if ejection > 0 {
		p.notify(r, why)
	}
	return ejection
}

// Healthy reports whether the replica is up, and neither ejected nor banned.
func (s *State) Healthy(now time.Time) bool {
	return s.usable() && !now.Before(s.ejectedUntil) && !s.outlier(now)
}

// Banned reports whether the replica has had a Fatal outcome.
func (s *State) Banned() bool { return s.banned }

func (s *State) usable() bool { return !s.Down && !s.banned }

// Bans lists the banned replicas of a caller that leaves their ranking to a lookup.
type Bans[ID comparable] struct {
	IDs     []ID      // oldest first
	accused map[ID]ID // the first sender that has contradicted each announcer
}

// Add bans a replica.
func (b *Bans[ID]) Add(id ID) { b.IDs = append(b.IDs, id) }

// Blame returns the replica to ban when the data of sender contradicts the claim of announcer. The
// first time, that is sender. The second time it is announcer, and the first sender's ban ends.
func (b *Bans[ID]) Blame(announcer, sender ID) ID {
	if first, again := b.accused[announcer]; again {
		b.IDs = slices.DeleteFunc(b.IDs, func(id ID) bool { return id == first })
		return announcer
	}
	if b.accused == nil {
		b.accused = map[ID]ID{}
	}
	if sender != announcer {
		b.accused[announcer] = sender
	}
	return sender
}
