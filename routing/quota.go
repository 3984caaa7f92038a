package routing

import (
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Per-neighbor quota: one neighbor may have at most as many waiting envelopes as the router has
// free entries (docs/adr/0022-per-neighbor-quota.md). A request is charged to the neighbor that
// sent it, and a reply to the neighbor that will receive it.

// hasQuota reports whether one more waiting envelope may be charged to owner.
func (r *Router) hasQuota(owner idspace.ID) bool {
	free := r.cfg.Pending - r.Pending()
	return free > 0 && (owner == r.tables.Self || r.waiting[owner] < free)
}

// charge adds delta to the number of waiting envelopes charged to owner.
func (r *Router) charge(owner idspace.ID, delta int) {
	r.waiting[owner] += delta
	if r.waiting[owner] == 0 {
		delete(r.waiting, owner)
	}
}

// ownerOf returns the node to which a waiting reply is charged: the next node on its path. A sender
// can put any ID there, so if that node is not a neighbor, the sender is charged instead.
func (r *Router) ownerOf(reply *wire.Routed, from idspace.ID) idspace.ID {
	next := idspace.ID(reply.Path[len(reply.Path)-idspace.Size:])
	if from != r.tables.Self && !r.links.Linked(next) {
		return from
	}
	return next
}
