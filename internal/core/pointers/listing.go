package pointers

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// A Listed describes a pointer for a person.
type Listed struct {
	Key
	Server  idspace.ID
	Latency time.Duration
	Left    time.Duration // until it expires
}

// List describes the live pointers of other servers, by object and then nearest first. It looks at
// no more than limit pointers, and more reports whether it has omitted any. If key is nil, it lists
// all objects except those of runs.
func (s *Store) List(key *Key, now mono.Time, limit int) (listed []Listed, more bool) {
	var some []*Pointer
	if key != nil {
		some = s.Live(*key, now, limit+1)
	} else {
		for p := range s.All() {
			if some = append(some, p); len(some) > limit {
				break
			}
		}
		more = s.RunTable.Len() > 0
	}
	more = more || len(some) > limit
	some = slices.DeleteFunc(some[:min(len(some), limit)], func(p *Pointer) bool { return !p.live(now) || p.Server.ID == s.self })
	slices.SortFunc(some, func(a, b *Pointer) int {
		return cmp.Or(idspace.Compare(a.GUID(), b.GUID()), cmp.Compare(a.Key().App, b.Key().App), comparePointers(a, b))
	})
	for _, p := range some {
		listed = append(listed, Listed{p.Key(), p.Server.ID, p.Latency, p.Deadline().Sub(now)})
	}
	return listed, more
}
