package leafset

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// clockwise compares two nodes by their clockwise ring distance from self. The method
// counterclockwise does the same for the other direction.
func (s *Set) clockwise(a, b idspace.ID) int {
	return idspace.Compare(idspace.Clockwise(s.self, a), idspace.Clockwise(s.self, b))
}

func (s *Set) counterclockwise(a, b idspace.ID) int {
	return idspace.Compare(idspace.Clockwise(a, s.self), idspace.Clockwise(b, s.self))
}

// Wants reports whether Insert would accept id.
func (s *Set) Wants(id idspace.ID) bool {
	fits := len(s.cw) < s.perSide || len(s.ccw) < s.perSide ||
		s.clockwise(id, s.cw[len(s.cw)-1]) < 0 || s.counterclockwise(id, s.ccw[len(s.ccw)-1]) < 0
	return fits && id != s.self && !s.Has(id)
}

// Insert adds id if there is room or id is closer than the farthest member of a side. evicted lists
// the members that no longer fit on either side.
func (s *Set) Insert(id idspace.ID) (evicted []idspace.ID, ok bool) {
	if !s.Wants(id) {
		return nil, false
	}
	before, up, down := s.All(), s.end(s.cw, s.up), s.end(s.ccw, s.down)
	s.arrange(append(append(make([]idspace.ID, 0, len(before)+1), before...), id))
	s.setSpan(up, down) // keep the ends of the covered span where they were
	s.noteMoved(id)
	for _, member := range before {
		if !s.Has(member) {
			evicted = append(evicted, member)
			s.noteMoved(member)
			s.SetState(member, Alive)
		}
	}
	return evicted, true
}

// Remove removes a node that may still be alive, and reports whether it was a member. The covered
// span must not contain a live non-member, so it is shortened to end before the node. A member of
// the other side may fill the free position.
func (s *Set) Remove(id idspace.ID) bool {
	s.Doubt(id)
	return s.Bury(id)
}

// Bury removes a dead node and reports whether it was a member. Unlike Remove, it does not shorten
// the covered span, because every live node on the span is still a member.
func (s *Set) Bury(id idspace.ID) bool {
	if !s.Has(id) {
		return false
	}
	up, down := s.end(s.cw, s.up), s.end(s.ccw, s.down)
	s.SetState(id, Alive)
	s.noteMoved(id)
	members := s.All()
	s.arrange(slices.DeleteFunc(members, func(m idspace.ID) bool { return m == id }))
	s.setSpan(up, down)
	return true
}

// arrange rebuilds both sides from members. It reorders the members slice.
func (s *Set) arrange(members []idspace.ID) {
	n := min(len(members), s.perSide)
	s.changes++
	s.turns++
	slices.SortFunc(members, idspace.Compare)
	next, _ := slices.BinarySearchFunc(members, s.self, idspace.Compare)
	members = slices.Concat(members[next:], members[:next]) // rotate into clockwise order from self
	s.cw = slices.Clone(members[:n])
	slices.Reverse(members)
	s.ccw = slices.Clone(members[:n])
}

// SetState marks a member as alive or suspect. Its position does not change.
func (s *Set) SetState(id idspace.ID, state State) {
	at := slices.Index(s.suspects, id)
	switch {
	case state == Suspect && at < 0 && s.Has(id):
		s.suspects = append(s.suspects, id)
		s.changes++
	case state == Alive && at >= 0:
		s.suspects = slices.Delete(s.suspects, at, at+1)
		s.changes++
	}
}

// Changes returns a counter that increases whenever the state that Check inspects changes.
func (s *Set) Changes() uint64 { return s.changes }

// Check returns an error for the first violated invariant, or nil if all hold.
func (s *Set) Check() error {
	members := s.All()
	n := min(len(members), s.perSide)
	if len(s.cw) != n || len(s.ccw) != n {
		return fmt.Errorf("%d members, but %d clockwise and %d counterclockwise, want %d", len(members), len(s.cw), len(s.ccw), n)
	}
	if s.Has(s.self) {
		return fmt.Errorf("%v is a member of its own leaf set", s.self)
	}
	for i, id := range s.suspects {
		if !s.Has(id) || slices.Contains(s.suspects[:i], id) {
			return fmt.Errorf("suspect %v is not a member or appears twice", id)
		}
	}
	slices.SortFunc(members, s.clockwise)
	if !slices.Equal(s.cw, members[:n]) {
		return fmt.Errorf("clockwise %v, want %v", s.cw, members[:n])
	}
	slices.Reverse(members)
	if !slices.Equal(s.ccw, members[:n]) {
		return fmt.Errorf("counterclockwise %v, want %v", s.ccw, members[:n])
	}
	return s.checkSpan()
}

// String formats the set on one line in ring order. Self is shown as "|", and suspects are marked
// with "?".
func (s *Set) String() string {
	var b strings.Builder
	for _, id := range slices.Backward(s.ccw) {
		b.WriteString(s.name(id) + " ")
	}
	b.WriteByte('|')
	for _, id := range s.cw {
		b.WriteString(" " + s.name(id))
	}
	return b.String()
}

func (s *Set) name(id idspace.ID) string {
	if s.Suspected(id) {
		return id.Short() + "?"
	}
	return id.Short()
}
