package surrogate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Root returns the root of key among nodes: the node with the smallest surrogate distance δ to key.
// It returns the zero ID if nodes is empty. Root compares all nodes, so it can serve as a reference
// for the hop-by-hop result of Next.
func Root(space idspace.Space, nodes []idspace.ID, key idspace.ID) idspace.ID {
	var root idspace.ID
	for i, id := range nodes {
		if i == 0 || space.Closer(id, root, key) {
			root = id
		}
	}
	return root
}

// Heirs returns up to k successors of Self for key: the known nodes that are next closest to key
// after Self, including suspects. If Self is the root of key and fails, they become root in this
// order.
func (t *Tables) Heirs(key idspace.ID, k int) []idspace.ID {
	if k <= 0 {
		return nil
	}
	successors := make([]idspace.ID, 0, k+1)
	farthest := ^uint64(0) // distance of the k-th successor, once k are found
	consider := func(node *idspace.ID) {
		if t.Space.Delta(node, &key) > farthest {
			return
		}
		id := *node
		if !t.Space.Closer(t.Self, id, key) {
			return
		}
		beyondLast := len(successors) == k && !t.Space.Closer(id, successors[k-1], key)
		if beyondLast || slices.Contains(successors, id) {
			return
		}
		at := len(successors)
		for at > 0 && t.Space.Closer(id, successors[at-1], key) {
			at--
		}
		successors = slices.Insert(successors, at, id)
		successors = successors[:min(k, len(successors))]
		if len(successors) == k {
			farthest = t.Space.Delta(&successors[k-1], &key)
		}
	}
	for _, side := range [][]idspace.ID{t.Leaves.CW(), t.Leaves.CCW()} {
		for i := range side {
			consider(&side[i])
		}
	}
	// The closest successors share the longest prefix with Self. So search the map from the deepest
	// level up, and stop once the deeper levels have supplied k successors.
	for level := t.Map.Levels() - 1; level >= 0 && (len(successors) < k || t.LevelOf(successors[k-1]) <= level); level-- {
		for d := range t.Space.Radix() {
			slot := t.Map.Slot(level, idspace.Digit(d))
			for i := range slot {
				consider(&slot[i].ID)
			}
		}
	}
	return successors
}
