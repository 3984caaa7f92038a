package pointers

import "slices"

// Tombstones have limits of their own: a server that has published and withdrawn a hundred
// thousand objects may publish as many again. No withdrawal of a held pointer is refused: the
// tombstone takes its place. If the pointer is not held, the tombstone only keeps late copies
// out, and is stored if there is room. When there are more than PerNode tombstones, or they take
// half of Bytes, the oldest are forgotten.

// datedTombstone is a pointer that became a tombstone by the record of a sequence.
type datedTombstone struct {
	*Pointer
	by Sequence
}

// remains reports whether the pointer is still this tombstone.
func (t datedTombstone) remains() bool {
	return t.slice.held > 0 && t.State == Withdrawn && t.Sequence() == t.by
}

// admitsTombstone reports whether there is room for the tombstone of a pointer that is not held.
func (s *Store) admitsTombstone(d Deposit) bool {
	if d.Server.ID == s.self {
		return true
	}
	ofObject := 0
	for p := range s.objects.under(s.objects.hash(d.Key()), d.Key()) { // unordered: counted
		if p.State == Withdrawn {
			ofObject++
		}
	}
	_, fits := s.hasRoom(d, load{})
	return fits && ofObject < s.limits.PerObject && d.Server.tombstones < s.limits.PerServer && s.tombstones.pointers < s.limits.PerNode
}

// limitTombstones forgets the oldest tombstones if there are too many. It removes an eighth of
// them at once, because neighbors have to compare what they hold after each time.
func (s *Store) limitTombstones() {
	if most := s.limits.PerNode; s.tombstones.pointers > most || s.tombstones.bytes > s.limits.Bytes/2 {
		for s.tombstones.pointers > 1 && (s.tombstones.pointers > most*7/8 || s.tombstones.bytes > s.limits.Bytes*7/16) {
			if oldest := s.oldTombstones[0]; oldest.remains() {
				s.drop(oldest.Pointer)
			}
			s.oldTombstones[0] = datedTombstone{}
			s.oldTombstones = s.oldTombstones[1:]
		}
	}
	s.trimTombstones()
}

// trimTombstones removes from the list those that are no tombstones any more, when they are half
// of it.
func (s *Store) trimTombstones() {
	if len(s.oldTombstones) > 2*s.tombstones.pointers+keptRoom {
		s.oldTombstones = slices.DeleteFunc(s.oldTombstones, func(t datedTombstone) bool { return !t.remains() })
	}
}
