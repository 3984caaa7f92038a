package leafset

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Contest describes where a new node would be inserted on a full side of the leaf set. The
// insertion would evict the farthest member of that side.
type Contest struct {
	Side []idspace.ID // current members, closest first; must not be retained or modified
	At   int          // index in Side that the new node would take
}

// Contests returns the sides on which inserting id would evict a member. It returns nil if the set
// is not full, because a member pushed off one side then remains on the other.
func (s *Set) Contests(id idspace.ID) (all []Contest) {
	if id == s.self || s.Has(id) || s.Len() < 2*s.perSide {
		return nil
	}
	if at, _ := slices.BinarySearchFunc(s.cw, id, s.clockwise); at < s.perSide {
		all = append(all, Contest{s.cw, at})
	}
	if at, _ := slices.BinarySearchFunc(s.ccw, id, s.counterclockwise); at < s.perSide {
		all = append(all, Contest{s.ccw, at})
	}
	return all
}
