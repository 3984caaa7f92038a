package membership

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Nearest returns up to limit known members, in order of increasing surrogate distance to key. The
// result may include this node if it is a member.
func (m *Member) Nearest(key idspace.ID, limit int) []idspace.ID {
	var near []idspace.ID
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

// Learn stores node records returned by an iterative lookup. It returns the IDs of the nodes that
// are neither clients nor known to be dead. During a join, the first of them also becomes a seed.
func (m *Member) Learn(e env.Env, named []*wire.SignedRecord) (ids []idspace.ID) {
	for _, r := range named {
		id, err := m.note(e, r)
		if err != nil {
			e.Emit(&env.Dropped{Why: "node record: " + err.Error()})
		} else if p := m.known.find(id); p != nil && !p.client && !p.gone {
			ids = append(ids, id)
			m.foundRingNeighbors = m.foundRingNeighbors || m.want(id) == wire.Use_USE_LEAF
			m.consider(e, id)
		}
	}
	if m.tables.Phase == surrogate.Joining && len(ids) > 0 && !m.tables.Client && len(m.join.seeds) < enoughSeeds {
		m.addSeeds(&env.Seeds{IDs: ids[:1], More: m.join.more})
	}
	return ids
}

// enoughSeeds is the number of seeds at which a joiner stops adding seeds from lookup results.
const enoughSeeds = 16

// Spacing estimates the mean distance between adjacent nodes on the ring from the leaf set, in
// units of 2^-64 of the ring. A client has no leaf set, so it uses the number of known members,
// which is a lower bound on the overlay's size.
func (m *Member) Spacing() float64 {
	leaves := m.tables.Leaves
	up, down := leaves.CW(), leaves.CCW()
	switch {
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
	return !p.client && !p.gone && (p.id != m.tables.Self || m.tables.Phase == surrogate.Active)
}

// positionCheckDelays are the delays before the repeated position checks after a join. A check is
// repeated only if the previous one found unknown ring neighbors.
var positionCheckDelays = [...]time.Duration{15 * time.Second, time.Minute}

// checkPosition starts an iterative lookup for this node's ring neighbors at the nodes in by. This
// guards against a malicious seed, which may have introduced only its accomplices.
func (m *Member) checkPosition(e env.Env, by []idspace.ID) {
	if len(by) == 0 {
		return // this node founded the overlay, so there is nothing to verify
	}
	m.foundRingNeighbors = false
	e.Post(&env.Settle{By: by})
	if m.positionChecks < len(positionCheckDelays) {
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerPositionCheck}, env.Jitter(e, positionCheckDelays[m.positionChecks]))
		m.positionChecks, m.positionCheckVia = m.positionChecks+1, by
	}
}

// maxRootDistance is the largest plausible distance between a key and its root, as a multiple of
// Spacing. A true root exceeds it for about one key in 200.
const maxRootDistance = 5.3

// Doubts reports whether root is probably not the true root of key: either this node knows a live
// member closer to key, or root is implausibly far from key.
func (m *Member) Doubts(e env.Env, root, key idspace.ID) bool {
	if root == m.tables.Self {
		return false
	}
	for _, id := range m.Nearest(key, 1) {
		if id != root && m.tables.Space.Closer(id, root, key) && (m.inTable(id) || e.Now().Sub(m.known.find(id).lastReported) < m.cfg.Forgotten) {
			return true
		}
	}
	return !m.tables.Client && float64(m.tables.Space.Delta(&root, &key)) > maxRootDistance*m.Spacing()
}
