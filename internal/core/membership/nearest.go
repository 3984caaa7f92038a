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

// Nearest lists the known members with the smallest surrogate distance to key, at most so many, the
// nearest first. This node is one of them if it is a member.
func (m *Member) Nearest(key idspace.ID, most int) []idspace.ID {
	var near []idspace.ID
	farthest := uint64(math.MaxUint64) // nodes that are farther from key than this are not listed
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
		if near = near[:min(most, len(near))]; len(near) == most {
			farthest = m.tables.Space.Delta(&near[most-1], &key)
		}
	}
	return near
}

// Learn takes the records of nodes that another one has named, and returns the members among them,
// but for those that were found dead. A joining node then also joins by the first.
func (m *Member) Learn(e env.Env, named []*wire.SignedRecord) (ids []idspace.ID) {
	for _, r := range named {
		id, err := m.note(e, r)
		if err != nil {
			e.Emit(&env.Dropped{Why: "node record: " + err.Error()})
		} else if p := m.known.find(id); p != nil && !p.client && !p.gone {
			ids = append(ids, id)
			m.unsettled = m.unsettled || m.want(id) == wire.Use_USE_LEAF
			m.consider(e, id)
		}
	}
	if m.tables.Phase == surrogate.Joining && len(ids) > 0 && !m.tables.Client && len(m.join.seeds) < enoughSeeds {
		m.joinByMore(&env.Seeds{IDs: ids[:1], More: m.join.more})
	}
	return ids
}

// enoughSeeds is how many seeds a joining node has before it takes no more from others.
const enoughSeeds = 16

// Spacing is the average distance between two nodes that are next to each other on the ring, in
// units of 2^-64 of it, judged by the leaf set. A client has none: it knows only that there are at
// least as many nodes as it has heard of.
func (m *Member) Spacing() float64 {
	leaves := m.tables.Leaves
	up, down := leaves.CW(), leaves.CCW()
	switch {
	case len(up) == 0:
		return math.Pow(2, 64) / float64(max(m.countMembers(), 1))
	case leaves.Len() < len(up)+len(down): // the sides meet: the leaf set has all members
		return math.Pow(2, 64) / float64(leaves.Len()+1)
	}
	arc := idspace.Clockwise(down[len(down)-1], up[len(up)-1])
	return float64(binary.BigEndian.Uint64(arc[:])) / float64(len(up)+len(down))
}

// countMembers counts the known members, with this node if it is one.
func (m *Member) countMembers() (n int) {
	for _, p := range m.known.order {
		if m.isMember(p) {
			n++
		}
	}
	return n
}

// isMember reports whether a known node is a member, as far as this one knows.
func (m *Member) isMember(p *knownNode) bool {
	return !p.client && !p.gone && (p.id != m.tables.Self || m.tables.Phase == surrogate.Active)
}

// settleAgain is how long after it has become a member a node looks for its place once more, if
// others have named nodes next to it that it did not know.
var settleAgain = [...]time.Duration{15 * time.Second, time.Minute}

// settle asks the given nodes, and those that they name, who is next to this one on the ring. The
// seed that has brought this node in may have lied.
func (m *Member) settle(e env.Env, by []idspace.ID) {
	if len(by) == 0 {
		return // this node has founded the overlay
	}
	m.unsettled = false
	e.Post(&env.Settle{By: by})
	if m.settled < len(settleAgain) {
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerSettle}, env.Jitter(e, settleAgain[m.settled]))
		m.settled, m.settledBy = m.settled+1, by
	}
}

// unlikely is how many times farther from a key than the nodes next to each other on the ring a
// root may be. In one case of two hundred it is farther.
const unlikely = 5.3

// Doubts reports whether a node is probably not the root of a key: this one knows a nearer member,
// or it is too far from the key.
func (m *Member) Doubts(e env.Env, root, key idspace.ID) bool {
	if root == m.tables.Self {
		return false
	}
	for _, id := range m.Nearest(key, 1) {
		if id != root && m.tables.Space.Closer(id, root, key) && (m.inTable(id) || e.Now().Sub(m.known.find(id).lastNamed) < m.cfg.Forgotten) {
			return true
		}
	}
	return !m.tables.Client && float64(m.tables.Space.Delta(&root, &key)) > unlikely*m.Spacing()
}
