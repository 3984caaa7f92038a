package fanout

import (
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// silence has the servers that have not answered lately. The next message does not wait for them.
// They get it later, if they come back.
type silence struct {
	mu    sync.Mutex
	since map[idspace.ID]time.Time
}

// silenceAge is how long a server is not waited for. By then roots have forgotten a dead one.
const silenceAge = 2 * time.Minute

func (s *silence) has(id idspace.ID) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, ok := s.since[id]
	return ok && time.Since(at) < silenceAge
}

// note notes whether a server has answered.
func (s *silence) note(id idspace.ID, answered bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if answered {
		delete(s.since, id)
		return
	}
	for old, at := range s.since {
		if time.Since(at) >= silenceAge {
			delete(s.since, old)
		}
	}
	if s.since == nil {
		s.since = make(map[idspace.ID]time.Time)
	}
	s.since[id] = time.Now()
}
