package p2p

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p/mailbox"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// calls tracks the pending requests whose callers are waiting for an outcome. The state
// machine learns of every request that its caller abandons.
type calls struct {
	mailbox *mailbox.Mailbox[task]
	jobs    *job.Group
	clock   clock
	timeout time.Duration // see Config.Timeout

	mu      sync.Mutex
	waiting map[env.Call]waiter
}

// waiter holds the channels on which the caller of a request receives results.
type waiter struct {
	outcome chan *env.Outcome
	found   chan *env.Found // nil for a message, which has no partial results
}

// maxFound is the number of unread partial results that are buffered per request. A lookup sends at
// most three queries per root and reports one partial result per response.
const maxFound = 64

func newCalls(m *mailbox.Mailbox[task], jobs *job.Group, c clock, timeout time.Duration) *calls {
	return &calls{mailbox: m, jobs: jobs, clock: c, timeout: timeout, waiting: map[env.Call]waiter{}}
}

func (c *calls) len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.waiting)
}

// begin registers a new call with a random, non-zero 64-bit ID.
func (c *calls) begin() (env.Call, waiter) {
	w := waiter{outcome: make(chan *env.Outcome, 1)}
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		call := env.Call(rand.Uint64())
		if _, taken := c.waiting[call]; !taken && call != 0 {
			c.waiting[call] = w
			return call, w
		}
	}
}

// end unregisters a call. It returns the channel for the outcome, or nil if the call is unknown.
func (c *calls) end(call env.Call) chan *env.Outcome {
	c.mu.Lock()
	defer c.mu.Unlock()
	outcome := c.waiting[call].outcome
	delete(c.waiting, call)
	return outcome
}

// found passes a partial result to the caller. It never blocks.
func (c *calls) found(f *env.Found) {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case c.waiting[f.Call].found <- f:
	default: // The call is unknown, or its buffer is full.
	}
}

// Pending is a request that has been submitted to the state machine and has no outcome yet.
type Pending struct {
	calls  *calls
	call   env.Call
	waiter waiter
}

// Do submits a request to the state machine and waits for its outcome. The request's deadline is
// that of ctx, or Config.Timeout from now if ctx has none. If ctx is canceled, Do cancels the
// request and returns immediately.
func (n *Node) Do(ctx context.Context, request func(call env.Call, deadline mono.Time) env.Local) (*env.Outcome, error) {
	a, err := n.Submit(ctx, request)
	if err != nil {
		return nil, err
	}
	return a.Wait(ctx)
}

// Submit submits a request to the state machine without waiting for the outcome. Requests submitted
// after Submit returns are processed after this one. The caller must call Wait or Follow on the
// result.
func (n *Node) Submit(ctx context.Context, request func(call env.Call, deadline mono.Time) env.Local) (*Pending, error) {
	return n.calls.submit(ctx, request)
}

func (c *calls) submit(ctx context.Context, request func(call env.Call, deadline mono.Time) env.Local) (*Pending, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(c.timeout)
	}
	call, w := c.begin()
	l := request(call, c.clock.of(deadline))
	if _, isMessage := l.(*env.SendRequest); !isMessage {
		w.found = make(chan *env.Found, maxFound)
		c.mu.Lock()
		c.waiting[call] = w
		c.mu.Unlock()
	}
	if c.mailbox.PutContext(ctx, localTask{l}) {
		return &Pending{c, call, w}, nil
	}
	c.end(call)
	return nil, cmp.Or(ctx.Err(), ErrClosed)
}

// Wait waits for the outcome.
func (a *Pending) Wait(ctx context.Context) (*env.Outcome, error) {
	return a.Follow(ctx, func([]env.Replica) bool { return true })
}

// Follow waits for the outcome. Meanwhile it calls found, in the caller's goroutine, with each
// partial result. If found returns false, Follow cancels the request and returns nil, nil.
func (a *Pending) Follow(ctx context.Context, found func([]env.Replica) bool) (*env.Outcome, error) {
	for {
		select {
		case some := <-a.waiter.found:
			if !found(some.Replicas) {
				a.cancel()
				return nil, nil
			}
		case out := <-a.waiter.outcome:
			return a.drain(out, found), nil
		case <-ctx.Done():
			a.cancel()
			select {
			case out := <-a.waiter.outcome: // Prefer an outcome that arrived at the same time.
				return a.drain(out, found), nil
			default:
				return nil, ctx.Err()
			}
		case <-a.calls.jobs.Done():
			a.calls.end(a.call)
			return nil, ErrClosed
		}
	}
}

// cancel unregisters the call and cancels the request.
func (a *Pending) cancel() {
	a.calls.end(a.call)
	a.calls.cancel(a.call)
}

// drain passes the buffered partial results to found. It returns out, or nil if found returns
// false.
func (a *Pending) drain(out *env.Outcome, found func([]env.Replica) bool) *env.Outcome {
	for {
		select {
		case some := <-a.waiter.found:
			if !found(some.Replicas) {
				return nil
			}
		default:
			return out
		}
	}
}

// cancel notifies the state machine that a call was abandoned, without blocking. The notification
// precedes the caller's next request unless the mailbox is full.
func (c *calls) cancel(call env.Call) {
	l := &env.Cancel{Call: call}
	if !c.mailbox.TryPut(localTask{l}) {
		c.jobs.Go(func() { c.mailbox.Put(localTask{l}) })
	}
}
