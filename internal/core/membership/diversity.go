package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/neighbormap"
)

// A quota per IP network (a "group") limits Sybil attacks, in which the owner of one network runs
// thousands of nodes and picks favorable IDs (compare peerdiversity in go-libp2p-kbucket). The
// quota applies to each full slot and each full side of the leaf set. Once a group has reached its
// quota there, a new node of that group can replace only another node of the same group.
//
// Free positions are open to any node, so an empty slot still means that no matching node exists.
// The quota has no effect if all nodes are in one group, or if no node has a group.

// groupQuota returns how many entries one IP network may gain by evicting nodes of other networks,
// in a slot or leaf set side that holds size entries.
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

// evictionIndex chooses the entry to evict if node id enters a full slot or a full side of the leaf
// set. rivals holds the current entries, closest first, and the result is an index into rivals.
// Normally the farthest entry is evicted. If id's IP network has reached its quota, the farthest
// entry of that network is evicted instead.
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

// wantsLeaf reports whether the leaf set would accept node id, taking the quota per IP network into
// account.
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

// wantsSlot reports whether the neighbor map would accept node id with the given RTT, taking the
// quota per IP network into account.
func (m *Member) wantsSlot(id idspace.ID, rtt time.Duration) bool {
	if !m.tables.Map.Wants(id, rtt) {
		return false
	}
	rival, contested := m.rival(id)
	return !contested || rival.YieldsTo(rtt)
}

// rival returns the neighbor that node id would evict from its slot in the neighbor map. contested
// is false if the slot has room, or if the quota per IP network is disabled.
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
