package messages

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A raced message is sent without a prior lookup. One copy goes toward each root of the object, and
// one to each near node. On each path, the first node with pointers redirects its copy to the
// nearest server that it knows. Several servers may therefore receive the message. Each delivers it
// once, and the first reply wins.
//
// If all copies are refused or time out, the message is sent the ordinary way. If that gets no
// reply either, it is raced again until its deadline, since the caller has allowed duplicates.

// nearSalt is the salt whose key selects the near nodes of an object.
const nearSalt = 0

// race sends the copies of a raced message. If this node stores a pointer to the object, it sends
// only one copy, because all copies would take the same route.
func (c *Carrier) race(e env.Env, s *send) {
	s.racing = true
	body := &wire.AppMessage{App: s.App, Guid: s.Key[:], Payload: s.Payload, Span: s.Span, Race: e.Rand().Uint64() | 1}
	if s.Signed {
		body.Origin = c.sign(e, s, body.Race, s.Key)
	}
	c.repeatIn(e, s, c.Router.Stretched(repeatDelay))
	if len(c.Store.Live(pointers.Key{GUID: s.Key, App: s.App}, e.Now(), 1)) > 0 {
		c.Router.Route(e, c.newCopy(e, s, body, nearSalt))
		return
	}
	c.raceToNear(e, s, body)
	for salt := 0; salt < c.cfg.Roots && c.isRacing(s); salt++ {
		c.Router.Route(e, c.newCopy(e, s, body, salt))
	}
}

// raceToNear sends a copy to each near node, marked with Here so that it is not forwarded toward a
// root.
func (c *Carrier) raceToNear(e env.Env, s *send, body *wire.AppMessage) {
	body.Here = true
	for _, near := range c.Router.Near(c.cfg.Space.Salted(s.Key, nearSalt, c.cfg.Roots)) {
		if c.isRacing(s) {
			c.Router.RouteVia(e, c.newCopy(e, s, body, nearSalt), near)
		}
	}
	body.Here = false
}

// isRacing reports whether s is still racing. A synchronous reply may have ended the race.
func (c *Carrier) isRacing(s *send) bool { return s.racing && c.sends[s.Call] == s }

// newCopy registers and returns another copy of a raced message, with its own call number.
func (c *Carrier) newCopy(e env.Env, s *send, body *wire.AppMessage, salt int) *wire.Routed {
	call := env.Call(e.Rand().Uint64())
	s.earlier = append(s.earlier, attempt{call: call, routed: e.Now(), lifeMs: s.leftMs(e)})
	c.calls[call] = s
	key := c.cfg.Space.Salted(s.Key, salt, c.cfg.Roots)
	return &wire.Routed{
		Call: uint64(call), Key: key[:], BodyKind: wire.BodyKind_BODY_MESSAGE, Body: wire.Pack(body), Explain: s.traced(),
		DeadlineMs: s.leftMs(e),
	}
}

// copyFailed handles a race copy that was refused or could not be sent. Once the last copy has
// failed, the send continues with a lookup. Even a server's refusal of a resent copy does not prove
// non-delivery, because the original may have been redirected to another server.
func (c *Carrier) copyFailed(e env.Env, s *send, r *wire.Routed) {
	c.dropAttempt(s, env.Call(r.Call), r.Resent)
	if len(s.earlier) == 0 && s.racing {
		c.endRace(e, s)
	}
}

// endRace stops racing and starts a lookup, to send the message the ordinary way.
func (c *Carrier) endRace(e env.Env, s *send) {
	s.racing, s.direct = false, !c.cfg.Trusting && len(s.earlier) > 0
	e.StopTimer(repeatTimer(s.Call))
	c.locate(e, s)
}

// raceRetryDelay is the delay before the second race of a message. It doubles with each further
// race.
const raceRetryDelay = 250 * time.Millisecond

// giveUp ends a send that no known server will answer. A raced message that may have been
// delivered is instead raced again, if its deadline allows.
func (c *Carrier) giveUp(e env.Env, s *send, status env.Status) {
	delay := c.Router.Stretched(raceRetryDelay) << s.races
	if !s.Raced || !s.mayBeDelivered() || e.Now().Add(delay) >= s.Deadline {
		c.end(e, s, status)
		return
	}
	s.races++
	s.replicas, s.tried, s.rounds, s.last = nil, nil, 0, wire.Refusal_REFUSAL_NONE
	c.repeatIn(e, s, delay)
}
