package leafset

import "github.com/tapestry-dolr/tapestry/protocol/idspace"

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
