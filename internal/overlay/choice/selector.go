package choice

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

const (
	// After maxSilence, only one message at a time goes to a server without a lookup, so that few are
	// lost if it has died. Before, a lookup would not know of its death either.
	maxSilence = 4 * time.Second
	// declinedTTL is how long no call looks for further servers after one has done so in vain.
	declinedTTL = 500 * time.Millisecond
)

// A Selector follows the attempts of one message, of which one runs at a time. The core makes some
// of them, and may still do so after the caller has given up.
type Selector struct {
	*Call
	attempt  *Attempt
	declined []idspace.ID
	stopped  bool
	racing   bool
}

var _ env.Selector = (*Selector)(nil)

// Choose returns the choice for the message's next send, after which End must be called.
func (s *Selector) Choose(raced bool) env.Choice {
	s.chooser.mu.Lock()
	defer s.chooser.mu.Unlock()
	now := time.Now()
	s.stopped, s.racing = false, raced && s.mayRace(now)
	choice := env.Choice{Selector: s, Declined: s.declined, SkipRace: !s.racing}
	if s.racing {
		return choice
	}
	if known := s.known(s.hasDeclined, now); known != nil {
		a := s.startAttempt(known, now)
		choice.Silence, choice.OverSelf = now.Sub(a.server.heard), indexOf(known, s.chooser.self) >= 0
		if choice.Silence > maxSilence && a.server.InFlight() > 1 {
			s.endAttempt(Abandoned, now)
		} else {
			choice.Server, choice.Sole = a.Server, len(known) == 1 && s.object.complete
		}
	}
	return choice
}

// mayRace reports whether it is safe to leave the choice to the nodes on the way.
func (s *Selector) mayRace(now time.Time) bool {
	o := s.object
	if now.Before(o.expires) && slices.ContainsFunc(o.servers, func(r env.Replica) bool { return s.serverOf(r).Failing() }) {
		o.skipRaceUntil = now.Add(listTTL)
	}
	return now.After(o.skipRaceUntil)
}

func (s *Selector) hasDeclined(r env.Replica) bool { return slices.Contains(s.declined, r.Server) }

func (s *Selector) startAttempt(among []env.Replica, now time.Time) *Attempt {
	s.endAttempt(Abandoned, now)
	s.attempt = s.start(among, now)
	s.attempt.await(s.deadline, now)
	return s.attempt
}

func (s *Selector) endAttempt(result Result, now time.Time) {
	if s.attempt != nil {
		s.attempt.end(result, now)
		s.attempt = nil
	}
}

// Select implements env.Selector.
func (s *Selector) Select(untried []env.Replica) int {
	s.chooser.mu.Lock()
	defer s.chooser.mu.Unlock()
	if s.stopped {
		return 0
	}
	return indexOf(untried, s.startAttempt(untried, time.Now()).server.id)
}

// Refused implements env.Selector.
func (s *Selector) Refused(why wire.Refusal, byServer bool) {
	result := Abandoned
	switch {
	case why == wire.Refusal_REFUSAL_NO_ROUTE:
		result = Unreachable
	case byServer && (why == wire.Refusal_REFUSAL_BUSY || why == wire.Refusal_REFUSAL_NO_HANDLER):
		result = Declined
	case byServer:
		result = NotServed
	}
	s.chooser.mu.Lock()
	defer s.chooser.mu.Unlock()
	s.endAttempt(result, time.Now())
}

// End reports the result of a send, and the server that has responded, if any. It returns true if
// that server has declined, and there may be another to ask.
func (s *Selector) End(result Result, by idspace.ID) (again bool) {
	s.chooser.mu.Lock()
	defer s.chooser.mu.Unlock()
	now, o := time.Now(), s.object
	s.stopped = true
	if s.attempt != nil && !by.IsZero() && by != s.attempt.server.id { // A raced copy has won.
		s.endAttempt(Abandoned, now)
	}
	s.endAttempt(result, now)
	if s.racing && result == TimedOut {
		o.skipRaceUntil = now.Add(listTTL)
	}
	if result == Declined {
		s.declined = append(s.declined, by)
	}
	if len(s.declined) == 0 {
		return false
	}
	allDecline := len(without(o.servers, s.hasDeclined)) == 0
	if allDecline && s.complete {
		o.declinedAt = now
	}
	isHopeless := allDecline && now.Sub(o.declinedAt) < declinedTTL
	return result == Declined && !isHopeless && len(s.declined) < wire.MaxFound
}
