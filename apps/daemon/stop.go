package daemon

import "sync"

// stopRequests holds the clients that wait for the daemon to release its state directory.
type stopRequests struct {
	begin func() // see Options.Stop

	mu       sync.Mutex
	waiting  []func()
	released bool
}

// Stop implements control.API.
func (a *api) Stop(released func()) {
	s := &a.d.stops
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.released {
		released()
		return
	}
	s.waiting = append(s.waiting, released)
	s.begin()
}

// respond tells the clients that the state directory is released. It is synchronous, because the
// process exits next.
func (s *stopRequests) respond() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, released := range s.waiting {
		released()
	}
	s.waiting = nil
	s.released = true
}
