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
	mu   sync.Mutex
	byID map[uint64]lease
}

type lease struct {
	cancel context.CancelFunc
	expiry *time.Timer // nil if the message's timeout comes first
}

// grant starts the handler of m, and reports whether it did. The handler must call release.
func (l *leases) grant(m Message, h Handler, reply func(*Reply)) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	granted := lease{cancel: h.Start(m, reply)}
	if granted.cancel == nil {
		return false
	}
	if m.Timeout > handlerLease {
		granted.expiry = time.AfterFunc(handlerLease, granted.cancel)
	}
	l.byID[m.ID] = granted
	return true
}

// release ends the lease of a message, and cancels its handler if that still runs.
func (l *leases) release(id uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	ended, ok := l.byID[id]
	if ok {
		delete(l.byID, id)
		ended.cancel()
	}
	if ended.expiry != nil {
		ended.expiry.Stop()
	}
}

// renew extends the lease of a message, and reports whether there is one.
func (l *leases) renew(id uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	timer := l.byID[id].expiry
	if timer == nil || !timer.Stop() {
		return false
	}
	timer.Reset(handlerLease)
	return true
}
