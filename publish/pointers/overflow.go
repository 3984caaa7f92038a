package pointers

import (
	"github.com/tapestry-dolr/tapestry/protocol/lease"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

const (
	// OverflowTTL is how long a pointer may remain missing after Limits.PerObject has displaced it. A
	// holder requests it again at the first refresh after lease.TTL, and that refresh may be lost.
	OverflowTTL = lease.TTL + 2*lease.SlowRatePeriods*lease.Period
	// maxOverflows is the size of one generation of overflows.
	maxOverflows = 1 << 14
)

// overflows records until when objects may lack pointers because of Limits.PerObject. It keeps two
// generations, which bounds its size.
type overflows struct {
	current, previous map[Key]mono.Time
}

func (o *overflows) add(key Key, now mono.Time) {
	if o.current == nil || len(o.current) == maxOverflows {
		o.previous, o.current = o.current, make(map[Key]mono.Time)
	}
	o.current[key] = now.Add(OverflowTTL)
}

// Overflowed reports whether servers of key may be missing because of Limits.PerObject. That
// includes an object exactly at the limit, because earlier hops drop the excess too.
func (s *Store) Overflowed(key Key, now mono.Time) bool {
	live, dead, _ := s.Servers(key)
	return len(live)+len(dead) >= s.quota.limits.PerObject || max(s.overflows.current[key], s.overflows.previous[key]) > now
}
