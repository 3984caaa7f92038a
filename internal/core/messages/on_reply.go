package messages

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// maxRetryAfter bounds how long a peer can make a caller wait.
const maxRetryAfter = time.Minute

// OnReply takes the application's reply or a refusal. After a refusal the next server is tried.
func (c *Carrier) OnReply(e env.Env, r *wire.Routed) {
	call := env.Call(r.Call)
	s := c.calls[call]
	switch {
	case s == nil: // too late: the caller was told
	case r.Refusal == wire.Refusal_REFUSAL_NONE:
		c.answered(e, s, r)
	case s.isCopy(call):
		c.copyFailed(e, s, r)
	case !refusedByServer(s, r) && s.hasOtherCopy(r):
	default:
		doubt, before := (r.Resent || s.attemptOf(call).unsure) && !refusedByServer(s, r), s.doubt
		c.drop(s, call, doubt)
		s.retryAfter = min(time.Duration(r.RetryAfterMs)*time.Millisecond, maxRetryAfter)
		switch {
		case c.repeats(e, s, r.Refusal):
		case !isFromServer(s, r) && c.mayCheck(s, r.Refusal):
			c.checkRefusal(e, s, r.Refusal, refusal{call, before})
		case doubt:
			c.giveUp(e, s, env.MaybeDelivered)
		default:
			c.refused(e, s, r.Refusal)
		}
	}
}

// hasOtherCopy notes that a copy of an attempt has failed. It reports whether there is another one,
// which may still be answered.
func (s *send) hasOtherCopy(failed *wire.Routed) bool {
	a := s.attemptOf(env.Call(failed.Call))
	if !a.twice {
		return false
	}
	a.twice, a.unsure = false, failed.Resent
	return true
}

// drop forgets an attempt that was refused or could not leave. With doubt it may have been
// delivered nevertheless, and no other attempt changes that.
func (c *Carrier) drop(s *send, call env.Call, doubt bool) {
	delete(c.calls, call)
	s.earlier = slices.DeleteFunc(s.earlier, func(a attempt) bool { return a.call == call })
	if s.call == call {
		s.call = 0
	}
	s.doubt = s.doubt || doubt
}

// answered ends a send with the application's reply.
func (c *Carrier) answered(e env.Env, s *send, r *wire.Routed) {
	o := &env.Outcome{
		Call: s.Call, Status: env.OK, Replica: s.to,
		Path: wire.IDs(r.Trail), RTT: e.Now().Sub(s.attemptOf(env.Call(r.Call)).routed), Ways: s.ways,
	}
	if s.traced() {
		o.Ways = append(o.Ways, env.Way{Hops: r.Notes, Answered: e.Now()})
	}
	if n := len(o.Path); n > 0 {
		o.Replica.Server = o.Path[n-1]
	}
	m, err := wire.Unpack(r.Body, new(wire.AppReply))
	if err != nil {
		// The message was delivered, but the reply cannot be read.
		e.Emit(&env.Dropped{Why: "message: bad reply", Peer: o.Replica.Server})
		o.Status = env.MaybeDelivered
	} else {
		o.Reply, o.Error = m.Payload, m.Error
	}
	c.forget(e, s)
	c.remember(e, s)
	e.Deliver(o)
}

// refusedByServer reports whether the very server that the message was for has refused it. It
// delivers no copy of a call that it has refused. The refusal of another node says nothing about
// copies that were sent another way. Neither does that of a server that has been started again: it
// does not know what it has delivered before.
func refusedByServer(s *send, r *wire.Routed) bool {
	return r.Refusal != wire.Refusal_REFUSAL_UNSURE && r.Refusal != wire.Refusal_REFUSAL_NOT_JOINED && isFromServer(s, r)
}

// isFromServer reports whether an answer comes from the very server that the message was for.
func isFromServer(s *send, r *wire.Routed) bool {
	n := len(r.Trail)
	return s.isForOne() && n > 0 && idspace.ID(r.Trail[n-idspace.Size:]) == s.node()
}

// refused goes on after an attempt that has delivered nothing.
func (c *Carrier) refused(e env.Env, s *send, why wire.Refusal) {
	s.last = why
	if why == wire.Refusal_REFUSAL_TOO_LARGE || why == wire.Refusal_REFUSAL_LIMIT || !s.Object {
		c.end(e, s, statusOf(why))
		return
	}
	if s.remembered { // what is known of the server may be old: it is located again
		s.remembered, s.tried, s.last = false, nil, wire.Refusal_REFUSAL_NONE
	}
	c.next(e, s)
}

// OnLost is told that an attempt could not leave this node.
func (c *Carrier) OnLost(e env.Env, r *wire.Routed, why wire.Refusal) {
	call := env.Call(r.Call)
	s := c.calls[call]
	if s == nil {
		return
	}
	if s.isCopy(call) {
		c.copyFailed(e, s, r)
		return
	}
	if s.hasOtherCopy(r) {
		return
	}
	doubt := r.Resent || s.attemptOf(call).unsure
	c.drop(s, call, doubt)
	switch {
	case why == wire.Refusal_REFUSAL_NOT_JOINED:
		c.end(e, s, env.NotJoined)
	case why == wire.Refusal_REFUSAL_BUSY && !c.Router.HasRoom(e) && !s.mayBeDelivered():
		c.end(e, s, env.Busy) // it has not left
	case c.repeats(e, s, why):
	case doubt:
		c.giveUp(e, s, env.MaybeDelivered) // an earlier copy was not acknowledged, and may have arrived
	default:
		c.refused(e, s, why)
	}
}
