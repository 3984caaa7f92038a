package routing

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Load shedding: a node whose uplink is congested rejects new application requests from other
// nodes, by setting Busy in the acknowledgement. This costs almost nothing. Requests that the node
// has already accepted are still forwarded. A node does the same to one application of one peer
// whose replies it cannot send fast enough.
//
// The sender still has the rejected request, and tries another node in the same routing table slot.
// If there is none, the sender returns a busy refusal to the request's origin, which then lowers
// its send rate.

// maxUplinkDelay is the uplink queuing delay above which this node rejects requests as busy.
const maxUplinkDelay = 500 * time.Millisecond

// shouldShed reports whether this node rejects the incoming envelope m as busy.
func (r *Router) shouldShed(e env.Env, from idspace.ID, m *wire.Routed) bool {
	if m.Reply || !isPaced(m.BodyKind) {
		return false
	}
	congested := r.links.UplinkDelay(e.Now()) > maxUplinkDelay
	if !congested && r.outboxes.heldBack > 0 && isMessage(m) && len(m.Path) >= idspace.Size {
		app := m.App()
		congested = r.outboxes.repliesStalled(from, app, e.Now()) || r.outboxes.repliesStalled(wire.ID(m.Path[:idspace.Size]), app, e.Now())
	}
	return congested && !r.alreadyAccepted(m)
}

// alreadyAccepted reports whether this node has accepted a copy of request m before.
func (r *Router) alreadyAccepted(m *wire.Routed) bool {
	return r.calls.find(m.Call) != nil || r.arrived.find(dedupKey(m)) != nil
}

// onBusyAck reroutes a request that the next hop rejected as busy. If the slot has no other node,
// the request is refused.
func (r *Router) onBusyAck(e env.Env, t *transit) {
	if t.acceptedLate() {
		return
	}
	t.tried = append(t.tried, t.to)
	hop := r.hops.nextHop(t.msg, t.tried)
	switch {
	case !e.Now().Before(t.deadline):
		drop(e, "deadline", t.from)
	case !t.direct && (hop.Rule == wire.Rule_RULE_SLOT || hop.Rule == wire.Rule_RULE_BACKUP):
		r.send(e, t, hop)
	default:
		refused := t.in.Copy()
		refused.Resent = t.msg.Resent
		r.refuse(e, refused, t.from, wire.Refusal_REFUSAL_BUSY)
	}
}
