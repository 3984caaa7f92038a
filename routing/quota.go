package routing

import (
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Per-neighbor quota: to keep one neighbor from filling the router, a neighbor may have only as
// many waiting envelopes as the router has free entries (docs/design/pointers.md#memory-limits). A
// request counts against the neighbor that sent it. A reply counts against the neighbor that will
// receive it.

// charges is the number of waiting envelopes that count against each node. It has no zero entries.
type charges map[idspace.ID]int

// hasQuota reports whether the quota of the neighbor owner allows one more waiting envelope.
func (r *Router) hasQuota(owner idspace.ID) bool {
	free := r.cfg.Pending - r.Pending()
	return free > 0 && (owner == r.tables.Self || r.charges[owner] < free)
}

// add adds delta to the number of waiting envelopes that count against owner's quota.
func (c charges) add(owner idspace.ID, delta int) {
	c[owner] += delta
	if c[owner] == 0 {
		delete(c, owner)
	}
}

// ownerOf returns the node whose quota a waiting reply counts against. This is normally the next
// node on the reply's path. The sender could have put any ID in the path, so if the next node is
// not a neighbor, the sender's quota is used instead.
func (r *Router) ownerOf(reply *wire.Routed, from idspace.ID) idspace.ID {
	next := idspace.ID(reply.Path[len(reply.Path)-idspace.Size:])
	if from != r.tables.Self && !r.links.Linked(next) {
		return from
	}
	return next
}

// An admission is the decision of flow control about an envelope.
type admission uint8

const (
	admitted admission = iota // the caller sends it now
	deferred                  // it has been queued
	rejected                  // the caller refuses it as busy
)
