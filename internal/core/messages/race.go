package messages

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A raced message needs no locate before it. A copy goes towards each root of the object, and one
// to each near node. The first node with pointers on each way turns its copy to the nearest server
// that it knows. Several servers may get the message. Each hands it to its application once, and
// the first reply counts. If all copies are refused, or none is answered for a while, the message
// is sent as if it were not raced. If that brings no answer either, it is raced again, until its
// deadline: it does no harm twice.

// nearSalt is the salt whose key decides which neighbors are the near nodes of an object.
const nearSalt = 0

// race sends copies of a message. If a pointer lies here, one copy is enough: all would go the
// same way.
func (c *Carrier) race(e env.Env, s *send) {
	s.racing = true
	body := &wire.AppMessage{App: s.App, Guid: s.Key[:], Payload: s.Payload, Span: s.Span, Race: e.Rand().Uint64() | 1}
	if s.Signed {
		body.Origin = c.sign(e, s, body.Race, s.Key)
	}
	c.repeatIn(e, s, c.Router.Stretched(repeatAfter))
	if len(c.Store.Live(pointers.Key{GUID: s.Key, App: s.App}, e.Now(), 1)) > 0 {
		c.Router.Route(e, c.newCopy(e, s, body, nearSalt))
		return
	}
	c.raceToNear(e, s, body)
	for salt := 0; salt < c.cfg.Roots && c.isRacing(s); salt++ {
		c.Router.Route(e, c.newCopy(e, s, body, salt))
	}
}

// raceToNear sends copies to the near nodes, which do not send them on.
func (c *Carrier) raceToNear(e env.Env, s *send, body *wire.AppMessage) {
	body.Here = true
	for _, near := range c.Router.Near(c.cfg.Space.Salted(s.Key, nearSalt, c.cfg.Roots)) {
		if c.isRacing(s) {
			c.Router.RouteVia(e, c.newCopy(e, s, body, nearSalt), near)
		}
	}
	body.Here = false
}

// isRacing reports whether a send still needs copies. The router may have answered one at once.
func (c *Carrier) isRacing(s *send) bool { return s.racing && c.sends[s.Call] == s }

// newCopy returns one more copy of a raced message, as a call of its own.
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

// copyFailed is called when a copy was refused or could not leave. The send goes on: other copies
// may be answered, and after the last one it looks for servers. A server that refuses a copy proves
// nothing: the copy may have been turned to another server first.
func (c *Carrier) copyFailed(e env.Env, s *send, r *wire.Routed) {
	c.drop(s, env.Call(r.Call), r.Resent)
	if len(s.earlier) == 0 && s.racing {
		c.endRace(e, s)
	}
}

// endRace sends a message as if it were not raced.
func (c *Carrier) endRace(e env.Env, s *send) {
	s.racing, s.direct = false, !c.cfg.Trusting && len(s.earlier) > 0
	e.StopTimer(repeatTimer(s.Call))
	c.locate(e, s)
}

// raceAgain is the pause before a message is raced for the second time. It doubles with each race.
const raceAgain = 250 * time.Millisecond

// giveUp ends a send that no known server will answer. If it is raced and may have been delivered,
// it is raced again while there is time.
func (c *Carrier) giveUp(e env.Env, s *send, status env.Status) {
	pause := c.Router.Stretched(raceAgain) << s.races
	if !s.Raced || !s.mayBeDelivered() || e.Now().Add(pause) >= s.Deadline {
		c.end(e, s, status)
		return
	}
	s.races++
	s.replicas, s.tried, s.rounds, s.last = nil, nil, 0, wire.Refusal_REFUSAL_NONE
	c.repeatIn(e, s, pause)
}
