package messages

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// A raced message (SendRequest.Raced) is sent as several parallel copies, without a prior lookup.
// One copy goes toward each root of the object, and one to each nearby neighbor that Router.Near
// selects. On each path, the first node with pointers redirects the copy to the nearest server that
// it knows. Several servers may therefore receive the message. Each delivers it once, and the first
// reply wins.
//
// If all copies are refused or time out, the message is sent the ordinary way, after a lookup. If
// that gets no reply either, the race is repeated until the deadline, since the caller has allowed
// duplicates.

// nearSalt selects which of an object's salted keys is used to choose the nearby neighbors that get
// a copy (see Router.Near).
const nearSalt = 0

// race sends a message as parallel copies toward all roots of its object, without a lookup. If this
// node stores a pointer to the object, it sends only one copy, because all copies would take the
// same route.
func (c *Carrier) race(e env.Env, s *send) {
	c.leaveLane(e, s)
	s.racing = true
	body := &wire.AppMessage{App: s.App, Guid: s.Key[:], Payload: s.Payload, Span: s.Span, Race: e.Rand().Uint64() | 1, Id: idOf(s.secret)}
	body.WaitMs = s.waitMs(e.Now())
	if s.Signed {
		body.Origin = e.Sign(wire.OriginKind, wire.Pack(c.originOf(body, 0, nil)))
	}
	c.repeatIn(e, s, c.Router.Stretched(repeatDelay))
	if len(c.Store.Live(pointers.Key{GUID: s.Key, App: s.App}, e.Now(), 1)) > 0 {
		c.Router.Route(e, c.newCopy(e, s, body, nearSalt, idspace.ID{}))
		return
	}
	c.raceToNear(e, s, body)
	for salt := 0; salt < c.cfg.Roots && c.isRacing(s); salt++ {
		c.Router.Route(e, c.newCopy(e, s, body, salt, idspace.ID{}))
	}
}

// racedWeight returns this node's weight if u is a raced copy, and otherwise the default.
func (c *Carrier) racedWeight(u *env.Upcall) int {
	if u.Race == 0 {
		return wire.DefaultWeight
	}
	return c.recordOf(pointers.Key{GUID: u.GUID, App: u.App}, c.cfg.Self).Weight()
}

// raceToNear sends a copy of the message to each nearby neighbor that may store a pointer to the
// object. These copies have Here set, so that the neighbor does not forward them toward a root.
func (c *Carrier) raceToNear(e env.Env, s *send, body *wire.AppMessage) {
	body.Here = true
	for _, near := range c.Router.Near(c.cfg.Space.Salted(s.Key, nearSalt, c.cfg.Roots)) {
		if c.isRacing(s) {
			c.Router.RouteVia(e, c.newCopy(e, s, body, nearSalt, near), near)
		}
	}
	body.Here = false
}

// isRacing reports whether further parallel copies of s should be sent. The router may deliver a
// reply before Route returns, so an earlier copy may already have ended the race.
func (c *Carrier) isRacing(s *send) bool { return s.racing && c.sends[s.Call] == s }

// newCopy registers and returns another parallel copy of a message, with its own call number.
// near is the neighbor that gets a copy with Here set, and otherwise zero.
func (c *Carrier) newCopy(e env.Env, s *send, body *wire.AppMessage, salt int, near idspace.ID) *wire.Routed {
	call := env.Call(e.Rand().Uint64())
	key := c.cfg.Space.Salted(s.Key, salt, c.cfg.Roots)
	s.earlier = append(s.earlier, attempt{call: call, course: course{key: key, first: near}, routed: e.Now(), ttlMs: s.leftMs(e, e.Now())})
	c.calls[call] = s
	return &wire.Routed{
		Call: uint64(call), Key: key[:], BodyKind: wire.BodyKind_BODY_MESSAGE, Body: wire.Pack(body), Explain: s.traced(),
		DeadlineMs: s.leftMs(e, e.Now()),
	}
}

// copyFailed handles a parallel copy of a message that was refused or could not be sent. Once the
// last copy has failed, the send continues with a lookup.
//
// A retransmitted copy counts as possibly delivered even if a server has refused it, because its
// first transmission may have been redirected to a different server.
func (c *Carrier) copyFailed(e env.Env, s *send, r *wire.Routed) {
	c.dropAttempt(s, env.Call(r.Call), r.Resent)
	if len(s.earlier) == 0 && s.racing {
		c.endRace(e, s)
	}
}

// endRace starts a lookup, to send the message the ordinary way after its parallel copies have
// failed or timed out.
func (c *Carrier) endRace(e env.Env, s *send) {
	s.racing, s.direct = false, !c.cfg.Trusting && len(s.earlier) > 0
	stopTimer(e, timerRepeat, s.Call)
	c.locate(e, s)
}

// raceRetryDelay is the delay before the parallel copies of an unanswered message are sent a second
// time. The delay doubles with each further round, up to maxRaceDoublings times.
const (
	raceRetryDelay   = 250 * time.Millisecond
	maxRaceDoublings = 5
)

// giveUp ends a send because no known server will answer it. The exception is a message that has
// Raced set and may have been delivered: its parallel copies are sent again, if the deadline
// allows.
func (c *Carrier) giveUp(e env.Env, s *send, status env.Status) {
	delay := c.Router.Stretched(raceRetryDelay) << min(s.races, maxRaceDoublings)
	permanent := status == env.NoHandler && s.races >= maxRaceDoublings
	if !s.Raced || permanent || !s.mayBeDelivered() || e.Now().Add(delay) >= s.Deadline {
		c.end(e, s, status)
		return
	}
	s.races++
	s.unverified = hopRefusal{}
	s.replicas, s.tried, s.rounds, s.last = nil, nil, 0, wire.Refusal_REFUSAL_NONE
	c.repeatIn(e, s, delay)
}
