package messages

import (
	"bytes"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// maxRetryAfter caps the retry delay that a peer can impose on a caller.
const maxRetryAfter = time.Minute

// OnReply handles the reply to a message that this node has sent, or its refusal. If a refusal
// proves that the message was not delivered, the next server is tried.
func (c *Carrier) OnReply(e env.Env, r *wire.Routed) {
	call := env.Call(r.Call)
	if s := c.polls[call]; s != nil {
		c.onPollResult(e, s, r, r.Refusal)
		return
	}
	s := c.calls[call]
	if s == nil {
		return // the send has already ended
	}
	if r.Refusal == wire.Refusal_REFUSAL_NONE {
		c.complete(e, s, r)
		return
	}
	if s.attemptOf(call).isRepeat(r) {
		return
	}
	s.peerBusy = s.peerBusy || r.Refusal == wire.Refusal_REFUSAL_BUSY
	if s.isCopy(call) {
		c.copyFailed(e, s, r)
		return
	}
	if !refusedByServer(s, r) && s.failOneCopy(r) {
		return
	}

	indeterminate, before := (r.Resent || s.attemptOf(call).copyIndeterminate) && !refusedByServer(s, r), s.indeterminate
	s.handlersBusy = r.HandlersBusy() && s.lane != nil && !s.waiting
	if s.handlersBusy {
		s.lane.onBusy(s.attemptOf(call).routed, e.Now())
	}
	c.dropAttempt(s, call, indeterminate)
	s.retryAfter = min(time.Duration(r.RetryAfterMs)*time.Millisecond, maxRetryAfter)
	if c.repeatAfterRefusal(e, s, r.Refusal) {
		return
	}
	switch {
	case !isFromServer(s, r) && c.shouldVerify(s, r.Refusal):
		c.verifyRefusal(e, s, r.Refusal, hopRefusal{call, before, r.Trail})
	case indeterminate:
		c.giveUp(e, s, env.MaybeDelivered)
	default:
		c.onRefused(e, s, r.Refusal, isFromServer(s, r))
	}
}

// isRepeat reports whether r is a retransmission of the refusal that made this node send a direct
// copy. It says nothing about that copy.
func (a *attempt) isRepeat(r *wire.Routed) bool {
	return a.bypassed != nil && bytes.Equal(a.bypassed, r.Trail)
}

// failOneCopy records that one copy of an attempt has failed. It reports whether a second copy is
// still in flight. The next refusal may be a retransmission of this one, so it proves nothing
// unless it comes from the server.
func (s *send) failOneCopy(failed *wire.Routed) bool {
	a := s.attemptOf(env.Call(failed.Call))
	if !a.twoCopies {
		return false
	}
	a.twoCopies, a.copyIndeterminate = false, true
	return true
}

// dropAttempt removes an attempt that was refused or could not be sent. indeterminate means that
// the attempt may have been delivered anyway. The send then counts as possibly delivered, even if
// all its other attempts are refused.
func (c *Carrier) dropAttempt(s *send, call env.Call, indeterminate bool) {
	delete(c.calls, call)
	s.earlier = slices.DeleteFunc(s.earlier, func(a attempt) bool { return a.call == call })
	if s.call == call {
		s.call = 0
	}
	s.indeterminate = s.indeterminate || indeterminate
}

// complete ends a send with the application's reply r, unless that declines the message.
func (c *Carrier) complete(e env.Env, s *send, r *wire.Routed) {
	body, ok := s.seal.open(sealedReply, r.Body)
	if !ok { // The direct copy will get the true reply.
		e.Emit(&env.Dropped{Why: "message: forged reply"})
		return
	}
	m, err := wire.Unpack(body, new(wire.AppReply))
	if err == nil && m.Declined && s.mayDecline(r) {
		c.onDeclined(e, s, r)
		return
	}
	o := &env.Outcome{
		Call: s.Call, Status: env.OK, Replica: s.to,
		Path: wire.IDs(r.Trail), RTT: e.Now().Sub(s.attemptOf(env.Call(r.Call)).routed), Ways: s.traces,
	}
	if s.traced() {
		o.Ways = append(o.Ways, env.Way{Hops: r.Notes, Answered: e.Now()})
	}
	if s.Private { // The path may be forged.
		o.Replica.Server = s.destination()
	} else if n := len(o.Path); n > 0 {
		o.Replica.Server = o.Path[n-1]
	}
	if err != nil {
		// The message was delivered, but the reply is malformed.
		e.Emit(&env.Dropped{Why: "message: bad reply", Peer: o.Replica.Server})
		o.Status = env.MaybeDelivered
	} else {
		o.Reply, o.Error = m.Payload, m.Error
	}
	if err == nil && m.Weighted && s.Choice.Selector != nil {
		s.Choice.Selector.LearnWeights()
	}
	if s.lane != nil {
		s.lane.onHandled(e.Now())
	}
	c.remove(e, s)
	e.Deliver(o)
}

// refusedByServer reports whether the destination itself has definitively refused the message. This
// proves that the message was not delivered, because a node that has refused a call delivers no
// copy of it. Two kinds of refusal prove nothing:
//   - An intermediate node's refusal, because other copies may have taken other paths.
//   - A refusal by a destination that has restarted and no longer knows what it delivered before.
func refusedByServer(s *send, r *wire.Routed) bool {
	return r.Refusal != wire.Refusal_REFUSAL_UNSURE && r.Refusal != wire.Refusal_REFUSAL_NOT_JOINED && isFromServer(s, r)
}

// isFromServer reports whether r comes from the node to which the message was addressed.
func isFromServer(s *send, r *wire.Routed) bool {
	return s.hasDestination() && len(r.Trail) > 0 && replier(r) == s.destination()
}

// onRefused handles an attempt that was certainly not delivered: it tries the next server or ends
// the send.
func (c *Carrier) onRefused(e env.Env, s *send, why wire.Refusal, byServer bool) {
	s.last = why
	if s.Choice.Selector != nil {
		s.Choice.Selector.Refused(why, byServer)
	}
	if why == wire.Refusal_REFUSAL_TOO_LARGE || why == wire.Refusal_REFUSAL_LIMIT || !s.Object {
		c.end(e, s, statusOf(why))
		return
	}
	if s.fromCache { // the cached server may be stale, so start over with a lookup
		s.fromCache, s.tried, s.last = false, nil, wire.Refusal_REFUSAL_NONE
	}
	c.tryNextServer(e, s)
}

// OnLost handles an attempt that this node could not forward.
func (c *Carrier) OnLost(e env.Env, r *wire.Routed, why wire.Refusal) {
	call := env.Call(r.Call)
	if s := c.polls[call]; s != nil {
		c.onPollResult(e, s, r, why)
		return
	}
	s := c.calls[call]
	if s == nil {
		return
	}
	if s.isCopy(call) {
		c.copyFailed(e, s, r)
		return
	}
	if s.failOneCopy(r) {
		return
	}
	indeterminate := r.Resent || s.attemptOf(call).copyIndeterminate
	c.dropAttempt(s, call, indeterminate)
	if why == wire.Refusal_REFUSAL_NOT_JOINED {
		c.end(e, s, env.NotJoined)
		return
	}
	if why == wire.Refusal_REFUSAL_BUSY && !c.Router.HasRoom(e) && !s.mayBeDelivered() {
		s.reason = "the links of this node are congested"
		c.end(e, s, env.Busy) // the message was never sent
		return
	}
	s.peerBusy = s.peerBusy || why == wire.Refusal_REFUSAL_BUSY // The first hop has rejected it.
	if c.repeatAfterRefusal(e, s, why) {
		return
	}
	if indeterminate {
		c.giveUp(e, s, env.MaybeDelivered) // an earlier, unacknowledged copy may have arrived
	} else {
		c.onRefused(e, s, why, false)
	}
}
