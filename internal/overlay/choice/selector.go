package choice

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

const (
	// After maxSilence, only one message at a time goes to a server without a lookup, so that few
	// are lost if it has died. Before, a lookup would not know of its death either.
	maxSilence = 4 * time.Second
	// declinedTTL is how long no call looks for further servers after one has done so in vain.
	declinedTTL = 500 * time.Millisecond
)

// A Selector follows the attempts of one message, of which one runs at a time. The core makes some
// of them, and may still do so after the caller has given up.
type Selector struct {
	*Call
	attempt *Attempt
	stopped bool
	racing  bool
}

var _ env.Selector = (*Selector)(nil)

// Choose returns the choice for the message's next send, after which End must be called. After a
// decline, it returns false if no other server is worth asking.
func (s *Selector) Choose(raced bool) (env.Choice, bool) {
	s.chooser.mu.Lock()
	defer s.chooser.mu.Unlock()
	now := time.Now()
	s.stopped, s.racing = false, raced && s.mayRace(now)
	choice := env.Choice{Selector: s, Declined: s.declined, SkipRace: !s.racing}
	if s.racing {
		return choice, true
	}
	var excluded func(env.Replica) bool
	if len(s.declined) > 0 {
		excluded = s.hasDeclined
	}
	known := s.known(excluded, now)
	a := s.startAttempt(known, now)
	if a == nil {
		return choice, len(s.declined) == 0 || now.Sub(s.object.declinedAt) >= declinedTTL
	}
	choice.Silence, choice.OverSelf = now.Sub(a.server.heard), indexOf(known, s.chooser.self) >= 0
	if choice.Silence > maxSilence && a.server.InFlight() > 1 && s.lookupHelps(now) {
		s.endAttempt(Abandoned, now)
	} else {
		choice.Server, choice.Sole = a.Server, len(known) == 1 && s.object.complete
	}
	return choice, true
}

// mayRace reports whether it is safe to leave the choice to the nodes on the way, which know
// nothing of failures and ignore weights.
func (s *Selector) mayRace(now time.Time) bool {
	o := s.object
	needsChoice := func(r env.Replica) bool {
		weight := s.serverOf(r).Weight()
		return s.serverOf(r).IsPoor() || weight == 0 || weight != s.serverOf(o.servers[0]).Weight()
	}
	if now.Before(o.expires) && slices.ContainsFunc(o.servers, needsChoice) {
		o.skipRaceUntil = now.Add(listTTL)
	}
	return now.After(o.skipRaceUntil)
}

func (s *Selector) hasDeclined(r env.Replica) bool { return slices.Contains(s.declined, r.Server) }

// startAttempt returns nil if none of the servers is worth an attempt.
func (s *Selector) startAttempt(among []env.Replica, now time.Time) *Attempt {
	s.endAttempt(Abandoned, now)
	s.attempt = s.start(among, now)
	if s.attempt != nil {
		s.attempt.await(s.deadline, now)
	}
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
	if a := s.startAttempt(untried, time.Now()); a != nil {
		return indexOf(untried, a.server.id)
	}
	return -1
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

// LearnWeights implements env.Selector.
func (s *Selector) LearnWeights() {
	s.chooser.mu.Lock()
	defer s.chooser.mu.Unlock()
	if s.object.inUse() {
		s.listNearest(listInterval, time.Now())
	}
}

// noteTimeout records how long the caller has waited. If that was too short for a lookup, the next
// call gets the servers from one in the background.
func (s *Selector) noteTimeout(result Result, now time.Time) {
	o, waited := s.object, now.Sub(s.began)
	if result == Canceled {
		o.cancelTimeout = waited
	} else if waited > o.cancelTimeout {
		o.cancelTimeout = 0
	}
	hasRunOut := result == Canceled || s.deadline.Sub(now) < waited/4
	if hasRunOut && s.latest == nil && !s.racing && o.inUse() {
		s.listNearest(listInterval, now)
	}
}

// End reports the result of a send, and the server that has responded, if any. It returns true if
// that server has declined, and there may be another to ask.
func (s *Selector) End(result Result, by idspace.ID) (again bool) {
	s.chooser.mu.Lock()
	defer s.chooser.mu.Unlock()
	now, o := time.Now(), s.object
	s.stopped = true
	s.noteTimeout(result, now)
	if s.attempt != nil && !by.IsZero() && by != s.attempt.server.id { // A raced copy has won.
		s.endAttempt(Abandoned, now)
	}
	if len(s.declined) > 0 && s.complete && (s.attempt == nil || result == Declined) {
		o.declinedAt = now
	}
	s.endAttempt(result, now)
	if s.racing && result == TimedOut {
		o.skipRaceUntil = now.Add(listTTL)
	}
	if result == Declined {
		s.declined = append(s.declined, by)
	}
	return result == Declined && len(s.declined) < wire.MaxFound
}
