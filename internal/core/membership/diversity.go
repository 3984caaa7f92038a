package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/neighbormap"
)

// IP diversity limits Sybil attacks: the owner of one network can run thousands of nodes there and
// pick favorable IDs (compare peerdiversity in go-libp2p-kbucket). So in a full slot, or a full
// side of the leaf set, one IP group may displace other groups only up to its quota. Beyond the
// quota, a node can replace only a node of its own group.
//
// Free positions are open to any node, so an empty slot still means that no matching node exists.
// The quota has no effect if all nodes are in one group or in none.

// groupQuota returns how many of size positions one IP group may take by displacing other groups.
func groupQuota(size int) int { return max(2, size/2) }

// groupOf returns the label of a node's IP network, or "" if the node is unknown or has none.
// m.group must not be nil.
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

// Network returns the label of a known node's IP network, or "" if it has none.
func (m *Member) Network(id idspace.ID) string {
	if m.group == nil {
		return ""
	}
	return m.groupOf(id)
}

// updateGroup recomputes a node's IP network label. Once the node is connected, the connection's
// address is more reliable than the addresses in its record.
func (m *Member) updateGroup(id idspace.ID) {
	if p := m.known.find(id); p != nil && m.group != nil {
		label := m.group(id, p.record)
		p.group = &label
	}
}

// evictionIndex returns the index of the entry to evict if id enters a full slot or leaf set side.
// rivals holds the current entries, closest first. The result is the farthest entry or, if id's
// group has reached its quota, the farthest entry of that group.
func (m *Member) evictionIndex(id idspace.ID, rivals []idspace.ID) (at int) {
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
	if have < groupQuota(len(rivals)) {
		return last
	}
	return farthest
}

// wantsLeaf reports whether id would enter the leaf set, given the IP group quota.
func (m *Member) wantsLeaf(id idspace.ID) bool {
	if m.tables.Client || !m.tables.Leaves.Wants(id) {
		return false
	}
	if m.group == nil {
		return true
	}
	for _, c := range m.tables.Leaves.Contests(id) {
		if m.evictionIndex(id, c.Side) < c.At {
			return false
		}
	}
	return true
}

// enterLeaves adds id to the leaf set if wantsLeaf allows it, and reports whether it did.
func (m *Member) enterLeaves(id idspace.ID) bool {
	if !m.wantsLeaf(id) {
		return false
	}
	if m.group != nil {
		for _, c := range m.tables.Leaves.Contests(id) {
			if at := m.evictionIndex(id, c.Side); at < len(c.Side)-1 {
				m.tables.Leaves.Remove(c.Side[at])
			}
		}
	}
	_, ok := m.tables.Leaves.Insert(id)
	return ok
}

// wantsSlot reports whether id would enter the neighbor map with the given RTT, given the IP group
// quota.
func (m *Member) wantsSlot(id idspace.ID, rtt time.Duration) bool {
	if !m.tables.Map.Wants(id, rtt) {
		return false
	}
	rival, contested := m.rival(id)
	return !contested || rival.YieldsTo(rtt)
}

// rival returns the neighbor to evict if id enters its slot. contested is false if the slot has
// room or IP groups are disabled.
func (m *Member) rival(id idspace.ID) (n neighbormap.Neighbor, contested bool) {
	slot := m.tables.Map.Contest(id)
	if m.group == nil || len(slot) == 0 {
		return n, false
	}
	ids := make([]idspace.ID, len(slot))
	for i := range slot {
		ids[i] = slot[i].ID
	}
	return slot[m.evictionIndex(id, ids)], true
}

// enterSlot adds n to the neighbor map if wantsSlot allows it, and reports whether it did.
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
