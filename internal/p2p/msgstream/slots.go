package msgstream

import (
	"sync"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Slots limits the concurrent handlers of all inbound streams. No application gets more slots than
// remain free, and no sender more than half as many, so no sender can take all slots of an
// application. It is safe for concurrent use.
type Slots struct {
	limit int

	mu       sync.Mutex
	used     int
	bySender map[idspace.ID]int // no zeros
	byApp    map[string]int     // no zeros
}

// NewSlots returns limit free slots.
func NewSlots(limit int) *Slots {
	return &Slots{limit: limit, bySender: map[idspace.ID]int{}, byApp: map[string]int{}}
}

// TryAcquire takes a slot, and reports whether it could.
func (s *Slots) TryAcquire(sender idspace.ID, app string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if max(2*s.bySender[sender], s.byApp[app]) >= s.limit-s.used {
		return false
	}
	s.used++
	s.bySender[sender]++
	s.byApp[app]++
	return true
}

// Release returns a slot.
func (s *Slots) Release(sender idspace.ID, app string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.used--
	decrement(s.bySender, sender)
	decrement(s.byApp, app)
}

// Used returns the number of slots that are taken.
func (s *Slots) Used() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.used
}

func decrement[K comparable](counts map[K]int, k K) {
	counts[k]--
	if counts[k] == 0 {
		delete(counts, k)
	}
}
