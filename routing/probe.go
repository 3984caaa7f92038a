package routing

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Liveness probes: once a message has been sent to a server that turns out to be dead, the origin
// cannot know whether it was delivered, so it cannot try another server. Therefore, shortly after a
// neighbor has failed, the last hop probes a server that it has not heard from since the failure,
// and only then sends the message. This costs one extra round trip, for the first message only.
// After an alarm (see links.Table.NoteAlarm) every hop probes its next hop, because a hop that does
// not acknowledge a message may still have forwarded it.

// probeWait is an envelope that waits for the result of a liveness probe of its next hop.
type probeWait struct {
	*transit
	hop surrogate.Hop
}

// needsLivenessProbe reports whether t is an application message addressed to a specific node and
// the next hop may have died.
func (r *Router) needsLivenessProbe(e env.Env, t *transit, to idspace.ID) bool {
	if t.msg.BodyKind != wire.BodyKind_BODY_MESSAGE || t.msg.Reply || !t.msg.Exact {
		return false
	}
	return wire.ID(t.msg.Key) == to && r.links.Doubtful(to, e.Now()) || r.links.UnheardSinceAlarm(to, e.Now())
}

// probeBeforeSend starts a liveness probe of the next hop, and holds t until the result arrives.
func (r *Router) probeBeforeSend(e env.Env, t *transit, hop surrogate.Hop) {
	r.awaitingProbe = append(r.awaitingProbe, probeWait{t, hop})
	r.charge(t.owner, 1)
	e.Post(&env.Probe{Peer: hop.To, Use: wire.Use_USE_NONE, For: env.Routing})
}

// OnVerdict handles the result of a liveness probe. Envelopes waiting for the probed peer are sent
// if it is alive, and rerouted otherwise. A rerouted message has not been transmitted yet, so its
// origin may still try another server.
func (r *Router) OnVerdict(e env.Env, v *env.Verdict) {
	waiting := r.awaitingProbe
	r.awaitingProbe = nil
	for _, k := range waiting {
		if k.hop.To != v.Peer {
			r.awaitingProbe = append(r.awaitingProbe, k)
			continue
		}
		r.charge(k.owner, -1)
		if v.Alive {
			r.transmit(e, k.transit, k.hop)
		} else {
			if !slices.Contains(k.tried, v.Peer) {
				k.tried = append(k.tried, v.Peer)
			}
			r.reroute(e, k.transit)
		}
	}
}
