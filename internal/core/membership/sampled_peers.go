package membership

import (
	"encoding/binary"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// Peer sampling defends against malicious nodes that take over the neighbor map by appearing to
// have low RTTs. For each slot this node keeps the record of one extra node, the sampled peer,
// which is chosen by ID alone and needs no link. Sampled peers are included in row exchanges. The
// iterative lookups of package locate query them when this node distrusts its neighbors.
//
// Of all nodes that peers report for a slot, the sampled peer is the one whose ID has the lowest
// hash under a secret key. An attacker therefore gains nothing by reporting a node often, and
// cannot choose a winning ID.

// slotAt identifies a slot of the neighbor map.
type slotAt struct {
	level int
	digit idspace.Digit
}

// sampledLevels is the number of neighbor map levels, counted from level 0, that have sampled
// peers. Nodes of deeper levels are close enough on the ring to be in the leaf set.
const sampledLevels = 6

// sampledPeers holds the sampled peer of each slot. Levels are allocated on first use.
type sampledPeers [sampledLevels][]*knownNode

// at returns the sampled peer of slot s, or nil if there is none.
func (d *sampledPeers) at(s slotAt) *knownNode {
	if d[s.level] == nil {
		return nil
	}
	return d[s.level][s.digit]
}

// slotOf returns the slot that id belongs in, or false if its level has no sampled peers.
func (m *Member) slotOf(id idspace.ID) (slotAt, bool) {
	level := m.tables.Space.CommonPrefix(m.tables.Self, id)
	if level >= sampledLevels {
		return slotAt{}, false
	}
	return slotAt{level, m.tables.Space.Digit(id, level)}, true
}

// sampleRank returns a keyed hash of the first 8 bytes of id. Of the nodes that belong in a slot,
// the one with the lowest hash becomes the slot's sampled peer.
func (m *Member) sampleRank(id idspace.ID) uint64 {
	x := binary.BigEndian.Uint64(id[:]) ^ m.secret
	x *= 0x9e3779b97f4a7c15
	x ^= x >> 32
	x *= 0xd6e8feb86659fd93
	return x ^ x>>32
}

// wouldSample reports whether node id would become the sampled peer of its slot. Sampling is off if
// nodes live for only minutes, because most sampled peers would die before being used.
func (m *Member) wouldSample(id idspace.ID) bool {
	at, ok := m.slotOf(id)
	if !ok || m.tables.Client || m.cfg.NoDrawn || m.links.ShortLived() {
		return false
	}
	current := m.sampled.at(at)
	return current == nil || current.gone || current.client || m.sampleRank(id) < m.sampleRank(current.id)
}

// samplePeer makes p the sampled peer of its slot if the slot has none, or if p has a lower
// sampleRank than the current one.
func (m *Member) samplePeer(e env.Env, p *knownNode) {
	if m.secret == 0 {
		m.secret = e.Rand().Uint64() | 1
	}
	if p.client || p.gone || p.id == m.tables.Self || !m.wouldSample(p.id) {
		return
	}
	at, _ := m.slotOf(p.id)
	if m.sampled[at.level] == nil {
		m.sampled[at.level] = make([]*knownNode, m.tables.Space.Radix())
	}
	if former := m.sampled.at(at); former != nil {
		former.sampled = false
	}
	m.sampled[at.level][at.digit], p.sampled, p.lastSeen = p, true, e.Now()
}

// PutBack removes an unresponsive node from the sampled peers, so that another node can be sampled
// for its slot.
func (m *Member) PutBack(id idspace.ID) {
	p := m.known.find(id)
	if p == nil || !p.sampled {
		return
	}
	p.sampled = false
	at, _ := m.slotOf(id)
	m.sampled[at.level][at.digit] = nil
}

// sampledAt returns the sampled peers of one level of the neighbor map, in digit order. It first
// discards sampled peers that have died, left or become clients, or have not responded for a long
// time. Otherwise row exchanges would keep passing on references to such nodes forever.
func (m *Member) sampledAt(e env.Env, level int) []idspace.ID {
	if m.links.ShortLived() {
		return nil
	}
	forgetAfter := 2 * m.recheckInterval(e)
	if level >= sampledLevels {
		return nil
	}
	ids := make([]idspace.ID, 0, len(m.sampled[level]))
	for _, p := range m.sampled[level] {
		switch {
		case p == nil:
		case p.gone || p.client || min(m.timeSinceSeen(e, p), e.Now().Sub(m.recheckShortenedAt)) > forgetAfter:
			m.PutBack(p.id)
		default:
			ids = append(ids, p.id)
		}
	}
	return ids
}

const (
	// minRecheckInterval and maxRecheckInterval are the limits of recheckInterval.
	minRecheckInterval, maxRecheckInterval = 10 * time.Minute, time.Hour
	// rechecksPerLifetime is how many times a sampled peer is probed per mean node lifetime. At this
	// rate, about one sampled peer in 24 is dead but not yet detected.
	rechecksPerLifetime = 12
)

// recheckInterval returns how long after its last response a sampled peer is probed again. A probe
// costs a handshake, so the interval is long when churn is low.
//
// Whenever the interval shrinks, the time is recorded in recheckShortenedAt. This keeps sampledAt
// from discarding peers as unresponsive before they could be probed at the new rate.
func (m *Member) recheckInterval(e env.Env) time.Duration {
	after := min(max(m.links.LongLifetime()/rechecksPerLifetime, minRecheckInterval), maxRecheckInterval)
	if after < m.lastRecheckInterval {
		m.recheckShortenedAt = e.Now()
	}
	m.lastRecheckInterval = after
	return after
}

// timeSinceSeen returns the time since sampled peer p last responded. It is zero for a neighbor,
// because heartbeat monitors neighbors continuously.
func (m *Member) timeSinceSeen(e env.Env, p *knownNode) time.Duration {
	if m.inTable(p.id) {
		p.lastSeen = e.Now()
	}
	return e.Now().Sub(p.lastSeen)
}

// staleSampledPeers returns the sampled peers that are due for a probe.
func (m *Member) staleSampledPeers(e env.Env) (all []*knownNode) {
	after := m.recheckInterval(e)
	for _, p := range m.known.order {
		if p.sampled && m.timeSinceSeen(e, p) > after {
			all = append(all, p)
		}
	}
	return all
}
