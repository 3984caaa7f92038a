package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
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

// evictionIndex chooses the entry to evict if node id enters a full slot or a full side of the leaf
// set. rivals holds the current entries, closest first, and the result is an index into rivals.
// Normally the farthest entry is evicted. If id's IP network has reached its quota, the farthest
// entry of that network is evicted instead.
func (t *neighborTables) evictionIndex(id idspace.ID, rivals []idspace.ID) (at int) {
	last := len(rivals) - 1
	if t.known.groupOf(id) == "" {
		return last
	}
	group, have, farthest := t.known.groupOf(id), 0, last
	for i, rival := range rivals {
		if t.known.groupOf(rival) == group {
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
func (t *neighborTables) wantsLeaf(id idspace.ID) bool {
	if t.tables.Client || !t.tables.Leaves.Wants(id) {
		return false
	}
	if t.known.group == nil {
		return true
	}
	for _, c := range t.tables.Leaves.Contests(id) {
		if t.evictionIndex(id, c.Side) < c.At {
			return false
		}
	}
	return true
}

// enterLeaves adds id to the leaf set if wantsLeaf allows it, and reports whether it did.
func (t *neighborTables) enterLeaves(id idspace.ID) bool {
	if !t.wantsLeaf(id) {
		return false
	}
	if t.known.group != nil {
		for _, c := range t.tables.Leaves.Contests(id) {
			if at := t.evictionIndex(id, c.Side); at < len(c.Side)-1 {
				t.tables.Leaves.Remove(c.Side[at])
			}
		}
	}
	_, ok := t.tables.Leaves.Insert(id)
	return ok
}

// wantsSlot reports whether the neighbor map would accept node id with the given RTT, taking the
// quota per IP network into account.
func (t *neighborTables) wantsSlot(id idspace.ID, rtt time.Duration) bool {
	if !t.tables.Map.Wants(id, rtt) {
		return false
	}
	rival, contested := t.rival(id)
	return !contested || rival.YieldsTo(rtt)
}

// rival returns the neighbor that node id would evict from its slot in the neighbor map. contested
// is false if the slot has room, or if the quota per IP network is disabled.
func (t *neighborTables) rival(id idspace.ID) (n neighbormap.Neighbor, contested bool) {
	slot := t.tables.Map.Contest(id)
	if t.known.group == nil || len(slot) == 0 {
		return n, false
	}
	ids := make([]idspace.ID, len(slot))
	for i := range slot {
		ids[i] = slot[i].ID
	}
	return slot[t.evictionIndex(id, ids)], true
}

// enterSlot adds n to the neighbor map if wantsSlot allows it, and reports whether it did.
func (t *neighborTables) enterSlot(n neighbormap.Neighbor) bool {
	if !t.wantsSlot(n.ID, n.RTT) {
		return false
	}
	if rival, contested := t.rival(n.ID); contested {
		t.tables.Map.Replace(rival.ID, n)
		return true
	}
	_, ok := t.tables.Map.Insert(n)
	return ok
}
