package pointers

import (
	"cmp"
	"iter"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// Find returns the pointer to a server of key, whatever its state; nil if there is none.
func (s *Store) Find(key Key, server idspace.ID) *Pointer {
	for p := range s.objects.under(s.objects.hash(key), key) {
		if p.Server.ID == server {
			return p
		}
	}
	return nil
}

// of lists the pointers of key, nearest first.
func (s *Store) of(key Key) (list []*Pointer) {
	for p := range s.objects.under(s.objects.hash(key), key) { // unordered: sorted below
		list = append(list, p)
	}
	slices.SortFunc(list, nearer)
	return list
}

// Live returns up to most live pointers of key, nearest first.
func (s *Store) Live(key Key, now mono.Time, most int) []*Pointer {
	live := slices.DeleteFunc(s.of(key), func(p *Pointer) bool { return !p.live(now) })
	return live[:min(len(live), most)]
}

// Servers lists the servers of key, and those that seem dead. More is set if this node has, or had
// until a moment ago, about as many pointers of key as it may: then there may be other servers.
func (s *Store) Servers(key Key) (live, dead []*Server, more bool) {
	all := s.of(key)
	for _, p := range all {
		switch p.State {
		case Live:
			live = append(live, p.Server)
		case Dead:
			dead = append(dead, p.Server)
		}
	}
	return live, dead, 4*len(all) >= 3*s.limits.PerObject
}

// Tombstones returns up to most withdrawn pointers of key.
func (s *Store) Tombstones(key Key, now mono.Time, most int) []*Pointer {
	withdrawn := slices.DeleteFunc(s.of(key), func(p *Pointer) bool { return p.State != Withdrawn || p.Deadline() <= now })
	return withdrawn[:min(len(withdrawn), most)]
}

// Len is the number of pointers, tombstones and hidden ones included.
func (s *Store) Len() int { return s.objects.len }

// Cursor is a position in a walk over all pointers, from the last slice to the first.
type Cursor struct {
	slices int        // how many of Store.slices are left
	left   []*Pointer // of the slice after these
}

// End is where a walk over all pointers begins.
func (s *Store) End() Cursor { return Cursor{slices: len(s.slices)} }

// Done reports whether no pointer is left.
func (c Cursor) Done() bool { return c.slices == 0 && len(c.left) == 0 }

// Before returns the next pointer of a walk, nil at its end. The store may change during the
// walk. When a slice is removed, the last one takes its place, where the walk has been: so the
// walk misses no pointer that stays, but may miss new ones.
func (s *Store) Before(c *Cursor) *Pointer {
	for {
		for n := len(c.left) - 1; n >= 0; n-- {
			p := c.left[n]
			c.left[n] = nil
			if c.left = c.left[:n]; p.slice.held > 0 { // otherwise it was removed
				return p
			}
		}
		if c.slices = min(c.slices, len(s.slices)); c.slices == 0 {
			return nil
		}
		c.slices--
		c.left = s.slices[c.slices].appendTo(c.left)
	}
}

// All lists the pointers. None may be added or removed meanwhile.
func (s *Store) All() iter.Seq[*Pointer] {
	return func(yield func(*Pointer) bool) {
		for c := s.End(); ; {
			if p := s.Before(&c); p == nil || !yield(p) {
				return
			}
		}
	}
}

// Sorted lists all pointers by key, then nearest first.
func (s *Store) Sorted() []*Pointer {
	return slices.SortedFunc(s.All(), func(a, b *Pointer) int { return cmp.Or(a.Key().Compare(b.Key()), nearer(a, b)) })
}

// Stats is a store in numbers.
type Stats struct {
	Pointers int // tombstones and hidden ones included
	Servers  int // without those that have only tombstones
	Bytes    int // of signed records: of pointers, and of servers but this node
	Counts
}

// Stats returns the store in numbers.
func (s *Store) Stats() Stats {
	servers := 0
	for _, sv := range s.servers { // unordered: counted
		if sv.withoutTombstones() > 0 {
			servers++
		}
	}
	return Stats{Pointers: s.Len(), Servers: servers, Bytes: s.bytes, Counts: s.counts}
}
