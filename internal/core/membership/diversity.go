package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/neighbormap"
)

// Whoever owns one network can run thousands of nodes there and choose among their IDs
// (go-libp2p-kbucket's peerdiversity has the same purpose). So one IP group can take only its
// share of a full place, which is a slot of the map or a side of the leaf set, away from others.
// Beyond its share a node can only replace one of its own group.
//
// A place that would stay empty is open to any node, so that a hole still means that there is no
// such node. Where all nodes are of one group, or of none, nothing changes.

// groupShare is how many of size places one IP group may take away from others.
func groupShare(size int) int { return max(2, size/2) }

// groupOf is the label of a known node's network, "" if it has none.
func (m *Member) groupOf(id idspace.ID) string {
	p := m.known.find(id)
	if p == nil {
		return ""
	}
	if p.group == nil {
		m.updateGroup(id)
	}
	return *p.group
}

// Network is the label of the IP network that a known node is in, "" if it has none.
func (m *Member) Network(id idspace.ID) string {
	if m.group == nil {
		return ""
	}
	return m.groupOf(id)
}

// updateGroup looks again in which network a node is. Once there is a connection, that tells more
// than the node's own record.
func (m *Member) updateGroup(id idspace.ID) {
	if p := m.known.find(id); p != nil && m.group != nil {
		label := m.group(id, p.record)
		p.group = &label
	}
}

// yieldingTo returns the index of the rival that has to go if id enters a full place. Rivals are
// sorted, the nearest first. It is the farthest rival or, if id's group has its share already,
// the farthest of that group.
func (m *Member) yieldingTo(id idspace.ID, rivals []idspace.ID) (at int) {
	last := len(rivals) - 1
	if m.group == nil || m.groupOf(id) == "" {
		return last
	}
	group, have, farthest := m.groupOf(id), 0, last
	for i, rival := range rivals {
		if m.groupOf(rival) == group {
			have, farthest = have+1, i
		}
	}
	if have < groupShare(len(rivals)) {
		return last
	}
	return farthest
}

// wantsLeaf reports whether the leaf set has a place for id.
func (m *Member) wantsLeaf(id idspace.ID) bool {
	if m.tables.Client || !m.tables.Leaves.Wants(id) {
		return false
	}
	if m.group == nil {
		return true
	}
	for _, c := range m.tables.Leaves.Contests(id) {
		if m.yieldingTo(id, c.Side) < c.At {
			return false
		}
	}
	return true
}

// enterLeaves puts id into the leaf set if there is a place for it.
func (m *Member) enterLeaves(id idspace.ID) bool {
	if !m.wantsLeaf(id) {
		return false
	}
	if m.group != nil {
		for _, c := range m.tables.Leaves.Contests(id) {
			if at := m.yieldingTo(id, c.Side); at < len(c.Side)-1 {
				m.tables.Leaves.Remove(c.Side[at])
			}
		}
	}
	_, ok := m.tables.Leaves.Insert(id)
	return ok
}

// wantsSlot reports whether the neighbor map has a place for id at this distance.
func (m *Member) wantsSlot(id idspace.ID, rtt time.Duration) bool {
	if !m.tables.Map.Wants(id, rtt) {
		return false
	}
	rival, contested := m.rival(id)
	return !contested || rival.YieldsTo(rtt)
}

// rival is the neighbor that has to go if id enters its slot. The slot is not contested if it has
// room.
func (m *Member) rival(id idspace.ID) (n neighbormap.Neighbor, contested bool) {
	slot := m.tables.Map.Contest(id)
	if m.group == nil || len(slot) == 0 {
		return n, false
	}
	ids := make([]idspace.ID, len(slot))
	for i := range slot {
		ids[i] = slot[i].ID
	}
	return slot[m.yieldingTo(id, ids)], true
}

// enterSlot puts n into its slot if there is a place for it.
func (m *Member) enterSlot(n neighbormap.Neighbor) bool {
	if !m.wantsSlot(n.ID, n.RTT) {
		return false
	}
	if rival, contested := m.rival(n.ID); contested {
		m.tables.Map.Replace(rival.ID, n)
		return true
	}
	_, ok := m.tables.Map.Insert(n)
	return ok
}
