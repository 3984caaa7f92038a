package surrogate

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// nextRouter returns the next hop for a client. Of the client's usable routers, it picks the one
// with the smallest surrogate distance δ to key, so that the paths to an object's roots diverge at
// the first hop. If no router is usable, the Hop has Wait set. A client is the root only of its own
// ID.
func (t *Tables) nextRouter(key idspace.ID, skip Skip) Hop {
	if key == t.Self {
		return Hop{To: t.Self, Rule: wire.Rule_RULE_ROOT}
	}
	var best candidate
	for _, n := range t.Map.All() {
		best.offer(t.Space, key, n.ID, skip.classify(n.ID, n.Suspect))
	}
	if best.usability != usable {
		return Hop{Wait: true}
	}
	return Hop{To: best.id, Rule: wire.Rule_RULE_CLIENT}
}
