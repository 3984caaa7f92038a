package leafset

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Moved returns the nodes added or removed since the previous call. Each appears once, in
// unspecified order.
func (s *Set) Moved() []idspace.ID {
	moved := s.moved
	s.moved = nil
	return moved
}

// Turns returns a counter that increases whenever a member is added or removed.
func (s *Set) Turns() uint64 { return s.turns }

// noteMoved records that id was added or removed, so that the next call of Moved returns it.
func (s *Set) noteMoved(id idspace.ID) {
	if !slices.Contains(s.moved, id) {
		s.moved = append(s.moved, id)
	}
}
