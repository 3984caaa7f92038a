package overlay

import (
	"context"
	"errors"
	"time"

	"github.com/libp2p/go-libp2p/core/routing"
	"golang.org/x/sync/errgroup"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// A call's deadline is that of its context, or else DefaultTimeout. Submit passes it to the core,
// less a margin, and the core passes it to remote handlers. A call with several steps calls
// WithDefaultTimeout first, so that they share one deadline, and divides it with WithTimeFraction.

// DefaultTimeout is the timeout of a call whose context has no deadline.
const DefaultTimeout = 10 * time.Second

// MaxDeadlineMargin limits how much earlier than the caller's deadline the core times out. The
// margin lets the core's outcome, which is more informative than a context error, arrive in time.
const MaxDeadlineMargin = 100 * time.Millisecond

func deadlineMargin(timeout time.Duration) time.Duration { return min(MaxDeadlineMargin, timeout/10) }

// WithDefaultTimeout derives a context that has DefaultTimeout, unless ctx has its own deadline.
func WithDefaultTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return WithFallbackTimeout(ctx, DefaultTimeout)
}

// WithFallbackTimeout is like WithDefaultTimeout, for a call whose duration depends on its size.
func WithFallbackTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, d)
}

// Expiry returns when a call that begins now times out. That is when the core gives up.
func Expiry(ctx context.Context) time.Time {
	deadline, bounded := ctx.Deadline()
	if !bounded {
		deadline = time.Now().Add(DefaultTimeout)
	}
	return deadline.Add(-deadlineMargin(time.Until(deadline)))
}

// TimedOut reports whether a call with the given expiry has failed with err for lack of time.
func TimedOut(expiry time.Time, err error) bool {
	if err == nil || time.Now().Before(expiry) || errors.Is(err, context.Canceled) || errors.Is(err, ErrClosed) {
		return false
	}
	return isIndeterminate(err) || errors.Is(err, ErrBusy) || errors.Is(err, ErrIncomplete)
}

// WithTimeFraction returns a context that ends after a fraction of the time that ctx has left, or
// when the node stops.
func (n *Node) WithTimeFraction(ctx context.Context, fraction float64) (context.Context, context.CancelFunc) {
	ctx, cancel := job.WithCancelOf(ctx, n.Jobs.Context())
	deadline, ok := ctx.Deadline()
	if !ok {
		return ctx, cancel
	}
	ctx, stop := context.WithTimeout(ctx, time.Duration(fraction*float64(time.Until(deadline))))
	return ctx, func() {
		stop()
		cancel()
	}
}

// CallEach calls f with each of items, up to limit at a time, and waits for all calls.
func CallEach[T any](items []T, limit int, f func(T)) {
	var calls errgroup.Group
	calls.SetLimit(limit)
	for _, item := range items {
		calls.Go(func() error {
			f(item)
			return nil
		})
	}
	_ = calls.Wait() // always nil
}

// A Request builds a message for the core, given the call number and the deadline.
type Request func(env.Call, mono.Time) env.Local

// A Pending is a request that the core has accepted.
type Pending = p2p.Pending

// Do submits a request to the core and waits for its outcome. It applies DefaultTimeout and records
// a tracing span.
func (n *Node) Do(ctx context.Context, op string, id idspace.ID, request Request) (*env.Outcome, error) {
	return n.DoAndNotify(ctx, op, id, request, func() {})
}

// DoAndNotify is like Do, and calls submitted if and when the request is queued for the core.
func (n *Node) DoAndNotify(ctx context.Context, op string, id idspace.ID, request Request, submitted func()) (*env.Outcome, error) {
	return n.follow(ctx, op, id, request, submitted, func([]env.Replica) bool { return true })
}

// follow is like DoAndNotify, but passes intermediate lookup results to found. If found returns
// false, follow returns without an outcome.
func (n *Node) follow(ctx context.Context, op string, id idspace.ID, request Request, submitted func(), found func([]env.Replica) bool) (*env.Outcome, error) {
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = WithDefaultTimeout(ctx)
		defer cancel()
	}
	s := n.StartSpan(ctx, op, id)
	if s.IsRecording() {
		request = traced(request)
	}
	out, err := n.Complete(op, id, func() (*env.Outcome, error) {
		pending, err := n.Submit(ctx, request)
		if err != nil {
			return nil, err
		}
		submitted()
		return pending.Follow(ctx, func(replicas []env.Replica) bool {
			s.events.found(replicas)
			return found(replicas)
		})
	})
	s.End(out, err)
	return out, err
}

// Submit queues a request for the core, as soon as the node's state allows. ctx must have a
// deadline.
func (n *Node) Submit(ctx context.Context, request Request) (*Pending, error) {
	if err := n.Admit(ctx); err != nil {
		return nil, err
	}
	if routing.SubscribesToQueryEvents(ctx) {
		request = traced(request)
	}
	deadline, _ := ctx.Deadline()
	margin := deadlineMargin(time.Until(deadline))
	return n.P2P.Submit(ctx, func(c env.Call, until mono.Time) env.Local { return request(c, until.Add(-margin)) })
}

// Complete calls run, unless the node is closed. It converts run's error or unsuccessful outcome to
// an *OpError.
func (n *Node) Complete(op string, id idspace.ID, run func() (*env.Outcome, error)) (*env.Outcome, error) {
	if n.IsClosed() {
		return nil, &OpError{Op: op, ID: id, Err: ErrClosed}
	}
	out, err := run()
	switch {
	case errors.Is(err, p2p.ErrClosed):
		err = ErrClosed
	case err == nil && out != nil:
		err = OutcomeError(out)
	}
	if err != nil {
		return out, &OpError{Op: op, ID: id, Err: n.ExplainFailure(err)}
	}
	return out, nil
}

// ExplainFailure adds the cause to the timeout, unknown result or congestion of a client that has
// no live router.
func (n *Node) ExplainFailure(err error) error {
	if (isIndeterminate(err) || errors.Is(err, ErrBusy)) && n.P2P.LacksRouter() {
		return noRouterError{err}
	}
	return err
}
