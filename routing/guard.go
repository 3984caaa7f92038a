package routing

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Guard performs the hole check. Before this node replies as root, the Guard verifies that the
// empty slots (holes) which the route skipped really have no live node
// (docs/design/routing.md#hole-checks).
type Guard interface {
	// Judge checks the empty slots (holes) on the route to key, ignoring the excluded nodes. If found
	// is HolesRelayed, a live node belongs in one of the slots, and by is a relay that can reach that
	// node.
	Judge(e env.Env, key idspace.ID, excluded []idspace.ID) (found Holes, by idspace.ID)
}

// Holes is the combined result of checking all holes on a route. If the results for the individual
// holes differ, the highest value wins.
type Holes uint8

// The results of a hole check.
const (
	HolesEmpty   Holes = iota // the holes have no live node
	HolesRelayed              // a hole has a live node that is reachable only through a relay
	HolesAsked                // a query to another node is pending; env.Witnessed signals the response
	HolesUnknown              // none of the queried nodes could give a definite response
)

// SetGuard sets the Guard that is consulted before this node replies as root. Package node calls it
// once.
func (r *Router) SetGuard(g Guard) { r.guard = g }

// rootCheck is the decision whether this node may reply to a request as root.
type rootCheck struct {
	why   wire.Refusal // reason to refuse; REFUSAL_NONE if this node may reply
	wait  bool         // the decision may change soon, so park the request
	relay idspace.ID   // node that can reach the true root; zero if no relay is needed
}

// checkRoot decides whether this node may reply to m as root now. A member is always the root of
// its own ID.
//
// While Doubt is in effect, this node refuses requests for other keys, except self-probes (lookups
// by a node of its own ID). Self-probes must still pass the hole check. If the wrong root replied
// to one, the requester would conclude that this root's neighbors belong to another overlay.
func (r *Router) checkRoot(e env.Env, m *wire.Routed) rootCheck {
	const unsure = wire.Refusal_REFUSAL_UNSURE
	switch {
	case m.Within() > 0: // The reply of a local root claims nothing.
		return rootCheck{}
	case !r.Active():
		return rootCheck{why: wire.Refusal_REFUSAL_NOT_JOINED}
	case wire.ID(m.Key) == r.tables.Self && !hasID(m.Excluded, r.tables.Self):
		return rootCheck{}
	case r.unsure && m.BodyKind != wire.BodyKind_BODY_SELF_PROBE:
		return rootCheck{why: unsure}
	case proxyWaitExpired(m):
		return rootCheck{why: unsure}
	case r.guard == nil:
		return rootCheck{}
	}
	switch found, by := r.guard.Judge(e, r.hops.target(m), wire.IDs(m.Excluded)); found {
	case HolesRelayed:
		if cannotRelayJoin(m, by) {
			return rootCheck{}
		}
		return rootCheck{why: unsure, wait: m.HopsLeft > 0 && r.links.Suspect(by), relay: by}
	case HolesAsked:
		return rootCheck{why: unsure, wait: m.HopsLeft > 0}
	case HolesUnknown:
		return rootCheck{why: unsure}
	}
	return rootCheck{}
}

// cannotRelayJoin reports whether m is a join request that this node must answer although the root
// is behind a relay. An excluded relay may be the surrogate that the joining node avoids, and would
// reply again. Any member can insert a node.
func cannotRelayJoin(m *wire.Routed, relay idspace.ID) bool {
	return ByWayOfMembers(m) || (m.BodyKind == wire.BodyKind_BODY_JOIN && hasID(m.Excluded, relay))
}

// proceedAsRoot handles a request for which the local tables select this node as root. It returns
// true if processing continues, either locally or through a relay that can reach the true root. It
// returns false if the request was parked or refused.
func (r *Router) proceedAsRoot(e env.Env, p *decision) bool {
	o := r.checkRoot(e, p.msg)
	relayed := r.copyForRelay(p.msg, o)
	switch {
	case o.why != wire.Refusal_REFUSAL_NONE && r.needsNoRoot(p):
	case o.wait: // park before the upcall runs, because the true root may be elsewhere
		r.forward(e, decision{msg: p.msg, out: p.msg, from: p.from, hop: surrogate.Hop{Wait: true}, needsUpcall: true})
		return false
	case relayed != nil:
		p.in, p.out = p.msg, relayed
		p.hop = surrogate.Hop{To: o.relay, Rule: wire.Rule_RULE_RELAY, Level: p.hop.Level, Digit: p.hop.Digit}
	case o.why != wire.Refusal_REFUSAL_NONE:
		r.refuse(e, p.msg, p.from, o.why)
		return false
	}
	return true
}

// A rootlessUpcall is an Upcall that answers some requests at their first hop, root or not.
type rootlessUpcall interface {
	NeedsNoRoot(r *wire.Routed) bool
}

// needsNoRoot reports whether this node can answer a request although it may not reply as root. A
// site that has lost its uplink could otherwise not use its own pointers during a hole check.
func (r *Router) needsNoRoot(p *decision) bool {
	u, ok := r.upcalls.of(p.msg.BodyKind).(rootlessUpcall)
	return ok && r.Active() && p.from != r.tables.Self && u.NeedsNoRoot(p.msg)
}

// copyForRelay returns the copy of m to send to o.relay, a node that can reach the true root. The
// copy lists this node in Excluded, so that it is not routed back here. The result is nil if there
// is no link to the relay, or if m.Excluded is full or already lists this node.
func (r *Router) copyForRelay(m *wire.Routed, o rootCheck) *wire.Routed {
	excluded := wire.IDs(m.Excluded)
	if o.relay.IsZero() || !r.links.Linked(o.relay) || len(excluded) == wire.MaxExclude || slices.Contains(excluded, r.tables.Self) {
		return nil
	}
	return excluding(m, r.tables.Self)
}

// excluding returns a copy of m that is routed as if node id did not exist.
func excluding(m *wire.Routed, id idspace.ID) *wire.Routed {
	out := m.Copy()
	out.Excluded = append(slices.Clone(m.Excluded), id[:]...)
	return out
}

// OnWitnessed handles env.Witnessed, which signals that a hole check has completed. It retries all
// envelopes that wait for a next hop, because the check may have determined their root.
func (r *Router) OnWitnessed(e env.Env) { r.unpark(e) }
