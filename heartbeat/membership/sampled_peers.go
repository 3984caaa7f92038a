package membership

import (
	"encoding/binary"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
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

// peerSampler chooses the sampled peers.
//
// Invariant: a directory entry is marked as sampled exactly if it is in slots.
type peerSampler struct {
	nodeState
	disabled bool // Config.NoSampledPeers

	slots               sampledPeers
	secret              uint64        // random hash key for sampleRank; 0 until needed
	lastRecheckInterval time.Duration // last result of recheckInterval
	recheckShortenedAt  mono.Time     // when recheckInterval last decreased
}

// slotOf returns the slot that id belongs in, or false if its level has no sampled peers.
func (s *peerSampler) slotOf(id idspace.ID) (slotAt, bool) {
	level := s.tables.LevelOf(id)
	if level >= sampledLevels {
		return slotAt{}, false
	}
	return slotAt{level, s.tables.Space.Digit(id, level)}, true
}

// sampleRank returns a keyed hash of the first 8 bytes of id. Of the nodes that belong in a slot,
// the one with the lowest hash becomes the slot's sampled peer.
func (s *peerSampler) sampleRank(id idspace.ID) uint64 {
	x := binary.BigEndian.Uint64(id[:]) ^ s.secret
	x *= 0x9e3779b97f4a7c15
	x ^= x >> 32
	x *= 0xd6e8feb86659fd93
	return x ^ x>>32
}

// wouldSample reports whether node id would become the sampled peer of its slot. Sampling is off if
// nodes live for only minutes, because most sampled peers would die before being used.
func (s *peerSampler) wouldSample(id idspace.ID) bool {
	at, ok := s.slotOf(id)
	if !ok || s.tables.Client || s.disabled || s.links.ShortLived() {
		return false
	}
	current := s.slots.at(at)
	return current == nil || current.gone || current.client || s.sampleRank(id) < s.sampleRank(current.id)
}

// offer makes p the sampled peer of its slot if the slot has none, or if p has a lower
// sampleRank than the current one.
func (s *peerSampler) offer(e env.Env, p *knownNode) {
	if s.secret == 0 {
		s.secret = e.Rand().Uint64() | 1
	}
	if p.client || p.gone || p.id == s.tables.Self || !s.wouldSample(p.id) {
		return
	}
	at, _ := s.slotOf(p.id)
	if s.slots[at.level] == nil {
		s.slots[at.level] = make([]*knownNode, s.tables.Space.Radix())
	}
	if former := s.slots.at(at); former != nil {
		former.sampled = false
	}
	s.slots[at.level][at.digit], p.sampled, p.lastSeen = p, true, e.Now()
}

// remove removes an unresponsive node from the sampled peers, so that another node can be sampled
// for its slot.
func (s *peerSampler) remove(id idspace.ID) {
	p := s.known.find(id)
	if p == nil || !p.sampled {
		return
	}
	p.sampled = false
	at, _ := s.slotOf(id)
	s.slots[at.level][at.digit] = nil
}

// sampledAt returns the sampled peers of one level of the neighbor map, in digit order. It first
// discards sampled peers that have died, left or become clients, or have not responded for a long
// time. Otherwise row exchanges would keep passing on references to such nodes forever.
func (s *peerSampler) sampledAt(e env.Env, level int) []idspace.ID {
	if s.links.ShortLived() {
		return nil
	}
	forgetAfter := 2 * s.recheckInterval(e)
	if level >= sampledLevels {
		return nil
	}
	ids := make([]idspace.ID, 0, len(s.slots[level]))
	for _, p := range s.slots[level] {
		switch {
		case p == nil:
		case p.gone || p.client || min(s.timeSinceSeen(e, p), e.Now().Sub(s.recheckShortenedAt)) > forgetAfter:
			s.remove(p.id)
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
func (s *peerSampler) recheckInterval(e env.Env) time.Duration {
	after := min(max(s.links.LongLifetime()/rechecksPerLifetime, minRecheckInterval), maxRecheckInterval)
	if after < s.lastRecheckInterval {
		s.recheckShortenedAt = e.Now()
	}
	s.lastRecheckInterval = after
	return after
}

// timeSinceSeen returns the time since sampled peer p last responded. It is zero for a neighbor,
// because heartbeat monitors neighbors continuously.
func (s *peerSampler) timeSinceSeen(e env.Env, p *knownNode) time.Duration {
	if s.tables.Has(p.id) {
		p.lastSeen = e.Now()
	}
	return e.Now().Sub(p.lastSeen)
}

// stale returns the sampled peers that are due for a probe.
func (s *peerSampler) stale(e env.Env) (all []*knownNode) {
	after := s.recheckInterval(e)
	for _, p := range s.known.order {
		if p.sampled && s.timeSinceSeen(e, p) > after {
			all = append(all, p)
		}
	}
	return all
}

// unbiased returns the extra nodes that a Row message lists regardless of their RTT: the sampled
// peers of the row's level, and this node's immediate ring neighbors. A row otherwise lists only
// low-latency neighbors, so distant nodes would never learn of these nodes.
func (s *peerSampler) unbiased(e env.Env, level int) []idspace.ID {
	if s.disabled {
		return nil
	}
	return append(s.sampledAt(e, level), s.tables.Leaves.Nearest(1)...)
}
