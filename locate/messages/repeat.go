package messages

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A message with Repeat set is resent until a reply arrives, and so may be delivered more than
// once. Resending helps if the receiver dies before it replies, or if a node on the reply's path
// dies. Each attempt takes a different first hop if possible. Each is a separate call, and is
// itself delivered at most once. The first reply to any attempt wins.

// repeatDelay is how long the first attempt waits for a reply before the message is sent again. The
// delay doubles with each attempt, because more messages would only worsen congestion. It is also
// lengthened while this node itself is slow.
const repeatDelay = 1500 * time.Millisecond

// scheduleRepeat schedules the next attempt of s, if Repeat is set.
func (c *Carrier) scheduleRepeat(e env.Env, s *send) {
	if s.Repeat && c.sends[s.Call] == s {
		c.repeatIn(e, s, c.Router.Stretched(repeatDelay)<<s.rounds)
		s.rounds++
	}
}

func (c *Carrier) repeatIn(e env.Env, s *send, d time.Duration) {
	s.due = e.Now().Add(d)
	setTimer(e, timerRepeat, s.Call, d)
}

// onRepeat handles the repeat timer of an unanswered send. If parallel copies are in flight (see
// race.go), the send falls back to a lookup. Otherwise the message is sent again, as parallel
// copies if Raced is set.
func (c *Carrier) onRepeat(e env.Env, s *send) {
	switch {
	case s == nil:
	case s.racing:
		c.endRace(e, s)
	case !c.Router.HasRoom(e):
		c.repeatIn(e, s, c.Router.RetryAfter(e))
	case s.Raced:
		c.race(e, s)
	default:
		if s.call != 0 {
			s.earlier = append(s.earlier, s.attempt)
		}
		c.try(e, s, s.Key)
		c.scheduleRepeat(e, s)
	}
}

// repeatAfterRefusal reports whether s will be sent again despite a refusal, because Repeat is set
// and the refusal is temporary. If so, it postpones the next attempt by the retry delay that a busy
// node has suggested.
func (c *Carrier) repeatAfterRefusal(e env.Env, s *send, why wire.Refusal) bool {
	if !s.Repeat || isFinal(why) {
		return false
	}
	s.last = why
	// Wait at most half of the time left until the deadline. Otherwise a malicious node could prevent
	// further attempts by suggesting a long delay.
	if delay := min(cmp.Or(s.retryAfter, c.Router.RetryAfter(e)), s.Deadline.Sub(e.Now())/2); e.Now().Add(delay) > s.due {
		c.repeatIn(e, s, delay)
	}
	return true
}

// isFinal reports whether a refusal is permanent, so that a retry would be refused too.
func isFinal(why wire.Refusal) bool {
	switch why {
	case wire.Refusal_REFUSAL_BUSY, wire.Refusal_REFUSAL_UNSURE, wire.Refusal_REFUSAL_NOT_JOINED, wire.Refusal_REFUSAL_NO_ROUTE:
		return false
	}
	return true
}

// attemptOf returns the earlier attempt with the given call number, or else the current attempt.
func (s *send) attemptOf(call env.Call) *attempt {
	for i := range s.earlier {
		if s.earlier[i].call == call {
			return &s.earlier[i]
		}
	}
	return &s.attempt
}
