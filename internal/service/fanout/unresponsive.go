package fanout

import (
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// An unresponsiveSet holds the servers that recently failed to answer. Send does not wait for them;
// the repair loop delivers their messages if they recover.
type unresponsiveSet struct {
	mu    sync.Mutex
	since map[idspace.ID]time.Time
}

// unresponsiveTTL is how long a server stays in the set. By then the roots have dropped a dead
// server.
const unresponsiveTTL = 2 * time.Minute

func (s *unresponsiveSet) has(id idspace.ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, ok := s.since[id]
	return ok && time.Since(at) < unresponsiveTTL
}

// record removes a server from the set if it answered, and adds it otherwise.
func (s *unresponsiveSet) record(id idspace.ID, answered bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if answered {
		delete(s.since, id)
		return
	}
	for old, at := range s.since {
		if time.Since(at) >= unresponsiveTTL {
			delete(s.since, old)
		}
	}
	if s.since == nil {
		s.since = make(map[idspace.ID]time.Time)
	}
	s.since[id] = time.Now()
}
