package neighbormap

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Changes returns a counter that increases whenever the state that Check inspects changes.
func (m *Map) Changes() uint64 { return m.changes }

// Check returns an error for the first violated invariant, or nil if all hold.
func (m *Map) Check() error {
	if !slices.IsSorted(m.ends) {
		return fmt.Errorf("slots end at %v", m.ends)
	}
	for i := range m.ends {
		level, d := i/m.space.Radix(), idspace.Digit(i%m.space.Radix())
		if err := m.checkSlot(level, d); err != nil {
			return fmt.Errorf("slot %d/%x: %w", level, d, err)
		}
	}
	if n := m.Levels(); n > 0 && m.emptyLast() {
		return fmt.Errorf("last level %d is empty", n-1)
	}
	if inSlots := int(m.begin(len(m.ends))); inSlots != len(m.all) {
		return fmt.Errorf("%d neighbors, slots end at %v", len(m.all), m.ends)
	}
	return nil
}

func (m *Map) checkSlot(level int, d idspace.Digit) error {
	slot := m.Slot(level, d)
	if len(slot) > m.perSlot {
		return fmt.Errorf("%d neighbors, room for %d", len(slot), m.perSlot)
	}
	if !slices.IsSortedFunc(slot, compare) {
		return fmt.Errorf("not sorted by RTT: %v", slot)
	}
	for i, n := range slot {
		if l, digit, ok := m.place(n.ID); !ok || l != level || digit != d {
			return fmt.Errorf("%v does not belong here", n.ID)
		}
		if i > 0 && slot[i-1].ID == n.ID {
			return fmt.Errorf("%v appears twice", n.ID)
		}
	}
	return nil
}

// String formats the map on one line: for each level, the nonempty slots with their neighbors in
// order of RTT. Suspects are marked with "?".
func (m *Map) String() string {
	var b strings.Builder
	for level := range m.Levels() {
		fmt.Fprintf(&b, "[%d]", level)
		for d := range m.space.Radix() {
			for i, n := range m.Slot(level, idspace.Digit(d)) {
				sep := ","
				if i == 0 {
					sep = fmt.Sprintf(" %x=", d)
				}
				b.WriteString(sep + n.ID.Short())
				if n.Suspect {
					b.WriteByte('?')
				}
			}
		}
	}
	return b.String()
}
