package neighbormap

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Pin records that node id is joining the overlay, whether or not it is in the map yet. Other nodes
// that join at the same time must be told about pinned nodes (Hildrum et al., pinned pointers).
func (m *Map) Pin(id idspace.ID) {
	if i, pinned := slices.BinarySearchFunc(m.pins, id, idspace.Compare); !pinned {
		m.pins = slices.Insert(m.pins, i, id)
	}
}

// Unpin removes the pin for id, if there is one.
func (m *Map) Unpin(id idspace.ID) {
	if i, pinned := slices.BinarySearchFunc(m.pins, id, idspace.Compare); pinned {
		m.pins = slices.Delete(m.pins, i, i+1)
	}
}

// Pinned reports whether id is pinned, that is, being inserted into the overlay.
func (m *Map) Pinned(id idspace.ID) bool {
	_, pinned := slices.BinarySearchFunc(m.pins, id, idspace.Compare)
	return pinned
}

// Pins returns the pinned nodes, sorted by ID. The caller must not retain or modify the slice.
func (m *Map) Pins() []idspace.ID { return m.pins }
