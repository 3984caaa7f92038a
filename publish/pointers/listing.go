package pointers

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// A Listed describes a pointer for a person.
type Listed struct {
	Key
	Server  idspace.ID
	Latency time.Duration
	Left    time.Duration // until it expires
}

// scanFactor bounds the work of List: it examines this many entries for each that it may return.
const scanFactor = 100

// List describes up to limit live pointers of other servers, by object and then nearest first. more
// reports whether it may have omitted any. If key is nil, it lists all objects outside of runs.
func (s *Store) List(key *Key, now mono.Time, limit int) (listed []Listed, more bool) {
	candidates := s.All()
	if key != nil {
		candidates = slices.Values(s.withRuns(*key))
	} else {
		more = s.RunTable.Len() > 0
	}
	var some []*Pointer
	scanned := 0
	for p := range candidates {
		wanted := p.live(now) && p.Server.ID != s.self && !s.Barred.Has(p.Server.ID, p.Server.node)
		scanned++
		if scanned > scanFactor*limit || (wanted && len(some) == limit) {
			more = true
			break
		}
		if wanted {
			some = append(some, p)
		}
	}
	slices.SortFunc(some, compareByKey)
	for _, p := range some {
		listed = append(listed, Listed{p.Key(), p.Server.ID, p.Latency, p.Deadline().Sub(now)})
	}
	return listed, more
}
