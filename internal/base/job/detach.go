package job

import (
	"context"
	"sync"
	"time"
)

// A Detacher runs tasks that cannot be interrupted, such as disk writes, for callers that have a
// deadline. A task is detached once its caller has stopped waiting for it.
//
// No task starts while a detached one is running. So a caller's tasks take effect in order, and
// there are never more goroutines than there have been concurrent callers. The zero value is ready
// to use.
type Detacher struct {
	mu       sync.Mutex
	detached []chan struct{} // each is closed when its task ends
}

// Do runs task in a goroutine, and waits for it until grace after ctx is done. If the error is not
// nil, it is that of ctx, and the task either never starts or is detached.
func (d *Detacher) Do(ctx context.Context, grace time.Duration, task func()) error {
	if err := d.Wait(ctx); err != nil {
		return err
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		task()
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
	}
	select {
	case <-done:
		return nil
	case <-time.After(grace):
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.detached = append(d.detached, done)
	return ctx.Err()
}

// Wait waits until no detached task is running. It fails only if ctx is done while one is.
func (d *Detacher) Wait(ctx context.Context) error {
	for done := d.oldest(); done != nil; done = d.oldest() {
		select {
		case <-done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// oldest returns the channel of the oldest detached task that is running, or nil.
func (d *Detacher) oldest() <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(d.detached) > 0 {
		select {
		case <-d.detached[0]:
			d.detached = d.detached[1:]
		default:
			return d.detached[0]
		}
	}
	return nil
}
