package messages

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A handler may decline a message: it has done nothing, and another server may get it. The send
// then ends, and the caller starts another with the server in Choice.Declined, as it does after a
// decline on a message stream. Only a send that may have further copies in flight goes on here.

const reasonDeclined = "the message was declined"

// onDeclined handles the reply r, with which a handler has declined the message.
func (c *Carrier) onDeclined(e env.Env, s *send, r *wire.Routed) {
	call := env.Call(r.Call)
	s.peerBusy = true
	if s.Raced {
		s.Choice.Declined = append(slices.Clip(s.Choice.Declined), replier(r))
	}
	if s.isCopy(call) {
		c.copyFailed(e, s, r)
		return
	}
	// A retransmission toward a key may have reached another root than the original.
	c.dropAttempt(s, call, r.Resent && !s.hasDestination())
	switch {
	case s.Raced:
		c.onRefused(e, s, wire.Refusal_REFUSAL_BUSY, true)
	case s.mayBeDelivered() && c.repeatAfterRefusal(e, s, wire.Refusal_REFUSAL_BUSY):
	default:
		s.declined, s.reason = true, reasonDeclined
		c.end(e, s, env.Busy)
	}
}

// mayDecline reports whether the node that has sent r was entitled to handle the message.
func (s *send) mayDecline(r *wire.Routed) bool {
	anyNode := !s.hasDestination() || s.isCopy(env.Call(r.Call))
	return len(r.Trail) > 0 && (anyNode || isFromServer(s, r))
}
