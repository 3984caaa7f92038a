package messages

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/routing"
)

// OnHop delivers a message that ends at this node to the application, and passes a message in
// transit to Config.Forward (Common API: deliver and forward).
func (c *Carrier) OnHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	ends := c.endsHere(r, at)
	if !ends && (c.cfg.Forward == nil || at.From == c.cfg.Self) {
		return routing.Continue
	}
	u, sealed, why := c.upcall(e, r, at)
	if why == wire.Refusal_REFUSAL_NONE && u.App == cancelApp && (ends || !r.Exact) {
		c.cancelHandlers(e, u.Payload) // A node on the way may have intercepted the message.
	}
	if why == wire.Refusal_REFUSAL_NONE && !ends {
		switch c.forward(r, u) {
		case env.Pass:
			return routing.Continue
		case env.Stop:
			why = wire.Refusal_REFUSAL_NO_ROUTE
		}
	}
	if why == wire.Refusal_REFUSAL_NONE {
		why = c.accept(e, u, inbound{request: r, seal: sealed, from: peerApp{at.From, u.App}})
	}
	if why != wire.Refusal_REFUSAL_NONE {
		c.Router.Answer(e, r, nil, why)
	}
	return routing.Consumed
}

// accept starts the handler of a message, or returns the reason to refuse it.
func (c *Carrier) accept(e env.Env, u *env.Upcall, in inbound) wire.Refusal {
	if u.App == pollApp {
		c.answerPoll(e, in.request, u)
		return wire.Refusal_REFUSAL_NONE
	}
	if u.App == cancelApp { // The reply frees a place in the sender's congestion window.
		c.Router.Answer(e, in.request, nil, wire.Refusal_REFUSAL_NONE)
		return wire.Refusal_REFUSAL_NONE
	}
	if u.Race == 0 && !c.seen.add(e, in.request.Call) {
		return wire.Refusal_REFUSAL_NONE // a duplicate; the first copy gets the reply
	}
	why := c.checkDelivery(e, u, in)
	if why == wire.Refusal_REFUSAL_NONE {
		c.startHandler(e, u, in)
	}
	return why
}

// checkDelivery returns the reason to refuse a message that ends at this node, or REFUSAL_NONE if
// the message may be delivered. If it accepts one of several parallel copies (u.Race is set), it
// records the ID that the copies share, so that the others are refused.
func (c *Carrier) checkDelivery(e env.Env, u *env.Upcall, in inbound) wire.Refusal {
	switch {
	case c.mayBeDuplicate(e, in.request), c.canceled[u.ID]:
		return wire.Refusal_REFUSAL_UNSURE
	case in.request.Exact && u.Key != c.cfg.Self:
		return wire.Refusal_REFUSAL_NO_ROUTE
	case len(u.Prefix) > 0 && !c.isClient(): // A former client is in the multicast tree.
		return wire.Refusal_REFUSAL_NO_ROUTE
	case !u.GUID.IsZero() && !c.Served.Has(pointers.Key{GUID: u.GUID, App: u.App}):
		return wire.Refusal_REFUSAL_STALE
	case c.racedWeight(u) == 0:
		return wire.Refusal_REFUSAL_STALE // If no other server replies, the sender returns after a lookup.
	case !c.hasRoomFor(in.from):
		return wire.Refusal_REFUSAL_BUSY
	case u.Race != 0 && !c.seen.add(e, u.Race):
		return wire.Refusal_REFUSAL_DUPLICATE
	}
	return wire.Refusal_REFUSAL_NONE
}

// hasRoomFor reports whether an application may be given one more message from a neighbor. To leave
// room for other neighbors and applications, each such pair may use only as many inbound entries as
// remain free (docs/design/pointers.md#memory-limits).
func (c *Carrier) hasRoomFor(from peerApp) bool {
	free := c.cfg.Inbound - len(c.inbound)
	return free > 0 && (from.peer == c.cfg.Self || c.perPeer[from] < free)
}

// endsHere reports whether this node is the final hop of a message. Normally that is the root of
// the message's key. A raced message (see race.go) also ends at any server of its object. A copy
// with Here set was sent to one nearby neighbor only, and ends there.
func (c *Carrier) endsHere(r *wire.Routed, at routing.At) bool {
	if at.Root || r.Exact {
		return at.Root
	}
	m, err := wire.Unpack(r.Body, new(wire.AppMessage))
	if err != nil || m.Race == 0 || len(m.Guid) == 0 {
		return false
	}
	return (m.Here && at.From != c.cfg.Self) || c.Served.Has(objectOf(m))
}

// startHandler delivers a message to the application, which may reply until the sender's deadline.
func (c *Carrier) startHandler(e env.Env, u *env.Upcall, in inbound) {
	c.ticket++
	u.For, u.Ticket = env.Messages, c.ticket
	in.id = u.ID
	in.weighted = c.racedWeight(u) != wire.DefaultWeight
	in.deadline = u.Deadline
	in.polled = e.Now()
	c.inbound[u.Ticket] = in
	c.perPeer[in.from]++
	setTimer(e, timerInbound, u.Ticket, min(u.Deadline.Sub(e.Now()), handlerLease))
	e.Deliver(u)
}

// removeInbound stops waiting for the application's reply to the received message with the given
// ticket. It returns that message, or nil if the ticket is unknown.
func (c *Carrier) removeInbound(e env.Env, ticket uint64) *wire.Routed {
	in, ok := c.inbound[ticket]
	if !ok {
		return nil
	}
	delete(c.inbound, ticket)
	c.perPeer[in.from]--
	if c.perPeer[in.from] == 0 {
		delete(c.perPeer, in.from)
	}
	stopTimer(e, timerInbound, ticket)
	return in.request
}

// forward decides about a message in transit. A poll ends where its message was intercepted.
func (c *Carrier) forward(r *wire.Routed, u *env.Upcall) env.Transit {
	if u.App == pollApp && !r.Exact && c.handles(u) {
		return env.Intercept
	}
	decision := c.cfg.Forward(u)
	if decision == env.Intercept && !u.Interceptable {
		return env.Pass
	}
	return decision
}

// upcall decodes the request r into the form that the application receives.
func (c *Carrier) upcall(e env.Env, r *wire.Routed, at routing.At) (*env.Upcall, seal, wire.Refusal) {
	var sealed seal
	isSender := len(r.Path) <= idspace.Size // The router has checked that the path ends at at.From.
	m, err := wire.Unpack(r.Body, new(wire.AppMessage))
	if err == nil && len(m.Sealed) > 0 {
		sealed, err = c.openMessage(r, m, at)
	}
	if err != nil || (m.Origin != nil && !m.Origin.Covers(c.originOf(m, r.Call, r.Key))) { // The host verifies the signature.
		e.Emit(&env.Dropped{Why: "message: bad request", Peer: at.From})
		return nil, sealed, wire.Refusal_REFUSAL_NO_ROUTE
	}
	u := &env.Upcall{
		App: m.App, Key: wire.ID(r.Key), Call: env.Call(r.Call), From: c.origin(r),
		Origin: m.Origin, Payload: m.Payload, Span: m.Span, Prefix: m.Prefix, Race: m.Race, ID: cmp.Or(m.Id, m.Race, r.Call),
	}
	u.Verified = (isSender && len(m.Prefix) == 0) || sealed.isOwnedBy(u.From)
	// Rerouting can take a message past two nodes that intercept, so it must be one that may repeat.
	isQuery := m.Id != 0 && !r.Exact && m.Race == 0 && len(m.Guid) == 0
	u.Interceptable = isQuery && !at.Root && u.From != c.cfg.Self
	ttl := cmp.Or(time.Duration(r.DeadlineMs)*time.Millisecond, defaultTimeout)
	u.Deadline = e.Now().Add(min(ttl, maxEnvelopeTTL) + time.Duration(m.WaitMs)*time.Millisecond)
	if at.From != c.cfg.Self {
		u.PrevHop = at.From
	}
	if len(m.Guid) > 0 {
		u.GUID = wire.ID(m.Guid)
	}
	return u, sealed, wire.Refusal_REFUSAL_NONE
}

// origin returns the claimed sender of r, which is not authenticated.
func (c *Carrier) origin(r *wire.Routed) idspace.ID {
	if len(r.Path) < idspace.Size {
		return c.cfg.Self
	}
	return idspace.ID(r.Path[:idspace.Size])
}

// replier returns the claimed sender of the reply r, whose trail must not be empty.
func replier(r *wire.Routed) idspace.ID { return wire.ID(r.Trail[len(r.Trail)-idspace.Size:]) }
