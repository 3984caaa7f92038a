package routing

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Circles are the upper bounds of two RTT tiers: the local area, and the same region of the
// world. Router.Near chooses one node from each tier (docs/design/pointers.md#near-nodes). All
// nodes must use the same values.
var Circles = [...]time.Duration{15 * time.Millisecond, 60 * time.Millisecond}

// siteTier is the index of a further tier, the neighbors in this node's site
// (docs/design/pointers.md#near-nodes).
const siteTier = len(Circles)

// Near returns the near nodes of key: at most one nearby neighbor for each RTT tier (see Circles).
// Among this node and the neighbors in a tier, it chooses the one with the smallest surrogate
// distance to key. The result omits this node and duplicates.
//
// Servers store copies of their pointers at near nodes, and lookups query near nodes. This works
// because a server and a requester that are close together, with the same neighbors nearby, choose
// the same near nodes. As in Tables.Course, neighbors suspected of failure are included, so that a
// suspicion alone does not move the copies.
func (r *Router) Near(key idspace.ID) (all []idspace.ID) {
	for _, near := range r.closestByTier(key) {
		if near != r.tables.Self && !slices.Contains(all, near) {
			all = append(all, near)
		}
	}
	return all
}

func (r *Router) closestByTier(key idspace.ID) (nearest [siteTier + 1]idspace.ID) {
	for i := range nearest {
		nearest[i] = r.tables.Self
	}
	for tier, id := range r.neighborsByTier {
		if r.tables.Space.Closer(id, nearest[tier], key) {
			nearest[tier] = id
		}
	}
	return nearest
}

// SiteNode returns the near node of key in this node's site, which may be this node itself.
func (r *Router) SiteNode(key idspace.ID) idspace.ID { return r.closestByTier(key)[siteTier] }

// InSite reports whether id is a neighbor in this node's site.
func (r *Router) InSite(id idspace.ID) bool {
	l := r.links.Link(id)
	return l != nil && l.InSite()
}

// LocalRTT returns the RTT up to which a node is about as near as any other: one and a half times
// that of the nearest neighbor, and at least the bound of a site. It is at most that of the local
// area, unless only load has made the nearest neighbor seem farther.
func (r *Router) LocalRTT() time.Duration {
	if r.tables.Client { // Its few neighbors need not be the nearest nodes.
		return links.SiteRTT
	}
	nearest, inSite := links.MaxTimeout, false
	for _, l := range r.links.All() {
		if rtt, ok := l.RTT(); ok && rtt < nearest {
			nearest, inSite = rtt, l.InSite()
		}
	}
	if inSite {
		return max(nearest*3/2, links.SiteRTT)
	}
	return min(nearest*3/2, Circles[0])
}

// Surroundings returns a hash of the assignment of neighbors to RTT tiers. The results of Near do
// not change while this hash stays the same.
func (r *Router) Surroundings() idspace.ID {
	if r.cfg.Alone {
		return idspace.ID{}
	}
	var packed []byte
	for tier, id := range r.neighborsByTier {
		packed = append(append(packed, byte(tier)), id[:]...)
	}
	return idspace.Hash(packed)
}

// Tiers returns the neighbors in each RTT tier, among which Near chooses.
func (r *Router) Tiers() [][]idspace.ID {
	if r.cfg.Alone {
		return nil
	}
	tiers := make([][]idspace.ID, siteTier+1)
	for tier, id := range r.neighborsByTier {
		tiers[tier] = append(tiers[tier], id)
	}
	return tiers
}

// neighborsByTier yields each measured neighbor once for every RTT tier that contains it. It skips
// clients.
func (r *Router) neighborsByTier(yield func(circle int, id idspace.ID) bool) {
	if r.cfg.Alone {
		return
	}
	for _, l := range r.links.All() {
		if l.InSite() && !l.Client && !yield(siteTier, l.ID) {
			return
		}
		rtt, measured := l.RTT()
		for circle, within := range Circles {
			if measured && !l.Client && rtt <= within && !yield(circle, l.ID) {
				return
			}
		}
	}
}
