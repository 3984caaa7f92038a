package pointers

import (
	"cmp"
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// Find returns the pointer for key and server, in any state, or nil.
func (s *Store) Find(key Key, server idspace.ID) *Pointer {
	for p := range s.objects.lookup(s.objects.hash(key), key) {
		if p.Server.ID == server {
			return p
		}
	}
	return nil
}

// pointersOf returns all pointers for key, sorted by comparePointers.
func (s *Store) pointersOf(key Key) (list []*Pointer) {
	for p := range s.objects.lookup(s.objects.hash(key), key) { // unordered: sorted below
		list = append(list, p)
	}
	slices.SortFunc(list, comparePointers)
	return list
}

// Live returns up to limit live pointers for key, nearest first.
func (s *Store) Live(key Key, now mono.Time, limit int) []*Pointer {
	live := slices.DeleteFunc(s.withRuns(key), func(p *Pointer) bool { return !p.live(now) || s.Barred.Has(p.Server.ID, p.Server.node) })
	if s.RunTable.live > 0 { // Nothing is evicted from a run, so apply that limit here.
		limit = min(limit, s.quota.limits.PerObject)
	}
	return live[:min(len(live), limit)]
}

// Servers returns the live and the dead servers of key. more is true if the lists may be
// incomplete: the number of pointers for key is close to Limits.PerObject, so others may have been
// refused or evicted.
func (s *Store) Servers(key Key) (live, dead []*Server, more bool) {
	all := s.withRuns(key)
	for _, p := range all {
		if s.Barred.Has(p.Server.ID, p.Server.node) {
			continue
		}
		switch p.State {
		case Live:
			live = append(live, p.Server)
		case Dead:
			dead = append(dead, p.Server)
		}
	}
	return live, dead, 4*len(all) >= 3*s.quota.limits.PerObject
}

// Tombstones returns up to limit unexpired tombstones for key.
func (s *Store) Tombstones(key Key, now mono.Time, limit int) []*Pointer {
	withdrawn := slices.DeleteFunc(s.withRuns(key), func(p *Pointer) bool { return p.State != Withdrawn || p.Deadline() <= now })
	return withdrawn[:min(len(withdrawn), limit)]
}

// Len returns the number of pointers, including tombstones, pointers to dead servers and the
// objects of active runs.
func (s *Store) Len() int {
	return s.objects.len + s.RunTable.live + s.RunTable.own.Len()
}

// Cursor is a position in an iteration over all pointers. The iteration visits BatchTable.slices
// from last to first.
type Cursor struct {
	slices int        // number of slices not yet visited
	left   []*Pointer // unvisited pointers of the current slice
}

// NewCursor returns a cursor at the start of an iteration over all pointers.
func (s *Store) NewCursor() Cursor { return Cursor{slices: len(s.Batches.slices)} }

// Done reports whether the iteration is complete.
func (c Cursor) Done() bool { return c.slices == 0 && len(c.left) == 0 }

// Next advances c and returns the next pointer, or nil at the end. The store may be modified
// between calls. The iteration may then miss new pointers, but never one that stays in the store.
// This holds because it runs backward through BatchTable.slices, and a deletion moves only the
// last element, which has already been visited.
func (s *Store) Next(c *Cursor) *Pointer {
	for {
		for n := len(c.left) - 1; n >= 0; n-- {
			p := c.left[n]
			c.left[n] = nil
			// Skip pointers that were deleted after the cursor collected them.
			c.left = c.left[:n]
			if p.slice.held > 0 {
				return p
			}
		}
		c.slices = min(c.slices, len(s.Batches.slices))
		if c.slices == 0 {
			return nil
		}
		c.slices--
		c.left = s.Batches.slices[c.slices].appendTo(c.left)
	}
}

// All iterates over all pointers. The store must not be modified during the iteration.
func (s *Store) All() iter.Seq[*Pointer] {
	return func(yield func(*Pointer) bool) {
		for c := s.NewCursor(); ; {
			if p := s.Next(&c); p == nil || !yield(p) {
				return
			}
		}
	}
}

// Sorted returns all pointers, sorted by key and then nearest first.
func (s *Store) Sorted() []*Pointer {
	return slices.SortedFunc(s.All(), compareByKey)
}

func compareByKey(a, b *Pointer) int { return cmp.Or(a.Key().Compare(b.Key()), comparePointers(a, b)) }

// Stats summarizes the contents of a Store.
type Stats struct {
	Pointers int // including tombstones and pointers to dead servers
	Servers  int // excluding servers that have only tombstones
	Bytes    int // size of all pointer records and of other servers' node records
	// Memory is the estimated resident memory of other servers' pointers, without tombstones.
	Memory int
	// WithdrawnMemory is that of all tombstones and removals, including this node's own.
	WithdrawnMemory int
	// Used is the largest fraction of a limit on the total that these pointers use, without the
	// inactive runs that would be evicted for others.
	Used float64
	Counts
}

// Stats returns the store's current statistics.
func (s *Store) Stats() Stats {
	servers := 0
	for _, sv := range s.servers.byRef { // unordered: only counted
		hasOwnRuns := sv.ID == s.self && s.RunTable.own.Len() > 0
		if sv.held > sv.tombstones || sv.liveInRuns > 0 || hasOwnRuns {
			servers++
		}
	}
	q := &s.quota
	needed := q.limited().plus(s.RunTable.idleLoad(), -1)
	fraction := func(used, limit int) float64 { return float64(used) / float64(limit) }
	return Stats{
		Pointers: s.Len(), Servers: servers, Bytes: q.bytes, Memory: q.others.memory, Counts: q.counts,
		WithdrawnMemory: q.tombstones.memory + q.ownTombstones.memory + s.RunTable.removalMemory(),
		Used:            max(fraction(needed.memory, q.limits.Memory), fraction(needed.pointers, q.limits.PerNode), fraction(needed.bytes, q.limits.Bytes)),
	}
}
