package routing

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Liveness probes: if a message is sent to a server that turns out to be dead, the origin cannot
// know whether it was delivered, and so cannot try another server. To avoid this, the router probes
// before it sends in two cases:
//   - A neighbor has failed recently. The last hop then probes the server, unless it has heard from
//     the server since that failure. This costs one extra round trip, for the first message only.
//   - An alarm was raised (see links.Table.NoteAlarm). Every hop then probes its next hop, because
//     a hop that does not acknowledge a message may still have forwarded it.

// probeWait is an envelope that waits for the result of a liveness probe of its next hop.
type probeWait struct {
	*transit
	hop surrogate.Hop
}

// needsLivenessProbe reports whether t is an application message addressed to a specific node and
// the next hop may have died.
func (r *Router) needsLivenessProbe(e env.Env, t *transit, to idspace.ID) bool {
	if !isMessage(t.msg) || t.msg.Reply || !t.msg.Exact {
		return false
	}
	if t.direct && e.Conn(to).State != env.Open {
		return true
	}
	return (wire.ID(t.msg.Key) == to && r.links.Doubtful(to, e.Now())) || r.links.UnheardSinceAlarm(to, e.Now())
}

// probeBeforeSend starts a liveness probe of the next hop, and holds t until the result arrives.
func (r *Router) probeBeforeSend(e env.Env, t *transit, hop surrogate.Hop) {
	r.awaitingProbe = append(r.awaitingProbe, probeWait{t, hop})
	r.charges.add(t.owner, 1)
	e.Post(&env.Probe{Peer: hop.To, Use: wire.Use_USE_NONE, For: env.Routing})
}

// OnVerdict handles v, the result of a liveness probe. Envelopes waiting for the probed peer
// are sent if the peer is alive, and rerouted otherwise. A rerouted message has not been
// transmitted yet, so its origin may still try another server.
func (r *Router) OnVerdict(e env.Env, v *env.Verdict) {
	waiting := r.awaitingProbe
	r.awaitingProbe = nil
	for _, k := range waiting {
		if k.hop.To != v.Peer {
			r.awaitingProbe = append(r.awaitingProbe, k)
			continue
		}
		r.charges.add(k.owner, -1)
		switch {
		case k.direct && (k.acceptedLate() || !e.Now().Before(k.deadline)):
			r.reroute(e, k.transit) // drops it
		case v.Alive:
			r.transmit(e, k.transit, k.hop)
		case k.direct:
			r.refuse(e, k.msg, k.from, wire.Refusal_REFUSAL_NO_ROUTE)
		default:
			if !slices.Contains(k.tried, v.Peer) {
				k.tried = append(k.tried, v.Peer)
			}
			r.reroute(e, k.transit)
		}
	}
}
