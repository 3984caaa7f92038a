package job

import "context"

// A Mutex is a lock that may be held during I/O. Unlike with a sync.Mutex, waiting for it can be
// canceled, and does not stop the clock of a synctest bubble.
type Mutex chan struct{}

// NewMutex returns an unlocked Mutex.
func NewMutex() Mutex { return make(Mutex, 1) }

// Lock locks m.
func (m Mutex) Lock() { m <- struct{}{} }

// LockContext locks m. It fails only if ctx is done while m is held by another.
func (m Mutex) LockContext(ctx context.Context) error {
	select {
	case m <- struct{}{}:
		return nil
	default:
	}
	select {
	case m <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Unlock unlocks m.
func (m Mutex) Unlock() { <-m }
