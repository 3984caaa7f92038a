package p2p

import (
	"context"
	"sync"
	"time"
)

// lifetime counts the goroutines of a node. Close waits for all of them, and none can start
// after that.
type lifetime struct {
	ctx    context.Context // canceled when the node closes
	cancel context.CancelFunc

	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

func newLifetime() *lifetime {
	l := &lifetime{}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// enter counts the calling goroutine until it calls leave. It returns false if the node is
// closing.
func (l *lifetime) enter() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	l.wg.Add(1)
	return true
}

func (l *lifetime) leave() { l.wg.Done() }

// start runs f in a goroutine of the node. It returns false if the node is closing.
func (l *lifetime) start(f func()) bool {
	if !l.enter() {
		return false
	}
	go func() {
		defer l.leave()
		f()
	}()
	return true
}

// beginClose begins to close the node. It reports whether this is the first call.
func (l *lifetime) beginClose() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	first := !l.closed
	l.closed = true
	l.cancel()
	return first
}

// done returns a channel that is closed when the node begins to close.
func (l *lifetime) done() <-chan struct{} { return l.ctx.Done() }

// sleep waits for d. It returns false at once when ctx ends.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// wake puts a token into c, which has room for one, unless there is one already. It never blocks.
func wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
