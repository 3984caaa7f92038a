package job

import (
	"context"
	"sync"
)

// A Group is a set of goroutines that stop together. Unlike with a sync.WaitGroup, starting a
// goroutine may race with stopping the group: the goroutine is either waited for or never started.
type Group struct {
	ctx    context.Context
	cancel context.CancelFunc

	mu      sync.Mutex // orders Enter with Cancel
	running sync.WaitGroup
}

// NewGroup returns an empty group.
func NewGroup() *Group {
	g := &Group{}
	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

// Context returns a context that is canceled when the group is.
func (g *Group) Context() context.Context { return g.ctx }

// Done returns a channel that is closed when the group is canceled.
func (g *Group) Done() <-chan struct{} { return g.ctx.Done() }

// Go runs f in a new goroutine of the group. If the group is canceled, it returns false and does
// not run f.
func (g *Group) Go(f func()) bool {
	if !g.Enter() {
		return false
	}
	go func() {
		defer g.Leave()
		f()
	}()
	return true
}

// Spawn is like Go, and passes the group's context to f.
func (g *Group) Spawn(f func(context.Context)) bool { return g.Go(func() { f(g.ctx) }) }

// Enter adds the calling goroutine to the group until it calls Leave. If the group is canceled, it
// returns false and the caller must not call Leave.
func (g *Group) Enter() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ctx.Err() != nil {
		return false
	}
	g.running.Add(1)
	return true
}

// Leave undoes a successful Enter.
func (g *Group) Leave() { g.running.Done() }

// Cancel cancels the group's context without waiting for its goroutines. It reports whether this
// was the first call.
func (g *Group) Cancel() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	first := g.ctx.Err() == nil
	g.cancel()
	return first
}

// Stop cancels the group and waits for its goroutines. It is idempotent.
func (g *Group) Stop() {
	g.Cancel()
	g.running.Wait()
}

// WithCancelOf returns a copy of ctx that is also canceled when other is done.
func WithCancelOf(ctx, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	if other.Err() != nil {
		cancel()
	}
	stop := context.AfterFunc(other, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}
