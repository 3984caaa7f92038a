package pointers

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Tombstones are limited separately from live pointers, so that a server that has published and
// withdrawn its full quota can publish as much again. The withdrawal of a stored pointer is never
// refused: the tombstone replaces the pointer. A tombstone for an unknown pointer only guards
// against delayed copies, so it is stored only if there is space. When the tombstones exceed
// their limit, the oldest are deleted.

// forTombstones returns the maximum load of other servers' tombstones. l must be as configured,
// without defaults. The larger share of the default memory covers 500,000 tombstones.
func (l Limits) forTombstones() load {
	quarters := 1
	if l.Memory == 0 {
		quarters = 3
	}
	l = l.WithDefaults()
	return load{l.PerNode, l.Bytes / 2, Unlimited, l.Memory / 4 * quarters}
}

// queuedTombstone is an entry of Store.oldTombstones: a pointer and the sequence of the record that
// withdrew it.
type queuedTombstone struct {
	*Pointer
	sequence Sequence
}

// isCurrent reports whether this queue entry is still valid: its tombstone has been neither deleted
// nor replaced by a newer record.
func (t queuedTombstone) isCurrent() bool {
	return t.slice.held > 0 && t.State == Withdrawn && t.Sequence() == t.sequence
}

// admitsTombstone reports whether the limits admit a tombstone for a pointer that is not stored.
func (s *Store) admitsTombstone(d Deposit) bool {
	if d.Server.ID == s.self {
		return true
	}
	ofObject := 0
	for p := range s.objects.lookup(s.objects.hash(d.Key()), d.Key()) { // unordered: only counted
		if p.State == Withdrawn {
			ofObject++
		}
	}
	limit, fits := s.hasCapacity(d, load{})
	fits = (fits || limit == wire.Limit_LIMIT_SERVER) && s.quota.tombstones.memory < s.quota.tombstoneLimit.memory
	return fits && ofObject < s.quota.limits.PerObject && d.Server.tombstones < s.quota.limits.PerServer && s.quota.tombstones.pointers < s.quota.limits.PerNode
}

// limitTombstones deletes the oldest tombstones if there are too many. It deletes down to 7/8 of
// the limit, so that it runs rarely: every round of deletions makes neighbors resynchronize with
// this node.
func (s *Store) limitTombstones() {
	if limit := s.quota.tombstoneLimit; !s.quota.tombstones.within(limit) {
		limit = limit.plus(load{(limit.pointers + 7) / 8, limit.bytes / 8, 0, limit.memory / 8}, -1)
		for s.quota.tombstones.pointers > 1 && !s.quota.tombstones.within(limit) {
			if oldest := s.oldTombstones[0]; oldest.isCurrent() {
				s.drop(oldest.Pointer)
			}
			s.oldTombstones[0] = queuedTombstone{}
			s.oldTombstones = s.oldTombstones[1:]
		}
	}
	s.trimTombstones()
}

// trimTombstones removes the entries of deleted or replaced tombstones from s.oldTombstones, once
// such entries make up more than half of the list.
func (s *Store) trimTombstones() {
	if len(s.oldTombstones) > 2*s.quota.tombstones.pointers+maxIdleCapacity {
		s.oldTombstones = slices.DeleteFunc(s.oldTombstones, func(t queuedTombstone) bool { return !t.isCurrent() })
	}
}
