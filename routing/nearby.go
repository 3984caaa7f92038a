package routing

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// A query with wire.Routed.Within is routed by surrogates among the nearby neighbors alone. It ends
// at a local root, which knows no nearby node that is closer to the key. A hop that fails is
// replaced in the same way, so the query never takes a longer link.

// Nearby returns the responsive members among the neighbors that are within the given RTT, or in
// this node's site.
func (r *Router) Nearby(within time.Duration) []idspace.ID { return r.hops.nearby(within) }

func (h hopSelector) nearby(within time.Duration) (ids []idspace.ID) {
	for _, l := range h.links.All() {
		rtt, measured := l.RTT()
		if measured && !l.Client && !l.Suspect && (rtt <= within || l.InSite()) {
			ids = append(ids, l.ID)
		}
	}
	return ids
}

// nearbyHop is nextHop for such a query. A client is its root only if it has no other choice.
func (h hopSelector) nearbyHop(m *wire.Routed, tried []idspace.ID) surrogate.Hop {
	among := slices.DeleteFunc(h.nearby(m.Within()), func(id idspace.ID) bool { return slices.Contains(tried, id) })
	if !h.tables.Client || len(among) == 0 {
		among = append(among, h.tables.Self)
	}
	to := surrogate.Root(h.tables.Space, among, wire.ID(m.Key))
	if to == h.tables.Self {
		return surrogate.Hop{To: to, Rule: wire.Rule_RULE_ROOT}
	}
	return surrogate.Hop{To: to, Rule: wire.Rule_RULE_CLOSER}
}

// staysInRegion reports whether m is a query that takes no link beyond the outermost tier.
func staysInRegion(m *wire.Routed) bool {
	return 0 < m.Within() && m.Within() <= Circles[len(Circles)-1]
}
