package messages

import (
	"maps"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Direct fallback: a message to a specific node normally travels over existing links, where a
// malicious hop may drop it. If no reply arrives in time, a second copy is sent directly to the
// destination, dialing it if necessary. Both copies have the same call number, so a destination
// that already has the message does not deliver it again, and resends its reply.

// tryDirect dials node and sends it the current attempt if s.direct is set, that is, if
// intermediate nodes are thought to drop messages. It reports whether it sent the attempt. If
// s.direct is not set, it starts the timer after which an unanswered message is sent directly.
func (c *Carrier) tryDirect(e env.Env, s *send, node idspace.ID) bool {
	if c.mustGoDirect(s) {
		setTimer(e, timerDirect, s.Call, c.Router.Stretched(repeatDelay)) // The reply may be lost.
		c.sendCopy(e, s, false)
		return true
	}
	if c.cfg.Trusting || !s.hasDestination() || node == c.cfg.Self || len(s.to.Routers) > 0 {
		return false
	}
	if s.direct {
		c.sendCopy(e, s, false)
		return true
	}
	setTimer(e, timerDirect, s.Call, c.Router.Stretched(repeatDelay))
	return false
}

// sendCopy sends a copy of the current attempt directly to its destination. resent must be
// true if the first copy may have been delivered. Without this mark, a destination that has
// restarted in between could deliver the message twice.
func (c *Carrier) sendCopy(e env.Env, s *send, resent bool) {
	again := c.envelope(e, s, s.destination())
	again.Resent = resent
	if c.mustGoDirect(s) {
		c.Router.RouteDirect(e, again)
		return
	}
	c.Router.RouteVia(e, again, s.destination())
}

// onReplyTimeout handles a message that has had no reply for a while. It probes the destination,
// and a second copy is sent directly only if the probe succeeds. If a copy went to a dead node,
// this node could not know whether it was delivered, and so could not try another server.
func (c *Carrier) onReplyTimeout(e env.Env, s *send) {
	switch {
	case s == nil || s.call == 0:
	case !c.Router.HasRoom(e):
		setTimer(e, timerDirect, s.Call, c.Router.RetryAfter(e))
	default:
		s.probing = true
		probe(e, s.destination())
	}
}

// sendSecondCopy sends a copy of an unanswered message directly to its destination, after a probe
// has shown that the destination is alive.
func (c *Carrier) sendSecondCopy(e env.Env, s *send) {
	s.probing = false
	if s.call != 0 && !s.twoCopies && e.Now().Sub(s.routed) < maxEnvelopeTTL && c.Router.HasRoom(e) {
		s.twoCopies = true
		c.sendCopy(e, s, true)
	}
}

// hasDestination reports whether the current attempt is addressed to one specific node.
func (s *send) hasDestination() bool { return s.Object || s.Exact }

// destination returns the node to which the current attempt is addressed; see hasDestination.
func (s *send) destination() idspace.ID {
	if s.Object {
		return s.to.Server
	}
	return s.Key
}

// verifyTimeout is the timeout of the probe that checks whether a message's destination is alive,
// after an intermediate node has refused the message.
const verifyTimeout = time.Second

// mayIntercept reports whether intermediate nodes may refuse the messages of app through
// Config.Forward. A hop's refusal may then be intentional.
func (c *Carrier) mayIntercept(app string) bool { return c.cfg.Stops != nil && c.cfg.Stops(app) }

// hopRefusal records that an intermediate node, not the destination, has refused an attempt.
type hopRefusal struct {
	call             env.Call
	wasIndeterminate bool // the value of send.indeterminate before this refusal
	trail            []byte
}

// shouldVerify reports whether to double-check an intermediate node's refusal of the message, by
// probing the destination. The node that refused may be malicious.
func (c *Carrier) shouldVerify(s *send, why wire.Refusal) bool {
	switch {
	case c.cfg.Trusting || s.verified || !s.Object || s.destination() == c.cfg.Self || len(s.to.Routers) > 0:
		return false
	case why == wire.Refusal_REFUSAL_BUSY, (isFinal(why) && why != wire.Refusal_REFUSAL_NO_HANDLER) || c.mayIntercept(s.App):
		return false
	}
	// Otherwise it is cheaper to try the next server. A cached server may also be about to close,
	// which would leave the outcome of a direct copy unknown.
	return (len(s.replicas) == 0 && !s.fromCache) || s.indeterminate
}

// verifyRefusal double-checks an intermediate node's refusal by probing the message's destination.
// If the probe or the whole send times out, the refusal is believed.
func (c *Carrier) verifyRefusal(e env.Env, s *send, why wire.Refusal, r hopRefusal) {
	s.last, s.verifying, s.verified = why, r, true
	stopTimer(e, timerDirect, s.Call)
	setTimer(e, timerVerify, s.Call, verifyTimeout)
	probe(e, s.destination())
}

// probe starts a liveness probe of a node. OnVerdict receives the result.
func probe(e env.Env, node idspace.ID) {
	e.Post(&env.Probe{Peer: node, Use: wire.Use_USE_NONE, For: env.Messages})
}

// OnVerdict handles v, the result of a liveness probe, and continues the sends whose
// destination was being probed.
func (c *Carrier) OnVerdict(e env.Env, v *env.Verdict) {
	c.endMeasurements(e, v)
	for _, call := range slices.Sorted(maps.Keys(c.sends)) {
		s := c.sends[call]
		switch {
		case s == nil || !s.hasDestination() || s.destination() != v.Peer:
		case s.verifying.call != 0 && v.Alive:
			c.bypassRefusal(e, s)
		case s.verifying.call != 0:
			c.acceptRefusal(e, s)
		case s.unverified.call != 0 && v.Alive && !s.racing: // The probe was only slow.
			s.verifying, s.unverified = s.unverified, hopRefusal{}
			c.bypassRefusal(e, s)
		case s.probing && v.Alive:
			c.sendSecondCopy(e, s)
		}
	}
}

// bypassRefusal sends a message that an intermediate node has refused directly to its destination,
// which a probe has shown to be alive. The call number is reused, so the destination recognizes the
// message if an earlier copy did arrive.
func (c *Carrier) bypassRefusal(e env.Env, s *send) {
	r := s.verifying
	s.verifying = hopRefusal{}
	stopTimer(e, timerVerify, s.Call)
	indeterminate := s.indeterminate
	s.direct, s.indeterminate, s.call = true, r.wasIndeterminate, r.call
	c.calls[r.call], s.bypassed = s, r.trail
	setTimer(e, timerDirect, s.Call, c.Router.Stretched(repeatDelay)) // It may be rerouted to the same hop.
	c.sendCopy(e, s, indeterminate)
}

// acceptRefusal treats an intermediate node's refusal as genuine, because the destination did not
// respond to the probe that was to double-check it.
func (c *Carrier) acceptRefusal(e env.Env, s *send) {
	if s == nil || s.verifying.call == 0 {
		return
	}
	s.verifying, s.unverified = hopRefusal{}, s.verifying
	stopTimer(e, timerVerify, s.Call)
	if s.indeterminate {
		c.giveUp(e, s, env.MaybeDelivered)
		return
	}
	c.onRefused(e, s, s.last, false)
}
