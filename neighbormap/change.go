package neighbormap

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Wants reports whether Insert would accept node id with the given RTT.
func (m *Map) Wants(id idspace.ID, rtt time.Duration) bool {
	level, d, ok := m.place(id)
	if !ok {
		return false
	}
	slot := m.Slot(level, d)
	return (len(slot) < m.bound || clearlyNearer(rtt, slot[len(slot)-1].RTT)) && !m.Has(id)
}

// Grow preallocates memory for n more neighbors.
func (m *Map) Grow(n int) { m.all = slices.Grow(m.all, n) }

// Insert adds n to its slot. It fails if n is already present (see Update), or if the slot is full
// and n's RTT is not more than 10% below the slot's highest RTT. evicted is the ID of the entry
// that n replaced, or zero.
func (m *Map) Insert(n Neighbor) (evicted idspace.ID, ok bool) {
	if !m.Wants(n.ID, n.RTT) {
		return idspace.ID{}, false
	}
	if slot, _ := m.find(n.ID); len(slot) >= m.bound {
		evicted = slot[len(slot)-1].ID
		m.Remove(evicted)
	}
	m.insert(n)
	return evicted, true
}

// Replace removes old and adds n. Both must belong in the same slot, and n must not be in the map
// yet.
func (m *Map) Replace(old idspace.ID, n Neighbor) {
	m.Remove(old)
	m.insert(n)
}

func (m *Map) insert(n Neighbor) {
	level, d, _ := m.place(n.ID)
	for m.Levels() <= level {
		m.ends = append(m.ends, slices.Repeat([]uint16{uint16(len(m.all))}, m.space.Radix())...)
	}
	m.changes++
	at, _ := slices.BinarySearchFunc(m.Slot(level, d), n, compare)
	i := level*m.space.Radix() + int(d)
	m.all = slices.Insert(m.all, int(m.begin(i))+at, n)
	m.shift(i, 1)
	m.noteMoved(m.Slot(level, d))
}

// shift adds by to the end offset of slot i and of all later slots.
func (m *Map) shift(i, by int) {
	for ; i < len(m.ends); i++ {
		m.ends[i] = uint16(int(m.ends[i]) + by)
	}
}

// Remove removes id and reports whether it was present. If id was a primary, the first backup
// becomes the primary.
func (m *Map) Remove(id idspace.ID) bool {
	slot, at := m.find(id)
	if at < 0 {
		return false
	}
	m.changes++
	m.noteMoved(slot)
	level, d, _ := m.place(id)
	i := level*m.space.Radix() + int(d)
	at += int(m.begin(i))
	m.all = slices.Delete(m.all, at, at+1)
	m.shift(i, -1)
	for m.Levels() > 0 && m.emptyLast() {
		m.ends = m.ends[:len(m.ends)-m.space.Radix()]
	}
	return true
}

// emptyLast reports whether the deepest allocated level is empty.
func (m *Map) emptyLast() bool {
	return int(m.begin(len(m.ends)-m.space.Radix())) == len(m.all)
}

// Update sets a neighbor's RTT and reports whether that changed the order of its slot.
func (m *Map) Update(id idspace.ID, rtt time.Duration) (reordered bool) {
	slot, at := m.find(id)
	if at < 0 || slot[at].RTT == rtt {
		return false
	}
	m.changes++
	slot[at].RTT = rtt
	if slices.IsSortedFunc(slot, compare) {
		return false
	}
	slices.SortFunc(slot, compare)
	m.noteMoved(slot)
	return true
}

// SetState marks a neighbor as alive or suspect. Its position in the slot does not change.
func (m *Map) SetState(id idspace.ID, s State) {
	if slot, at := m.find(id); at >= 0 {
		slot[at].Suspect = s == Suspect
	}
}
