package leafset

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// State indicates whether a member may be used as a next hop.
type State uint8

// The states of a member.
const (
	Alive   State = iota
	Suspect       // missed an acknowledgement; avoided until probes show it alive or dead
)

// Set is one node's leaf set. It is not safe for concurrent use.
type Set struct {
	self    idspace.ID
	perSide int

	// cw and ccw hold the perSide closest members clockwise and counterclockwise, closest first. Every
	// member is on at least one side.
	cw, ccw []idspace.ID
	// up and down count the members on the covered span, which are cw[:up] and ccw[:down]. The covered
	// span is the arc around self that is known to contain no other live node; see Vouch.
	up, down int
	// suspects lists the suspected members, without duplicates.
	suspects []idspace.ID

	moved   []idspace.ID // nodes to be returned by the next call of Moved
	turns   uint64       // counts additions and removals of members
	changes uint64       // counts the changes that Check must inspect
}

// New returns an empty leaf set for node self, with room for perSide members on each side. It
// panics if perSide is less than 1.
func New(self idspace.ID, perSide int) *Set {
	if perSide < 1 {
		panic("leafset: perSide must be at least 1")
	}
	return &Set{self: self, perSide: perSide}
}

// PerSide returns the capacity of each side.
func (s *Set) PerSide() int { return s.perSide }

// CW returns the members clockwise from self (increasing IDs), closest first. The caller must not
// retain or modify the slice.
func (s *Set) CW() []idspace.ID { return s.cw }

// CCW returns the members counterclockwise from self (decreasing IDs), closest first. The caller
// must not retain or modify the slice.
func (s *Set) CCW() []idspace.ID { return s.ccw }

// All returns each member once: first the clockwise side, then the remaining members of the
// counterclockwise side, each closest first.
func (s *Set) All() []idspace.ID { return s.Nearest(s.perSide) }

// Nearest returns the n closest members of each side, without duplicates, in the same order as All.
func (s *Set) Nearest(n int) []idspace.ID {
	all := make([]idspace.ID, 0, 2*min(n, s.perSide))
	all = append(all, s.cw[:min(n, len(s.cw))]...)
	for _, id := range s.ccw[:min(n, len(s.ccw))] {
		if !slices.Contains(all, id) {
			all = append(all, id)
		}
	}
	return all
}

// Has reports whether id is a member.
func (s *Set) Has(id idspace.ID) bool { return slices.Contains(s.cw, id) || slices.Contains(s.ccw, id) }

// Len returns the number of distinct members.
func (s *Set) Len() int {
	n := len(s.cw)
	for _, id := range s.ccw {
		if !slices.Contains(s.cw, id) {
			n++
		}
	}
	return n
}

// Suspected reports whether id is a suspected member.
func (s *Set) Suspected(id idspace.ID) bool { return slices.Contains(s.suspects, id) }

// Wraps reports whether every member is on both sides, which means that there are at most perSide
// members. It is true for an empty set.
func (s *Set) Wraps() bool { return s.Len() == len(s.cw) }

// Covers reports whether id lies within the range of the set: the arc from the farthest
// counterclockwise member through self to the farthest clockwise member. If the set is not full,
// the range is the whole ring. Unlike the covered span (see Covered), the range may contain unknown
// nodes.
func (s *Set) Covers(id idspace.ID) bool {
	n := len(s.cw)
	if s.Len() < 2*s.perSide {
		return true
	}
	return s.clockwise(id, s.cw[n-1]) <= 0 || s.counterclockwise(id, s.ccw[n-1]) <= 0
}
