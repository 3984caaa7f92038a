package neighbormap

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// State indicates whether a neighbor may be used as a next hop.
type State uint8

// The states of a neighbor.
const (
	Alive   State = iota
	Suspect       // missed an acknowledgement; avoided until probes show it alive or dead
)

// Neighbor is one entry of the map.
type Neighbor struct {
	ID      idspace.ID
	Suspect bool
	RTT     time.Duration // measured by this node, never taken from a peer
}

// Map is one node's neighbor map. It is not safe for concurrent use.
type Map struct {
	space   idspace.Space
	self    idspace.ID
	perSlot int
	bound   int // current slot capacity; see Bound

	// all holds the neighbors of all slots, ordered by level, digit and RTT. ends[i] is the offset in
	// all at which slot i ends and slot i+1 begins.
	//
	// Invariant: slot d of level l holds at most perSlot nodes, which share exactly l digits with self
	// and continue with digit d. The slot for self's own digit is therefore empty. The deepest level
	// is not empty.
	all  []Neighbor
	ends []uint16

	pins    []idspace.ID // nodes that are joining the overlay, sorted by ID
	moved   []idspace.ID // nodes to be returned by the next call of Moved
	turns   uint64       // counts additions, removals and slot reorderings
	changes uint64       // counts the changes that Check must inspect
}

// New returns an empty map for node self. Each slot holds up to perSlot nodes: a primary and
// perSlot−1 backups. New panics if perSlot is less than 1.
func New(space idspace.Space, self idspace.ID, perSlot int) *Map {
	if perSlot < 1 {
		panic("neighbormap: perSlot must be at least 1")
	}
	return &Map{space: space, self: self, perSlot: perSlot, bound: perSlot}
}

// Bound sets the slot capacity for future insertions, clamped to between 1 and perSlot, and reports
// whether the capacity changed. Existing entries above the new capacity are not evicted.
func (m *Map) Bound(capacity int) (changed bool) {
	capacity = min(max(capacity, 1), m.perSlot)
	if m.bound == capacity {
		return false
	}
	m.bound = capacity
	m.changes++
	return true
}

// compare orders the neighbors of a slot by RTT. Ties are broken by ID, so that the order does not
// depend on the order of insertion.
func compare(a, b Neighbor) int {
	return cmp.Or(cmp.Compare(a.RTT, b.RTT), idspace.Compare(a.ID, b.ID))
}

// clearlyNearer reports whether RTT a is more than 10% below RTT b. Smaller differences are
// measurement noise and do not justify replacing a neighbor.
func clearlyNearer(a, b time.Duration) bool { return a < b-b/10 }

// Levels returns the number of levels, up to and including the deepest nonempty one.
func (m *Map) Levels() int { return len(m.ends) / m.space.Radix() }

// Len returns the number of neighbors.
func (m *Map) Len() int { return len(m.all) }

// Slot returns the neighbors for digit d at the given level, in order of RTT. The caller must not
// retain or modify the slice.
func (m *Map) Slot(level int, d idspace.Digit) []Neighbor {
	i := level*m.space.Radix() + int(d)
	if i >= len(m.ends) {
		return nil
	}
	return m.all[m.begin(i):m.ends[i]]
}

// begin returns the offset in m.all at which slot i starts, where i is level*radix + digit.
func (m *Map) begin(i int) uint16 {
	if i == 0 {
		return 0
	}
	return m.ends[i-1]
}

// Row returns a copy of the neighbors at a level, ordered by digit and then by RTT.
func (m *Map) Row(level int) []Neighbor {
	if level >= m.Levels() {
		return nil
	}
	radix := m.space.Radix()
	return slices.Clone(m.all[m.begin(level*radix):m.ends[(level+1)*radix-1]])
}

// All returns a copy of all neighbors, ordered by level, digit and RTT.
func (m *Map) All() []Neighbor { return slices.Clone(m.all) }

// place returns the level and digit of the slot that id belongs in. ok is false if id equals self
// in all digits of the ID space.
func (m *Map) place(id idspace.ID) (level int, d idspace.Digit, ok bool) {
	level = m.space.CommonPrefix(m.self, id)
	if level == m.space.Digits() {
		return 0, 0, false
	}
	return level, m.space.Digit(id, level), true
}

// find returns the slot that id belongs in, and id's index in it or -1 if id is not a neighbor.
func (m *Map) find(id idspace.ID) (slot []Neighbor, at int) {
	level, d, ok := m.place(id)
	if !ok {
		return nil, -1
	}
	slot = m.Slot(level, d)
	for i := range slot {
		if slot[i].ID == id {
			return slot, i
		}
	}
	return slot, -1
}

// Has reports whether id is a neighbor.
func (m *Map) Has(id idspace.ID) bool {
	_, at := m.find(id)
	return at >= 0
}

// Suspected reports whether id is a suspected neighbor.
func (m *Map) Suspected(id idspace.ID) bool {
	slot, at := m.find(id)
	return at >= 0 && slot[at].Suspect
}

// FillsHole reports whether the slot that id belongs in is empty. Correct routing requires adding
// such a node.
func (m *Map) FillsHole(id idspace.ID) bool {
	level, d, ok := m.place(id)
	return ok && len(m.Slot(level, d)) == 0
}

// Sole reports whether id is the only entry of its slot.
func (m *Map) Sole(id idspace.ID) bool {
	slot, at := m.find(id)
	return at == 0 && len(slot) == 1
}

// Primary reports whether id is the first entry of its slot and, if so, returns the slot's level.
func (m *Map) Primary(id idspace.ID) (level int, ok bool) {
	if _, at := m.find(id); at != 0 {
		return 0, false
	}
	return m.space.CommonPrefix(m.self, id), true
}
