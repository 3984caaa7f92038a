package membership

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Network coordinates decide only the order in which candidates for the tables are probed
// (docs/adr/0010-network-coordinates.md). Coordinates are unverified, so only the measured RTT
// decides whether a node enters the neighbor map. Occasional random probes (see explore) ensure
// that a false coordinate cannot hide a close node forever.

// coord returns the best known network coordinate of p. If p has a link to this node, the
// coordinate that p itself sent is preferred, because it is newer than any that other peers passed
// on.
func (m *Member) coord(p *knownNode) wire.Coord {
	if p.id == m.tables.Self {
		return wire.CoordIn(m.links.Coord())
	}
	if l := m.links.Link(p.id); l != nil && l.Coord.Known() {
		return l.Coord
	}
	return p.coord
}

// appendCoord appends the coordinate of node id to dst, or zero bytes if it is unknown.
func (m *Member) appendCoord(dst []byte, id idspace.ID) []byte {
	var c wire.Coord
	if p := m.known.find(id); p != nil {
		c = m.coord(p)
	}
	return append(dst, c[:]...)
}

// distance returns the RTT to p: measured if possible, otherwise estimated from coordinates,
// otherwise unknownRTT.
func (m *Member) distance(e env.Env, p *knownNode) time.Duration {
	if rtt, ok := m.links.RTT(p.id); ok {
		return rtt
	}
	if p.measuredRecently(e.Now()) {
		return time.Duration(p.rttUs) * time.Microsecond
	}
	if rtt, ok := m.links.Estimate(m.coord(p)); ok {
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

func (m *Member) priorityOf(e env.Env, p *knownNode) priority {
	has := priority{use: m.neighbors.want(p.id), distance: m.distance(e, p)}
	if has.use == wire.Use_USE_LEAF {
		has.ring = idspace.RingDistance(m.tables.Self, p.id)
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
func (m *Member) rank(e env.Env, candidates []*knownNode) {
	priorities := make(map[*knownNode]priority, len(candidates))
	for _, p := range candidates {
		priorities[p] = m.priorityOf(e, p)
	}
	slices.SortStableFunc(candidates, func(a, b *knownNode) int { return priorities[a].compare(priorities[b]) })
}

// firstInQueue returns the index of the queued node to probe next, or -1 if the tables no longer
// have room for any queued node. uses[i] is the link use that the i-th queued node would have.
func (m *Member) firstInQueue(e env.Env, uses []wire.Use) int {
	at, best := -1, priority{distance: unknownRTT}
	for i, id := range m.candidates.queue {
		p := m.known.find(id)
		if p == nil || uses[i] == wire.Use_USE_NONE || uses[i] < best.use {
			continue
		}
		if has := m.priorityOf(e, p); at < 0 || has.compare(best) < 0 {
			at, best = i, has
		}
	}
	return at
}

// improve tries to lower the RTTs in the neighbor map. It probes the known nodes that, judging by
// their network coordinates, would save the most by replacing a neighbor in a full slot. Under
// churn it probes only one or two nodes per call.
func (m *Member) improve(e env.Env) {
	limit := MaxImprovementProbes
	switch {
	case m.links.ShortLived():
		limit = min(limit, 2) // under high churn, the map has little time to converge
	case !m.neighbors.mapIsStable(e):
		limit = 1
	}
	for _, id := range m.bestGains(e, limit) {
		if len(m.candidates.probing) < m.cfg.Probes && affordable(e, id) {
			m.measure(e, id)
		}
	}
}

// bestGains returns up to limit known nodes that would lower the RTTs in the neighbor map the most
// (see gainOf), best first.
func (m *Member) bestGains(e env.Env, limit int) (best []idspace.ID) {
	var gains []time.Duration // gains[i] is the gain of best[i]
	for _, p := range m.known.order {
		gain := m.gainOf(e, p)
		if gain <= 0 || len(gains) == limit && gain <= gains[limit-1] {
			continue
		}
		at := len(gains)
		for at > 0 && gain > gains[at-1] {
			at--
		}
		keep := min(len(gains), limit-1)
		gains, best = slices.Insert(gains[:keep], at, gain), slices.Insert(best[:keep], at, p.id)
	}
	return best
}

// gainOf estimates how much RTT this node would save by adding p to its full slot. The gain is the
// sum of two savings: over the slot's farthest entry, and over the slot's primary, which carries
// most traffic. The gain is 0 if p is already a neighbor or is not clearly closer than an entry.
func (m *Member) gainOf(e env.Env, p *knownNode) time.Duration {
	slot := m.tables.Map.Contest(p.id)
	if len(slot) == 0 || m.notWorthProbing(e, p, wire.Use_USE_SPARE) {
		return 0 // the slot is not full (see consider), or p is not worth a probe
	}
	far := m.distance(e, p)
	if far == unknownRTT || !m.neighbors.wantsSlot(p.id, far) || m.tables.Leaves.Has(p.id) {
		return 0
	}
	if _, busy := m.candidates.probing[p.id]; busy {
		return 0
	}
	return slot[len(slot)-1].RTT - far + max(0, slot[0].RTT-far)
}

// seemsNearer reports whether an unknown node at network coordinate c appears to be clearly closer
// than a neighbor in the slot that the node belongs in. guess is the node's ID, of which only the
// prefix is known.
func (m *Member) seemsNearer(guess idspace.ID, c wire.Coord) bool {
	far, ok := m.links.Estimate(c)
	return ok && m.neighbors.wantsSlot(guess, far)
}
