package messages

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A message to a key that may be delivered more than once is sent again while no answer comes: the
// node that took it may have died before it answered, or a node on the way back. Each time it
// takes another first hop, if there is one. Each attempt is a call of its own that is delivered at
// most once, and the first answer to any of them counts.

// repeatAfter is how long the first attempt is waited for. The wait doubles with each one, since
// more messages do not help where links are full. A node that is slow itself waits longer.
const repeatAfter = 1500 * time.Millisecond

func repeatTimer(call env.Call) env.TimerKey {
	return env.TimerKey{Machine: env.Messages, What: timerRepeat, N: uint64(call)}
}

// planRepeat sets the time of the next attempt, if the message may be repeated.
func (c *Carrier) planRepeat(e env.Env, s *send) {
	if s.Repeat && c.sends[s.Call] == s {
		c.repeatIn(e, s, c.Router.Stretched(repeatAfter)<<s.rounds)
		s.rounds++
	}
}

func (c *Carrier) repeatIn(e env.Env, s *send, d time.Duration) {
	s.due = e.Now().Add(d)
	e.SetTimer(repeatTimer(s.Call), d)
}

// onRepeat is called when a message was not answered for a while.
func (c *Carrier) onRepeat(e env.Env, call env.Call) {
	s := c.sends[call]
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
		c.planRepeat(e, s)
	}
}

// repeats reports whether a send goes on although an attempt was refused, because the message is
// repeated. If a node was busy, that happens no sooner than it has asked for.
func (c *Carrier) repeats(e env.Env, s *send, why wire.Refusal) bool {
	if !s.Repeat || isFinal(why) {
		return false
	}
	s.last = why
	// At most half of the time that is left: a node that lies must not use up all of it.
	if pause := min(cmp.Or(s.retryAfter, c.Router.RetryAfter(e)), s.Deadline.Sub(e.Now())/2); e.Now().Add(pause) > s.due {
		c.repeatIn(e, s, pause)
	}
	return true
}

// isFinal reports whether another attempt would be refused as well.
func isFinal(why wire.Refusal) bool {
	switch why {
	case wire.Refusal_REFUSAL_BUSY, wire.Refusal_REFUSAL_UNSURE, wire.Refusal_REFUSAL_NOT_JOINED, wire.Refusal_REFUSAL_NO_ROUTE:
		return false
	}
	return true
}

// attemptOf returns the attempt with a call.
func (s *send) attemptOf(call env.Call) *attempt {
	for i := range s.earlier {
		if s.earlier[i].call == call {
			return &s.earlier[i]
		}
	}
	return &s.attempt
}
