package msgstream

import (
	"context"
	"sync"
	"time"
)

const (
	// handlerLease is how long a handler runs without a ping for its message, as on the routed path.
	handlerLease = 2 * time.Minute
	// renewInterval is the time between the pings for a message whose timeout exceeds handlerLease.
	renewInterval = 5 * time.Second
)

// leases cancels the handlers whose senders no longer wait. It is safe for concurrent use.
type leases struct {
	mu     sync.Mutex
	timers map[uint64]*time.Timer // by message ID
}

// grant returns a context that is canceled when the lease of m expires.
func (l *leases) grant(m Message) (lease context.Context, release func()) {
	if m.Timeout <= handlerLease {
		return context.Background(), func() {}
	}
	lease, cancel := context.WithCancel(context.Background())
	timer := time.AfterFunc(handlerLease, cancel)
	id := m.ID
	l.mu.Lock()
	defer l.mu.Unlock()
	l.timers[id] = timer
	return lease, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.timers, id)
		timer.Stop()
	}
}

// renew extends the lease of a message, and reports whether there is one.
func (l *leases) renew(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	timer := l.timers[id]
	if timer == nil || !timer.Stop() {
		return false
	}
	timer.Reset(handlerLease)
	return true
}
