package leafset

import (
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// The covered span is an arc around self on which every live node is a member. Adding a member does
// not extend the span, because an unknown node may lie between two members that were learned from
// different sources. Only peers' claims about their own spans extend it.

// Claim is a peer's statement of its own covered span.
type Claim struct {
	Of idspace.ID // the peer that makes the claim
	// Up and Down are the clockwise and counterclockwise ends of the peer's span. An end equals Of if
	// the span does not extend in that direction.
	Up, Down idspace.ID
	Named    []idspace.ID // every live node on the span except Of; may include other nodes
}

// Vouch extends the covered span, one member at a time, across each gap that c shows to be empty.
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

// end returns the end of the span on one side, given the number of that side's members that are
// covered.
func (s *Set) end(side []idspace.ID, members int) idspace.ID {
	if members == 0 {
		return s.self
	}
	return side[members-1]
}

// empty reports whether c shows that there is no node strictly between a and b, going clockwise.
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

// Doubt cuts off the covered span before id, because id may be a live node that is not a member.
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

// Span returns the number of members on the covered span, clockwise and counterclockwise. These are
// always the closest members of each side.
func (s *Set) Span() (up, down int) { return s.up, s.down }

// Complete reports whether every member is on the covered span.
func (s *Set) Complete() bool { return s.up == len(s.cw) && s.down == len(s.ccw) }

// Edge returns the member to ask in order to extend the covered span. It is the last covered member
// on the shorter incomplete side, or that side's first member if none is covered. The set must not
// be Complete.
func (s *Set) Edge() idspace.ID {
	side, members := s.cw, s.up
	if s.up == len(s.cw) || s.down < s.up && s.down < len(s.ccw) {
		side, members = s.ccw, s.down
	}
	return side[max(members, 1)-1]
}

// Covered reports whether the clockwise arc from lo to hi lies on the covered span, so that every
// live node on the arc is a member. The arc must not contain self.
func (s *Set) Covered(lo, hi idspace.ID) bool {
	up, down := s.end(s.cw, s.up), s.end(s.ccw, s.down)
	return s.coversRing() || s.clockwise(hi, up) <= 0 || s.clockwise(lo, down) >= 0 && s.down > 0
}

// coversRing reports whether the two ends of the span meet, so that it covers the whole ring.
func (s *Set) coversRing() bool {
	return s.up > 0 && s.down > 0 && s.clockwise(s.cw[s.up-1], s.ccw[s.down-1]) >= 0
}

// setSpan sets the covered span to the members from self clockwise to up and counterclockwise to
// down, inclusive.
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

// Reach sets c.Up and c.Down from counts: the span covers the first up nodes of c.Named clockwise
// from c.Of, and the first down nodes counterclockwise. Even a peer with an empty span knows its
// adjacent nodes, so if receiver is adjacent to c.Of, the claim always covers the gap between them.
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
