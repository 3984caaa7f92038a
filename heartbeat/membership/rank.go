package membership

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Network coordinates decide only the order in which candidates for the tables are probed
// (docs/design/membership.md#network-coordinates). Coordinates are unverified, so only the measured
// RTT decides whether a node enters the neighbor map. Occasional random probes (see explore) ensure
// that a false coordinate cannot hide a close node forever.

// coord returns the best known network coordinate of p. If p has a link to this node, the
// coordinate that p itself sent is preferred, because it is newer than any that other peers passed
// on.
func (q *probeQueue) coord(p *knownNode) wire.Coord {
	if p.id == q.tables.Self {
		return wire.CoordIn(q.links.Coord())
	}
	if l := q.links.Link(p.id); l != nil && l.Coord.Known() {
		return l.Coord
	}
	return p.coord
}

// appendCoord appends the coordinate of node id to dst, or zero bytes if it is unknown.
func (q *probeQueue) appendCoord(dst []byte, id idspace.ID) []byte {
	var c wire.Coord
	if p := q.known.find(id); p != nil {
		c = q.coord(p)
	}
	return append(dst, c[:]...)
}

// distance returns the RTT to p: measured if possible, otherwise estimated from coordinates,
// otherwise unknownRTT.
func (q *probeQueue) distance(e env.Env, p *knownNode) time.Duration {
	if q.neighbors.noProximity {
		return ArbitraryDistance(q.tables.Self, p.id)
	}
	if rtt, ok := q.links.RTT(p.id); ok {
		return rtt
	}
	if p.measuredRecently(e.Now()) {
		return time.Duration(p.rttUs) * time.Microsecond
	}
	if rtt, ok := q.links.Estimate(q.coord(p)); ok {
		return rtt
	}
	return unknownRTT
}

// priority is the sort key that decides which candidate for the tables is probed first.
type priority struct {
	use      wire.Use
	ring     idspace.ID // ring distance for a leaf set candidate; otherwise zero
	distance time.Duration
}

func (q *probeQueue) priorityOf(e env.Env, p *knownNode) priority {
	has := priority{use: q.neighbors.want(p.id), distance: q.distance(e, p)}
	if has.use == wire.Use_USE_LEAF {
		has.ring = idspace.RingDistance(q.tables.Self, p.id)
	}
	return has
}

// compare orders candidates for the tables: most important link use first, then smallest ring
// distance, then lowest RTT. Ring distance applies only to leaf set candidates. It speeds up joins:
// a joining node has room for all of them, but completes its join once the closest have responded.
func (a priority) compare(b priority) int {
	return cmp.Or(cmp.Compare(b.use, a.use), idspace.Compare(a.ring, b.ring), cmp.Compare(a.distance, b.distance))
}

// rank sorts candidates by priority, best first.
func (q *probeQueue) rank(e env.Env, candidates []*knownNode) {
	priorities := make(map[*knownNode]priority, len(candidates))
	for _, p := range candidates {
		priorities[p] = q.priorityOf(e, p)
	}
	slices.SortStableFunc(candidates, func(a, b *knownNode) int { return priorities[a].compare(priorities[b]) })
}

// firstInQueue returns the index of the queued node to probe next, or -1 if the tables no longer
// have room for any queued node. uses[i] is the link use that the i-th queued node would have.
func (q *probeQueue) firstInQueue(e env.Env, uses []wire.Use) int {
	at, best := -1, priority{distance: unknownRTT}
	for i, id := range q.queue {
		p := q.known.find(id)
		if p == nil || uses[i] == wire.Use_USE_NONE || uses[i] < best.use {
			continue
		}
		if has := q.priorityOf(e, p); at < 0 || has.compare(best) < 0 {
			at, best = i, has
		}
	}
	return at
}
