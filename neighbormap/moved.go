package neighbormap

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Moved returns the nodes whose position in the map may have changed since the previous call. These
// are the added and removed nodes, and the other entries of every changed slot. Each appears once,
// in unspecified order.
func (m *Map) Moved() []idspace.ID {
	moved := m.moved
	m.moved = nil
	return moved
}

// Turns returns a counter that increases whenever a neighbor is added or removed, or a slot is
// reordered.
func (m *Map) Turns() uint64 { return m.turns }

// noteMoved records that a slot has changed, so that the next call of Moved returns all its
// entries.
func (m *Map) noteMoved(slot []Neighbor) {
	m.turns++
	for i := range slot {
		if !slices.Contains(m.moved, slot[i].ID) {
			m.moved = append(m.moved, slot[i].ID)
		}
	}
}
