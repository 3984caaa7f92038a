package membership

import (
	"encoding/binary"
	"math"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Nearest returns up to limit known members that are closest to key, best candidate for key's root
// first (by surrogate distance). The result may include this node if it is a member.
func (m *Member) Nearest(key idspace.ID, limit int) []idspace.ID {
	near := make([]idspace.ID, 0, min(limit, len(m.known.order))+1)
	farthest := uint64(math.MaxUint64) // distance of the last entry once the result is full
	for _, p := range m.known.order {
		far := m.tables.Space.Delta(&p.id, &key)
		if far > farthest || !m.isMember(p) {
			continue
		}
		at := len(near)
		for at > 0 && m.tables.Space.Closer(p.id, near[at-1], key) {
			at--
		}
		near = slices.Insert(near, at, p.id)
		near = near[:min(limit, len(near))]
		if len(near) == limit {
			farthest = m.tables.Space.Delta(&near[limit-1], &key)
		}
	}
	return near
}

// LeavesChanged returns the time of the last change of the leaf set.
func (m *Member) LeavesChanged() mono.Time { return m.neighbors.changed[leafList] }

// Closest is like Nearest, but omits the nodes that are probably not among the limit closest of all
// members, because this node knows only some of those.
func (m *Member) Closest(key idspace.ID, limit int) []idspace.ID {
	near := m.Nearest(key, limit)
	if len(near) == 0 || slices.Contains(near, m.tables.Self) { // It knows its own surroundings.
		return near
	}
	unknownDensity := max(0, 1/m.Spacing()-float64(m.countMembers())/math.Pow(2, 64))
	for rank, id := range near {
		if float64(rank)+1.5*unknownDensity*float64(m.tables.Space.Delta(&id, &key)) >= float64(limit) {
			return near[:rank]
		}
	}
	return near
}

// Learn stores the node records that an iterative lookup returned. It returns the IDs of those
// nodes that are neither clients nor known to be dead. If this node is still joining, it also adds
// the first returned node to its seeds.
func (m *Member) Learn(e env.Env, named []*wire.SignedRecord) (ids []idspace.ID) {
	for _, r := range named {
		id, err := m.candidates.note(e, r)
		if err != nil {
			e.Emit(&env.Dropped{Why: "node record: " + err.Error()})
		} else if p := m.known.find(id); p != nil && !p.client && !p.gone {
			ids = append(ids, id)
			if m.neighbors.want(id) == wire.Use_USE_LEAF {
				m.position.noteRingNeighbor()
			}
			m.candidates.consider(e, id)
		}
	}
	if len(ids) > 0 {
		m.joiner.suggestSeed(ids[0])
	}
	return ids
}

// Spacing estimates the mean distance between adjacent nodes on the ring, in units of 2^-64 of the
// ring. A member derives the estimate from its leaf set. A client has no leaf set, so it derives
// the estimate from the number of members that it knows, a lower bound on the overlay's size.
func (m *Member) Spacing() float64 {
	leaves := m.tables.Leaves
	up, down := leaves.CW(), leaves.CCW()
	switch {
	case len(up) == 0 && m.neighbors.isEmpty() && !m.tables.Client && m.isActive():
		return math.Pow(2, 64) // Whether it is cut off is for package absence to decide.
	case len(up) == 0:
		return math.Pow(2, 64) / float64(max(m.countMembers(), 1))
	case leaves.Len() < len(up)+len(down): // the sides overlap, so the leaf set is the whole overlay
		return math.Pow(2, 64) / float64(leaves.Len()+1)
	}
	arc := idspace.Clockwise(down[len(down)-1], up[len(up)-1])
	return float64(binary.BigEndian.Uint64(arc[:])) / float64(len(up)+len(down))
}

// countMembers returns the number of known members, including this node if it is a member.
func (m *Member) countMembers() (n int) {
	for _, p := range m.known.order {
		if m.isMember(p) {
			n++
		}
	}
	return n
}

// isMember reports whether p is currently a member, as far as this node knows.
func (m *Member) isMember(p *knownNode) bool {
	return !p.client && !p.gone && (p.id != m.tables.Self || m.isActive())
}

// maxRootDistance is the largest plausible distance between a key and its root, as a multiple of
// the mean distance between adjacent nodes (see Spacing). The true root is farther away than this
// for about one key in 200.
const maxRootDistance = 5.3

// Doubts reports whether root is probably not the true root of key: either this node knows a live
// member closer to key, or root is implausibly far from key.
func (m *Member) Doubts(e env.Env, root, key idspace.ID) bool {
	if root == m.tables.Self {
		return false
	}
	for _, id := range m.Nearest(key, 1) {
		if id != root && m.tables.Space.Closer(id, root, key) && (m.tables.Has(id) || e.Now().Sub(m.known.find(id).lastReported) < deadRetryDelay) {
			return true
		}
	}
	return !m.tables.Client && float64(m.tables.Space.Delta(&root, &key)) > maxRootDistance*m.Spacing()
}
