package membership

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Coordinates decide which candidates are probed first (docs/adr/0010-network-coordinates.md).
// They are what others say; only the probe's own round trip counts. Now and then a candidate is
// drawn at random (sample), so that false coordinates cannot hide a node for ever.

// noteSaid notes that a node was named, and the coordinate that came beside its short reference
// or record. A recent measurement by the gate counts more.
func (m *Member) noteSaid(e env.Env, p *knownNode, c wire.Coord) {
	if p == nil {
		return
	}
	p.lastNamed = e.Now()
	if c.Known() && !m.measuredLately(e, p) {
		p.coord, p.rttUs, p.placedAt = c, 0, e.Now()
	}
}

// noteMeasured notes the round trip to a candidate, and the coordinate that it gives itself.
func (m *Member) noteMeasured(e env.Env, v *env.Verdict) {
	p := m.known.find(v.Peer)
	if p == nil || !v.Alive || v.Refused {
		return
	}
	p.lastNamed = e.Now()
	p.rttUs, p.placedAt = uint32(min(max(v.RTT.Microseconds(), 1), math.MaxUint32)), e.Now()
	if v.Coord.Known() {
		p.coord = v.Coord
	}
}

// measuredLately reports whether the gate's last measurement of a node still counts.
func (m *Member) measuredLately(e env.Env, p *knownNode) bool {
	return p.rttUs > 0 && e.Now().Sub(p.placedAt) < m.cfg.Resample
}

// coord is where a node is, as far as this node knows. What a neighbor says of itself is newer
// than what others say of it.
func (m *Member) coord(p *knownNode) wire.Coord {
	if p.id == m.tables.Self {
		return wire.CoordIn(m.links.Coord())
	}
	if l := m.links.Link(p.id); l != nil && l.Coord.Known() {
		return l.Coord
	}
	return p.coord
}

// appendCoord appends a node's coordinate, all zero if it is not known.
func (m *Member) appendCoord(dst []byte, id idspace.ID) []byte {
	var c wire.Coord
	if p := m.known.find(id); p != nil {
		c = m.coord(p)
	}
	return append(dst, c[:]...)
}

// distance is the round trip to a known node: as measured, or else as coordinates estimate it.
func (m *Member) distance(e env.Env, p *knownNode) time.Duration {
	if rtt, ok := m.links.RTT(p.id); ok {
		return rtt
	}
	if m.measuredLately(e, p) {
		return time.Duration(p.rttUs) * time.Microsecond
	}
	if rtt, ok := m.links.Estimate(m.coord(p)); ok {
		return rtt
	}
	return unknownRTT
}

// priority is what decides which candidate is probed first.
type priority struct {
	use      wire.Use
	ring     idspace.ID // distance on the ring, if the node is wanted for the leaf set; else zero
	distance time.Duration
}

func (m *Member) priorityOf(e env.Env, p *knownNode) priority {
	has := priority{use: m.want(p.id), distance: m.distance(e, p)}
	if has.use == wire.Use_USE_LEAF {
		has.ring = idspace.RingDistance(m.tables.Self, p.id)
	}
	return has
}

// before puts the more useful candidate first. Of two for the leaf set the next on the ring comes
// first: a joining node has room for all in its leaf set, and waits only for the nearest. Of
// others the nearer by round trip comes first.
func (a priority) before(b priority) int {
	return cmp.Or(cmp.Compare(b.use, a.use), idspace.Compare(a.ring, b.ring), cmp.Compare(a.distance, b.distance))
}

// rank sorts candidates, the best first.
func (m *Member) rank(e env.Env, candidates []*knownNode) {
	merits := make(map[*knownNode]priority, len(candidates))
	for _, p := range candidates {
		merits[p] = m.priorityOf(e, p)
	}
	slices.SortStableFunc(candidates, func(a, b *knownNode) int { return merits[a].before(merits[b]) })
}

// firstInQueue returns the index of the candidate in the gate's queue that rank would put first,
// given what each is wanted for; −1 if none is wanted any more.
func (m *Member) firstInQueue(e env.Env, uses []wire.Use) int {
	at, best := -1, priority{distance: unknownRTT}
	for i, id := range m.gate.queue {
		p := m.known.find(id)
		if p == nil || uses[i] == wire.Use_USE_NONE || uses[i] < best.use {
			continue
		}
		if has := m.priorityOf(e, p); at < 0 || has.before(best) < 0 {
			at, best = i, has
		}
	}
	return at
}

// improve measures the known nodes with the greatest gain. Neither a slot with room nor the leaf
// set needs them, but their coordinates say that they are clearly nearer than a neighbor. Where
// neighbors come and go all the time it measures only one or two at a time.
func (m *Member) improve(e env.Env) {
	most := m.cfg.Improve
	switch {
	case m.links.ShortLived():
		most = min(most, 2) // a map has little time to become good
	case !m.mapIsCalm(e):
		most = 1
	}
	for _, id := range m.bestGains(e, most) {
		if len(m.gate.probing) < m.cfg.Probes {
			m.probe(e, id, wire.Use_USE_NONE)
		}
	}
}

// bestGains lists the known nodes with the greatest gain, the best first.
func (m *Member) bestGains(e env.Env, most int) (best []idspace.ID) {
	var gains []time.Duration // of the nodes in best
	for _, p := range m.known.order {
		gain := m.gainOf(e, p)
		if gain <= 0 || len(gains) == most && gain <= gains[most-1] {
			continue
		}
		at := len(gains)
		for at > 0 && gain > gains[at-1] {
			at--
		}
		keep := min(len(gains), most-1)
		gains, best = slices.Insert(gains[:keep], at, gain), slices.Insert(best[:keep], at, p.id)
	}
	return best
}

// gainOf is how much nearer a node outside the tables seems to be than the farthest node of its
// slot, plus how much nearer than the primary, which most routes take. It is 0 if the node is not
// clearly nearer.
func (m *Member) gainOf(e env.Env, p *knownNode) time.Duration {
	slot := m.tables.Map.Contest(p.id)
	if len(slot) == 0 || m.notWorthProbing(e, p, wire.Use_USE_SPARE) {
		return 0 // there is room: consider handles that
	}
	far := m.distance(e, p)
	if far == unknownRTT || !m.wantsSlot(p.id, far) || m.tables.Leaves.Has(p.id) {
		return 0
	}
	if _, busy := m.gate.probing[p.id]; busy {
		return 0
	}
	return slot[len(slot)-1].RTT - far + max(0, slot[0].RTT-far)
}

// seemsNearer reports whether an unknown node's coordinate says that it is clearly nearer than a
// neighbor in its slot.
func (m *Member) seemsNearer(guess idspace.ID, c wire.Coord) bool {
	far, ok := m.links.Estimate(c)
	return ok && m.wantsSlot(guess, far)
}
