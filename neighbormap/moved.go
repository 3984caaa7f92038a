package neighbormap

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// Moved returns the nodes whose position may have changed since the previous call: those that were
// added or removed, and the other entries of every changed slot. Each appears once, in unspecified
// order.
func (m *Map) Moved() []idspace.ID {
	moved := m.moved
	m.moved = nil
	return moved
}

// Turns returns a counter that increases whenever a neighbor is added or removed, or a slot is
// reordered.
func (m *Map) Turns() uint64 { return m.turns }

// noteMoved records all entries of a changed slot for Moved.
func (m *Map) noteMoved(slot []Neighbor) {
	m.turns++
	for i := range slot {
		if !slices.Contains(m.moved, slot[i].ID) {
			m.moved = append(m.moved, slot[i].ID)
		}
	}
}
