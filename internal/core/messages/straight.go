package messages

import (
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A message to one node usually takes the links that there are. A node on the way may drop it. So
// if no answer comes for a while, the message also goes straight to its node, over a new
// connection. That is the same call: whoever has had it does not deliver it again, but repeats the
// answer.

func straightTimer(call env.Call) env.TimerKey {
	return env.TimerKey{Machine: env.Messages, What: timerStraight, N: uint64(call)}
}

// straight sends a message to a node directly if others have dropped something on the way to it.
// Otherwise it plans to do so after a while.
func (c *Carrier) straight(e env.Env, s *send, node idspace.ID) bool {
	if c.cfg.Trusting || !s.isForOne() || node == c.cfg.Self || len(s.to.Routers) > 0 {
		return false
	}
	if s.direct {
		c.Router.RouteVia(e, c.envelope(e, s, node), node)
		return true
	}
	e.SetTimer(straightTimer(s.Call), c.Router.Stretched(repeatAfter))
	return false
}

// sendCopy sends one more copy of the latest attempt straight to its node. With resent it says that
// the first copy may have been delivered. A node that was started again meanwhile does not know.
func (c *Carrier) sendCopy(e env.Env, s *send, resent bool) {
	again := c.envelope(e, s, s.node())
	again.Resent = resent
	c.Router.RouteVia(e, again, s.node())
}

// onSilence finds out whether the node of a message lives, because no answer has come. A copy that
// went to a dead one would leave doubt, and no other server would be tried.
func (c *Carrier) onSilence(e env.Env, call env.Call) {
	s := c.sends[call]
	switch {
	case s == nil || s.call == 0:
	case !c.Router.HasRoom(e):
		e.SetTimer(straightTimer(call), c.Router.RetryAfter(e))
	default:
		s.unheard = true
		e.Post(&env.Probe{Peer: s.node(), Use: wire.Use_USE_NONE, For: env.Messages})
	}
}

// sendAgain sends one more copy of a message straight to its node, which lives but has not
// answered.
func (c *Carrier) sendAgain(e env.Env, s *send) {
	s.unheard = false
	if s.call != 0 && !s.twice && c.Router.HasRoom(e) {
		s.twice = true
		c.sendCopy(e, s, true)
	}
}

// isForOne reports whether only one node may answer the latest attempt.
func (s *send) isForOne() bool { return s.Object || s.Exact }

// node is that node.
func (s *send) node() idspace.ID {
	if s.Object {
		return s.to.Server
	}
	return s.Key
}

// checkTime is how long a node has to show that it lives, after another one has refused a message
// for it.
const checkTime = time.Second

// stops reports whether the application may stop messages on their way. Then a refusal may be
// meant.
func (c *Carrier) stops(app string) bool { return c.cfg.Stops != nil && c.cfg.Stops(app) }

// refusal is that of an attempt by a node that the message was not for.
type refusal struct {
	call  env.Call
	doubt bool // there was doubt already whether an earlier attempt was delivered
}

// mayCheck reports whether it is worth finding out if the node of a message lives before this one
// believes another node that has refused it.
func (c *Carrier) mayCheck(s *send, why wire.Refusal) bool {
	switch {
	case c.cfg.Trusting || s.checked || !s.Object || s.node() == c.cfg.Self || len(s.to.Routers) > 0:
		return false
	case why == wire.Refusal_REFUSAL_BUSY, isFinal(why) && why != wire.Refusal_REFUSAL_NO_HANDLER || c.stops(s.App):
		return false
	}
	return len(s.replicas) == 0 || s.doubt // else the next server is tried
}

// checkRefusal finds out whether the node of a refused message lives. If the deadline comes first,
// the refusal counts.
func (c *Carrier) checkRefusal(e env.Env, s *send, why wire.Refusal, r refusal) {
	s.last, s.checking, s.checked = why, r, true
	e.StopTimer(straightTimer(s.Call))
	e.SetTimer(checkTimer(s.Call), checkTime)
	e.Post(&env.Probe{Peer: s.node(), Use: wire.Use_USE_NONE, For: env.Messages})
}

func checkTimer(call env.Call) env.TimerKey {
	return env.TimerKey{Machine: env.Messages, What: timerCheck, N: uint64(call)}
}

// OnVerdict goes on with the messages for a node that was probed.
func (c *Carrier) OnVerdict(e env.Env, v *env.Verdict) {
	for _, call := range slices.Sorted(maps.Keys(c.sends)) {
		s := c.sends[call]
		switch {
		case s == nil || !s.isForOne() || s.node() != v.Peer:
		case s.checking.call != 0 && v.Alive:
			c.passBy(e, s)
		case s.checking.call != 0:
			c.believe(e, s)
		case s.unheard && v.Alive:
			c.sendAgain(e, s)
		}
	}
}

// passBy sends a refused message straight to its node, which lives. That is the same call, so that
// the node's answer also tells whether it was delivered before.
func (c *Carrier) passBy(e env.Env, s *send) {
	r := s.checking
	s.checking = refusal{}
	e.StopTimer(checkTimer(s.Call))
	doubt := s.doubt
	s.direct, s.doubt, s.call = true, r.doubt, r.call
	c.calls[r.call] = s
	c.sendCopy(e, s, doubt)
}

// believe goes on after a refusal: the node of the message has not shown that it lives.
func (c *Carrier) believe(e env.Env, s *send) {
	if s == nil || s.checking.call == 0 {
		return
	}
	s.checking = refusal{}
	e.StopTimer(checkTimer(s.Call))
	if s.doubt {
		c.giveUp(e, s, env.MaybeDelivered)
		return
	}
	c.refused(e, s, s.last)
}
