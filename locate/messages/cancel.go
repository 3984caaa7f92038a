package messages

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A message's ID is the hash of a secret, which its sender reveals to cancel the handlers
// (docs/design/messages.md#long-calls). A cancellation is routed like its message.

const (
	// cancelApp is the reserved application of cancellations.
	cancelApp = builtinAppPrefix + "cancel"
	// secretSize is the size of the secret in a cancellation. The message's application follows it.
	secretSize = 8
	// maxRecent limits Carrier.canceled and Carrier.redirects.
	maxRecent = 1024
)

// idOf returns the ID of the message that secret cancels.
func idOf(secret uint64) uint64 {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(make([]byte, 0, secretSize), secret))
	return binary.BigEndian.Uint64(sum[:])
}

// OnCancel abandons a send without reporting an outcome, and cancels its handlers. Those of
// multicasts and built-in applications run to completion, and the deadline ends all by itself.
func (c *Carrier) OnCancel(e env.Env, call env.Call) {
	s := c.sends[call]
	if s == nil {
		return
	}
	poll := s.poll
	c.remove(e, s)
	if e.Now() >= s.Deadline || len(s.Prefix) > 0 || strings.HasPrefix(s.App, builtinAppPrefix) {
		return
	}
	for _, a := range append(s.earlier, s.attempt) {
		if a.call != 0 && !c.Router.Unqueue(uint64(a.call)) {
			c.sendCancellation(e, s, a.course)
		}
	}
	// The polls follow a handler whose node is no longer the root, or has other routers.
	if poll.confirmed > poll.began && (!s.hasDestination() || !slices.Equal(poll.routers, s.to.Routers)) {
		c.sendCancellation(e, s, course{key: poll.node, exact: true, routers: poll.routers})
	}
}

// A course is how an attempt was routed.
type course struct {
	key     idspace.ID
	exact   bool
	routers []byte
	first   idspace.ID   // the near node that got a raced copy, if any
	avoided []idspace.ID // the first hops that the router was to avoid
}

func (c *Carrier) sendCancellation(e env.Env, s *send, to course) {
	body := &wire.AppMessage{App: cancelApp, Payload: append(binary.BigEndian.AppendUint64(nil, s.secret), s.App...)}
	if s.Object {
		body.Guid, body.Via = s.Key[:], packPath(s.to.Via)
	}
	if s.Object && !to.exact {
		body.Id, body.Race, body.Here = idOf(s.secret), 1, !to.first.IsZero()
	}
	r := &wire.Routed{
		Call: e.Rand().Uint64(), Key: to.key[:], Exact: to.exact, Routers: to.routers, BodyKind: wire.BodyKind_BODY_MESSAGE, Body: wire.Pack(body),
	}
	switch {
	case c.mustGoDirect(s):
		c.Router.RouteDirect(e, r)
	case to.first.IsZero():
		c.Router.RouteAround(e, r, to.avoided)
	default:
		c.Router.RouteVia(e, r, to.first)
	}
}

// A racedCopy identifies a copy of a raced message by the message's ID and the copy's salted key.
type racedCopy struct {
	id  uint64
	key idspace.ID
}

// putRecent adds an entry to m, which starts over when it is full.
func putRecent[K comparable, V any](m map[K]V, k K, v V) {
	if len(m) >= maxRecent {
		clear(m)
	}
	m[k] = v
}

// cancelHandlers applies a cancellation. The handlers keep their slots until they return.
func (c *Carrier) cancelHandlers(e env.Env, cancellation []byte) {
	if len(cancellation) < secretSize {
		return
	}
	id := idOf(binary.BigEndian.Uint64(cancellation))
	putRecent(c.canceled, id, true)
	for ticket, in := range c.inbound { // unordered: the host cancels each handler independently
		if in.id == id {
			e.Deliver(&env.Abandoned{For: env.Messages, Ticket: ticket})
		}
	}
}
