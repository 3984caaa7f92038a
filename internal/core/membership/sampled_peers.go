package membership

import (
	"encoding/binary"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// The neighbor map has the nearest nodes, and whoever lies can seem near. So this node remembers
// one more record for each slot, which it draws from all nodes that it hears of, by their
// identifiers alone. It has no link to them. It names them to others together with its rows, and
// asks them when it has reason to doubt its neighbors (locate's walks).
//
// Of all nodes that were named for a slot, the one is drawn whose identifier has the lowest number
// by a secret of this node. So it does not help to be named often, and nobody can choose an
// identifier that is drawn.

// slotAt names a slot of the neighbor map.
type slotAt struct {
	level int
	digit idspace.Digit
}

// drawnLevels is for how many levels nodes are drawn. Below, the leaf set has them.
const drawnLevels = 6

// drawnNodes has the node that is drawn for each slot. A level takes memory once it has a node.
type drawnNodes [drawnLevels][]*knownNode

// at returns the node of a slot, nil if it has none.
func (d *drawnNodes) at(s slotAt) *knownNode {
	if d[s.level] == nil {
		return nil
	}
	return d[s.level][s.digit]
}

// slotOf returns the slot for a node, if one is drawn for it.
func (m *Member) slotOf(id idspace.ID) (slotAt, bool) {
	level := m.tables.Space.CommonPrefix(m.tables.Self, id)
	if level >= drawnLevels {
		return slotAt{}, false
	}
	return slotAt{level, m.tables.Space.Digit(id, level)}, true
}

// number is the number by which a node is drawn. The first bytes of its identifier are enough.
func (m *Member) number(id idspace.ID) uint64 {
	x := binary.BigEndian.Uint64(id[:]) ^ m.secret
	x *= 0x9e3779b97f4a7c15
	x ^= x >> 32
	x *= 0xd6e8feb86659fd93
	return x ^ x>>32
}

// wouldDraw reports whether a node that was named would be drawn for its slot. Where nodes live for
// a few minutes none is: most would be dead before anybody asks them.
func (m *Member) wouldDraw(id idspace.ID) bool {
	at, ok := m.slotOf(id)
	if !ok || m.tables.Client || m.cfg.NoDrawn || m.links.ShortLived() {
		return false
	}
	drawn := m.drawn.at(at)
	return drawn == nil || drawn.gone || drawn.client || m.number(id) < m.number(drawn.id)
}

// draw remembers a node for its slot if it has the lowest number so far.
func (m *Member) draw(e env.Env, p *knownNode) {
	if m.secret == 0 {
		m.secret = e.Rand().Uint64() | 1
	}
	if p.client || p.gone || p.id == m.tables.Self || !m.wouldDraw(p.id) {
		return
	}
	at, _ := m.slotOf(p.id)
	if m.drawn[at.level] == nil {
		m.drawn[at.level] = make([]*knownNode, m.tables.Space.Radix())
	}
	if former := m.drawn.at(at); former != nil {
		former.drawn = false
	}
	m.drawn[at.level][at.digit], p.drawn, p.heardAt = p, true, e.Now()
}

// PutBack makes room for another node in the slot of one that was drawn and does not answer.
func (m *Member) PutBack(id idspace.ID) {
	p := m.known.find(id)
	if p == nil || !p.drawn {
		return
	}
	p.drawn = false
	at, _ := m.slotOf(id)
	m.drawn[at.level][at.digit] = nil
}

// drawnFor lists the nodes that were drawn for a level, in the order of their digits. It leaves out
// those that have gone, have become clients, or were not heard for long: others would name them for
// ever.
func (m *Member) drawnFor(e env.Env, level int) []idspace.ID {
	if m.links.ShortLived() {
		return nil
	}
	forgetAfter := 2 * m.checkAfter(e)
	if level >= drawnLevels {
		return nil
	}
	ids := make([]idspace.ID, 0, len(m.drawn[level]))
	for _, p := range m.drawn[level] {
		switch {
		case p == nil:
		case p.gone || p.client || min(m.silentFor(e, p), e.Now().Sub(m.checksSooner)) > forgetAfter:
			m.PutBack(p.id)
		default:
			ids = append(ids, p.id)
		}
	}
	return ids
}

const (
	// drawnCheck is how long after its last answer a drawn node is measured again, at least, and
	// longestCheck at most.
	drawnCheck, longestCheck = 10 * time.Minute, time.Hour
	// lifeChecks is how often a drawn node is measured in the time that nodes live on average. So
	// one in 24 is dead unnoticed.
	lifeChecks = 12
)

// checkAfter is how long after its last answer a drawn node is measured again. That costs a
// handshake, so it is done rarely where hardly any node dies. When nodes begin to die, the drawn
// ones are measured sooner, and none is forgotten before that.
func (m *Member) checkAfter(e env.Env) time.Duration {
	after := min(max(m.links.LongLifetime()/lifeChecks, drawnCheck), longestCheck)
	if after < m.lastCheckAfter {
		m.checksSooner = e.Now()
	}
	m.lastCheckAfter = after
	return after
}

// silentFor is how long a drawn node was not heard. Those in the tables are heard all the time.
func (m *Member) silentFor(e env.Env, p *knownNode) time.Duration {
	if m.inTable(p.id) {
		p.heardAt = e.Now()
	}
	return e.Now().Sub(p.heardAt)
}

// silentDrawn lists the drawn nodes that were not heard for a while.
func (m *Member) silentDrawn(e env.Env) (all []*knownNode) {
	after := m.checkAfter(e)
	for _, p := range m.known.order {
		if p.drawn && m.silentFor(e, p) > after {
			all = append(all, p)
		}
	}
	return all
}
