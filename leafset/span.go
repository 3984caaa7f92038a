package leafset

import (
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// The covered span is an arc around self on which every live node is a member. Adding a member does
// not extend the span, because an unknown node may lie between two members that were learned from
// different sources. Only peers' claims about their own spans extend it.

// Claim is a peer's statement that it knows every live node on an arc around itself, its covered
// span.
type Claim struct {
	Of idspace.ID // the peer that makes the claim
	// Up and Down are the clockwise and counterclockwise ends of the peer's span. An end equals Of if
	// the span does not extend in that direction.
	Up, Down idspace.ID
	Named    []idspace.ID // every live node on the span except Of; may include other nodes
}

// Vouch uses the peer's claim c to extend the covered span, the arc on which every live node is a
// member. The span grows to the next member as long as c shows that no node lies in between.
func (s *Set) Vouch(c *Claim) {
	for s.up < len(s.cw) && c.empty(s.end(s.cw, s.up), s.cw[s.up]) {
		s.up++
		s.changes++
	}
	for s.down < len(s.ccw) && c.empty(s.ccw[s.down], s.end(s.ccw, s.down)) {
		s.down++
		s.changes++
	}
}

// end returns the ID at which the covered span ends on one side. members is the number of that
// side's members that lie on the span.
func (s *Set) end(side []idspace.ID, members int) idspace.ID {
	if members == 0 {
		return s.self
	}
	return side[members-1]
}

// empty reports whether the claim shows that no node lies strictly between a and b, going
// clockwise.
func (c *Claim) empty(a, b idspace.ID) bool {
	if !onArc(c.Down, c.Of, a, b) && !onArc(c.Of, c.Up, a, b) {
		return false
	}
	for _, id := range c.Named {
		if id != a && id != b && onArc(a, b, id, id) {
			return false
		}
	}
	return true
}

// Denies reports whether c implies that id is not alive: id lies on the claimed span, but c does
// not list it.
func (c *Claim) Denies(id idspace.ID) bool {
	covered := onArc(c.Down, c.Of, id, id) || onArc(c.Of, c.Up, id, id)
	return covered && id != c.Of && !slices.Contains(c.Named, id)
}

// onArc reports whether the clockwise arc from a to b is contained in the clockwise arc from lo to
// hi.
func onArc(lo, hi, a, b idspace.ID) bool {
	toA, toB, length := idspace.Clockwise(lo, a), idspace.Clockwise(lo, b), idspace.Clockwise(lo, hi)
	return idspace.Compare(toA, toB) <= 0 && idspace.Compare(toB, length) <= 0
}

// Doubt shortens the covered span to end before id. The span must contain no live node that is not
// a member, and id may be such a node.
func (s *Set) Doubt(id idspace.ID) {
	for s.up > 0 && s.clockwise(s.cw[s.up-1], id) >= 0 {
		s.up--
		s.changes++
	}
	for s.down > 0 && s.counterclockwise(s.ccw[s.down-1], id) >= 0 {
		s.down--
		s.changes++
	}
}

// VouchAll extends the covered span over all members. It is meant for simulations that fill the set
// from global knowledge.
func (s *Set) VouchAll() {
	s.up, s.down = len(s.cw), len(s.ccw)
	s.changes++
}

// Span returns how many members lie on the covered span, clockwise and counterclockwise. The
// covered span is the arc around this node in which no node is missing from the set, so it always
// contains the closest members of each side.
func (s *Set) Span() (up, down int) { return s.up, s.down }

// Complete reports whether every member is on the covered span.
func (s *Set) Complete() bool { return s.up == len(s.cw) && s.down == len(s.ccw) }

// Edge returns the member to query in order to extend the covered span. Of the sides that are not
// fully covered, it takes the one with fewer covered members. It returns the last covered member of
// that side, or the first member if none is covered. The set must not be Complete.
func (s *Set) Edge() idspace.ID {
	side, members := s.cw, s.up
	if s.up == len(s.cw) || (s.down < s.up && s.down < len(s.ccw)) {
		side, members = s.ccw, s.down
	}
	return side[max(members, 1)-1]
}

// Covered reports whether the clockwise arc from lo to hi lies on the covered span, so that every
// live node on the arc is a member. The arc must not contain self.
func (s *Set) Covered(lo, hi idspace.ID) bool {
	up, down := s.end(s.cw, s.up), s.end(s.ccw, s.down)
	onClockwiseSide := s.clockwise(hi, up) <= 0
	onCounterclockwiseSide := s.clockwise(lo, down) >= 0 && s.down > 0
	return s.coversRing() || onClockwiseSide || onCounterclockwiseSide
}

// coversRing reports whether the two ends of the span meet, so that it covers the whole ring.
func (s *Set) coversRing() bool {
	return s.up > 0 && s.down > 0 && s.clockwise(s.cw[s.up-1], s.ccw[s.down-1]) >= 0
}

// setSpan sets the ends of the covered span. The span then includes the members clockwise as far as
// the ID up, and counterclockwise as far as the ID down.
func (s *Set) setSpan(up, down idspace.ID) {
	s.up, s.down = 0, 0
	for s.up < len(s.cw) && s.clockwise(s.cw[s.up], up) <= 0 {
		s.up++
	}
	for s.down < len(s.ccw) && s.counterclockwise(s.ccw[s.down], down) <= 0 {
		s.down++
	}
}

// checkSpan returns an error if the span counts are out of range.
func (s *Set) checkSpan() error {
	if s.up < 0 || s.up > len(s.cw) || s.down < 0 || s.down > len(s.ccw) {
		return fmt.Errorf("span of %d up and %d down, of %d members on a side", s.up, s.down, len(s.cw))
	}
	return nil
}

// Reach sets the ends of the claimed span, c.Up and c.Down, from node counts. The span covers the
// first up nodes of c.Named clockwise from c.Of, and the first down nodes counterclockwise.
//
// Every peer knows its two adjacent nodes on the ring. So if receiver is adjacent to c.Of, the
// claim covers the gap between them even if the count is zero.
func (c *Claim) Reach(up, down int, receiver idspace.ID) {
	all := slices.Clone(c.Named)
	slices.SortFunc(all, func(a, b idspace.ID) int {
		return idspace.Compare(idspace.Clockwise(c.Of, a), idspace.Clockwise(c.Of, b))
	})
	if len(all) == 0 {
		return
	}
	if up == 0 && all[0] == receiver {
		up = 1
	}
	if down == 0 && all[len(all)-1] == receiver {
		down = 1
	}
	if up > 0 {
		c.Up = all[min(up, len(all))-1]
	}
	if down > 0 {
		c.Down = all[len(all)-min(down, len(all))]
	}
}
