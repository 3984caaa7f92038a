package routing

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Leader is an Upcall that can suggest a better next hop than routing by key would choose. Such a
// route hint (a Lead) comes from a stored pointer, which names the server of an object and the
// neighbor through which that server is reached.
type Leader interface {
	Upcall
	// Lead returns a route hint for m; ok is false if there is none. The function open reports whether
	// a neighbor is usable as the next hop: not suspected, and not yet visited by m.
	Lead(e env.Env, m *wire.Routed, open func(idspace.ID) bool) (lead Lead, ok bool)
}

// Lead is a route hint for a request.
type Lead struct {
	To  idspace.ID // next hop, for which open must be true; if zero, route by key as usual
	Key idspace.ID // new destination node of the request; if zero, the key is unchanged
	// Routers is set if node Key is a client, which cannot be dialed. It holds the concatenated IDs of
	// the members through which the client is reached. The request is routed to these members when no
	// hint leads to the client.
	Routers []byte
}

// routeByHint asks u, if it is a Leader, for the next hop of a request. out is the request to
// forward, and ok is false if no hint applies.
//
// A route has up to three phases (docs/design/messages.md#routes), and each of them
// terminates:
//   - The request approaches its key, and the surrogate distance shrinks with each hop.
//   - A hint may redirect it once to a specific node. It then follows hints, visiting no node
//     twice.
//   - From the first hop without a hint, it is routed by surrogate distance to its destination.
func (h hopSelector) routeByHint(e env.Env, u Upcall, v inbound) (out *wire.Routed, hop surrogate.Hop, ok bool) {
	m := v.msg
	leader, is := u.(Leader)
	pastHints := m.Exact && !m.Follow && v.from != h.tables.Self // the third phase
	if !is || pastHints || wire.ID(m.Key) == h.tables.Self {
		return nil, hop, false
	}
	open := func(to idspace.ID) bool { return h.mayFollow(v, to) }
	hint, ok := leader.Lead(e, m, open)
	redirected := ok && !m.Exact && !hint.Key.IsZero()
	if !ok || (!redirected && !m.Exact) {
		return nil, hop, false
	}
	out = m
	if redirected {
		out = m.Copy()
		out.Key, out.Exact, out.Routers = hint.Key[:], true, hint.Routers
	}
	if open(hint.To) {
		return out, surrogate.Hop{To: hint.To, Rule: wire.Rule_RULE_FOLLOW}, true
	}
	return out, h.nextHop(out, nil), redirected
}

// mayFollow reports whether a route hint may send request v to the neighbor to.
func (h hopSelector) mayFollow(v inbound, to idspace.ID) bool {
	_, measured := h.links.RTT(to)
	return measured && to != h.tables.Self && !h.links.Suspect(to) && !slices.Contains(v.missed, to) &&
		!hasID(v.msg.Path, to) && !hasID(v.msg.Excluded, to)
}
