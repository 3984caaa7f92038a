package p2p

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// calls are the requests whose outcome a caller waits for.
type calls struct {
	mu      sync.Mutex
	waiting map[env.Call]waiter
}

// waiter has the channels to the caller of a request.
type waiter struct {
	answer chan *env.Outcome
	found  chan *env.Found
}

// maxFound is how often a request may report results that its caller has not read yet. A locate
// sends at most three questions per root, and reports once per answer.
const maxFound = 64

func newCalls() *calls { return &calls{waiting: map[env.Call]waiter{}} }

// begin registers a new call under 64 random bits.
func (c *calls) begin() (env.Call, waiter) {
	w := waiter{answer: make(chan *env.Outcome, 1), found: make(chan *env.Found, maxFound)}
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

// end forgets a call. It returns the channel to its caller, nil if nobody waits.
func (c *calls) end(call env.Call) chan *env.Outcome {
	c.mu.Lock()
	defer c.mu.Unlock()
	answer := c.waiting[call].answer
	delete(c.waiting, call)
	return answer
}

// found reports results to the caller before the request has ended.
func (c *calls) found(f *env.Found) {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case c.waiting[f.Call].found <- f:
	default: // nobody waits, or the caller does not read
	}
}

// Asked is a request that the machines have got, and whose outcome is still to come.
type Asked struct {
	node   *Node
	call   env.Call
	waiter waiter
}

// Do gives the machines a request and waits for its outcome. The request gets the deadline of
// ctx, or Config.Timeout from now. When ctx is canceled, Do returns at once and the request is
// canceled.
func (n *Node) Do(ctx context.Context, request func(call env.Call, deadline mono.Time) env.Local) (*env.Outcome, error) {
	a, err := n.Ask(ctx, request)
	if err != nil {
		return nil, err
	}
	return a.Wait(ctx)
}

// Ask gives the machines a request. Requests that follow after Ask has returned reach them
// later. The caller must then call Wait or Follow.
func (n *Node) Ask(ctx context.Context, request func(call env.Call, deadline mono.Time) env.Local) (*Asked, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(n.cfg.Timeout)
	}
	call, waits := n.calls.begin()
	if n.mailbox.PutContext(ctx, localTask{request(call, n.clock.of(deadline))}) {
		return &Asked{n, call, waits}, nil
	}
	n.calls.end(call)
	return nil, cmp.Or(ctx.Err(), ErrClosed)
}

// Wait waits for the outcome.
func (a *Asked) Wait(ctx context.Context) (*env.Outcome, error) {
	return a.Follow(ctx, func([]env.Replica) bool { return true })
}

// Follow waits for the outcome, and calls found with all results that come before it, in the
// caller's goroutine. If found returns false, Follow cancels the request and returns no outcome.
func (a *Asked) Follow(ctx context.Context, found func([]env.Replica) bool) (*env.Outcome, error) {
	for {
		select {
		case some := <-a.waiter.found:
			if !found(some.Replicas) {
				a.cancel()
				return nil, nil
			}
		case out := <-a.waiter.answer:
			return a.last(out, found), nil
		case <-ctx.Done():
			a.cancel()
			select {
			case out := <-a.waiter.answer: // at the same moment
				return a.last(out, found), nil
			default:
				return nil, ctx.Err()
			}
		case <-a.node.jobs.Done():
			a.node.calls.end(a.call)
			return nil, ErrClosed
		}
	}
}

// cancel forgets the call and cancels the request.
func (a *Asked) cancel() {
	a.node.calls.end(a.call)
	a.node.cancel(a.call)
}

// last passes on the results that came just before the outcome. It returns the outcome, or nil if
// found returns false.
func (a *Asked) last(out *env.Outcome, found func([]env.Replica) bool) *env.Outcome {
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

// cancel tells the machines that nobody waits for a call any more. They learn it before they get
// the caller's next request, unless they are so busy that the caller would have to wait for
// that.
func (n *Node) cancel(call env.Call) {
	l := &env.Cancel{Call: call}
	if !n.mailbox.TryPut(localTask{l}) {
		n.jobs.Go(func() { n.post(l) })
	}
}
