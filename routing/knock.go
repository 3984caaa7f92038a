package routing

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// A message that was sent to a dead server may have been delivered, for all that anybody knows, so
// it cannot go to another one. Where neighbors have just died, the last hop therefore asks a server
// that was not heard since whether it lives, before it hands the message over. That takes one more
// round trip, and only for the first message. After an alarm every hop asks the next one: a hop
// that does not acknowledge a message may have passed it on.

// knocking is an envelope that waits until its server has answered.
type knocking struct {
	*transit
	hop surrogate.Hop
}

// mustKnock reports whether a request is a message for one node, and the next hop may have died.
func (r *Router) mustKnock(e env.Env, t *transit, to idspace.ID) bool {
	if t.msg.BodyKind != wire.BodyKind_BODY_MESSAGE || t.msg.Reply || !t.msg.Exact {
		return false
	}
	return wire.ID(t.msg.Key) == to && r.links.Doubtful(to, e.Now()) || r.links.UnheardSinceAlarm(to, e.Now())
}

// knock asks a server whether it lives.
func (r *Router) knock(e env.Env, t *transit, hop surrogate.Hop) {
	r.knocks = append(r.knocks, knocking{t, hop})
	r.count(t.owner, 1)
	e.Post(&env.Probe{Peer: hop.To, Use: wire.Use_USE_NONE, For: env.Routing})
}

// OnVerdict sends on what has waited for the answer of a server. If that is dead, it was sent
// nowhere yet, and its origin may try another server.
func (r *Router) OnVerdict(e env.Env, v *env.Verdict) {
	waiting := r.knocks
	r.knocks = nil
	for _, k := range waiting {
		if k.hop.To != v.Peer {
			r.knocks = append(r.knocks, k)
			continue
		}
		r.count(k.owner, -1)
		switch {
		case v.Alive:
			r.transmit(e, k.transit, k.hop)
		default:
			if !slices.Contains(k.tried, v.Peer) {
				k.tried = append(k.tried, v.Peer)
			}
			r.sendOn(e, k.transit)
		}
	}
}
