package neighbormap

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Contest returns the entries that id would compete with for a place in its slot, in order of RTT.
// It returns nil if the slot has room or already contains id. The caller must not retain or modify
// the slice.
func (m *Map) Contest(id idspace.ID) []Neighbor {
	slot, at := m.find(id)
	if at >= 0 || len(slot) < m.bound {
		return nil
	}
	return slot
}

// Room returns the number of free positions in the slot that id belongs in.
func (m *Map) Room(id idspace.ID) int {
	slot, _ := m.find(id)
	return max(m.bound-len(slot), 0)
}

// YieldsTo reports whether rtt is far enough below n's RTT for a node with that RTT to replace n.
func (n Neighbor) YieldsTo(rtt time.Duration) bool { return clearlyNearer(rtt, n.RTT) }
