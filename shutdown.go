package tapestry

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/service/endpoint"
)

// Shutdown stops the node gracefully, so that a rolling restart fails no request. In order, it
//
//  1. withdraws the node's objects, as [Node.Drain] does;
//  2. waits for the handlers, the stream handlers and this node's own calls that are running;
//  3. resigns all leaderships and hands over the data stored for others;
//  4. leaves the overlay, and closes the node.
//
// If ctx has a deadline, the first two steps get two thirds of the time. Without one, Shutdown
// waits for stream handlers indefinitely, like http.Server.Shutdown. The error describes the steps
// that were cut short. In any case the node is closed when Shutdown returns.
//
// Shutdown must not be called from a handler.
func (n *Node) Shutdown(ctx context.Context) error {
	var errs []error
	var streamsErr error
	switch n.State() {
	case StateClosed:
		return &OpError{Op: "shutdown", Err: ErrClosed}
	case StateActive, StateDraining:
		work, cancel := n.withTimeFraction(ctx, 2.0/3)
		_, err := n.Drain(work)
		errs = append(errs, err, n.finishRequests(work))
		streamsErr = unfinished(work, n.overlay.AwaitStreams(work)+endpoint.Of(n).AwaitLocalSessions(work), "streams")
		cancel()
		fallthrough
	case StateJoining:
		if err := n.leave(ctx, false); !errors.Is(err, ErrLeft) {
			errs = append(errs, err)
		}
	}
	n.overlay.RefuseStreams()
	if streamsErr == nil { // Streams that name this node, and not an object, have been accepted until now.
		streamsErr = unfinished(ctx, n.overlay.AwaitStreams(ctx), "streams")
	}
	if err := errors.Join(append(errs, streamsErr, n.Close())...); err != nil {
		return &OpError{Op: "shutdown", Err: err}
	}
	return nil
}

// Leave removes the node from the overlay gracefully, within ctx's deadline. It waits up to two
// seconds for running handlers and calls. It then resigns all leaderships, hands over the data
// stored for others, withdraws the node's objects and notifies the neighbors. Even if Leave returns
// an error, the node has left and can only be closed. [Node.Shutdown] waits longer, and also for
// streams.
//
// Leave does not remove objects from the datastore, so the node republishes them after a restart.
// Use [Node.UnpublishObject] to withdraw an object permanently.
func (n *Node) Leave(ctx context.Context) error {
	if err := n.leave(ctx, true); err != nil {
		return &OpError{Op: "leave", Err: err}
	}
	return nil
}

const (
	// leaveWait bounds how long Leave waits for handlers, one of which may be its caller.
	leaveWait = 2 * time.Second
	// flushTimeout is how long a node that has left waits for its last replies to be acknowledged.
	flushTimeout = time.Second
)

// leave implements Leave. If finish is false, the caller has already waited for running requests.
func (n *Node) leave(ctx context.Context, finish bool) error {
	ctx, cancel := withDefaultTimeout(ctx)
	defer cancel()
	ctx, cancel = job.WithCancelOf(ctx, n.background.Context())
	defer cancel()
	state := n.State()
	switch {
	case state == StateNew:
		return ErrNotJoined
	case !n.life.joins.Cancel(): // Another call of Leave, or Close, came first.
		n.life.await(ctx, func(s State) bool { return s >= StateLeft })
		return n.life.stopError()
	}
	defer n.stopServices()
	defer n.life.update(func(f *lifeFacts) { f.left = true })
	n.stopPublishing()
	n.life.joins.Stop()
	n.overlay.FreezeMode()
	waitCtx := ctx
	if finish {
		half, cancel := n.withTimeFraction(ctx, 0.5)
		defer cancel()
		waitCtx, cancel = context.WithTimeout(half, leaveWait)
		defer cancel()
		_ = n.finishRequests(waitCtx) // They may still finish while the node leaves.
	}
	withdrawCtx, cancel := n.withTimeFraction(ctx, 0.25)
	defer cancel()
	n.catalogs.Withdraw(withdrawCtx)
	err := errors.Join(n.handOver(ctx), n.leaveOverlay(ctx, state))
	// Messages to a key have been arriving until now, because this node was the key's root.
	n.overlay.AwaitHandlers(waitCtx)
	flush, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	n.overlay.Flush(flush)
	if n.isClosed() {
		return ErrClosed
	}
	return err
}

// stopPublishing makes the node refuse new objects, and stops the services that publish in the
// background.
func (n *Node) stopPublishing() {
	n.life.drain()
	endpoint.Of(n).Drain()
	n.overlay.DrainMessageStreams()
	n.schedule.Stop()
	n.publisher.Stop()
	if n.guests != nil {
		n.guests.Stop()
	}
}

// finishRequests waits for the message handlers and the application's calls that are running now.
// Some calls have no timeout, so those get at most DefaultTimeout.
func (n *Node) finishRequests(ctx context.Context) error {
	err := unfinished(ctx, n.overlay.AwaitHandlers(ctx), "handlers")
	ctx, cancel := context.WithTimeout(ctx, DefaultTimeout)
	defer cancel()
	return errors.Join(err, unfinished(ctx, n.life.calls.Wait(ctx), "calls"))
}

// unfinished returns the error for tasks that were still running when ctx was done, if any.
func unfinished(ctx context.Context, count int, what string) error {
	if count == 0 {
		return nil
	}
	return fmt.Errorf("%s still running: %d: %w", what, count, ctx.Err())
}

// handOver releases the node's leaderships and passes on its values. It leaves some of ctx's time
// for leaving the overlay.
func (n *Node) handOver(ctx context.Context) error {
	ctx, cancel := n.withTimeFraction(ctx, 2.0/3)
	defer cancel()
	var resignErr error
	var resigning sync.WaitGroup
	resigning.Go(func() { resignErr = n.elections.Resign(ctx) })
	err := n.values.HandOver(ctx)
	resigning.Wait()
	return errors.Join(resignErr, err)
}

// leaveOverlay has the core leave. The core does so even if ctx is done first. was is the node's
// state when it began to leave.
func (n *Node) leaveOverlay(ctx context.Context, was State) error {
	n.presence.Stop()
	if n.member != nil {
		n.member.Stop()
	}
	n.overlay.SaveNeighbors()
	s := n.startSpan(ctx, "leave", ID{})
	var out *env.Outcome
	pending, err := n.overlay.Submit(context.WithoutCancel(ctx), func(c env.Call, _ mono.Time) env.Local { return &env.LeaveRequest{Call: c} })
	if err == nil {
		out, err = pending.Wait(ctx)
	}
	if err == nil && !(was == StateJoining && out.Status == env.NotJoined) {
		err = outcomeError(out)
	}
	s.end(n.overlay.WallTime, out, err)
	return err
}

// withTimeFraction returns a context that ends after a fraction of the time that ctx has left, or
// when the node stops.
func (n *Node) withTimeFraction(ctx context.Context, fraction float64) (context.Context, context.CancelFunc) {
	ctx, cancel := job.WithCancelOf(ctx, n.background.Context())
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

// closeResignTimeout is how long Close tries to release the node's leaderships.
const closeResignTimeout = 500 * time.Millisecond

// Close stops the node immediately. Calls in progress fail with [ErrClosed], and the contexts of
// handlers are canceled. When Close returns, all goroutines and handlers of the node have finished,
// so it must not be called from a handler. Further calls of Close return the same result.
//
// Close spends up to half a second on releasing the node's leaderships, but does not notify the
// overlay: the neighbors treat the node as failed. [Node.Shutdown] stops a node gracefully.
func (n *Node) Close() error {
	n.closeOnce.Do(func() {
		ctx, cancel := context.WithTimeout(context.Background(), closeResignTimeout)
		defer cancel()
		n.life.closing.Store(true)
		_ = n.elections.Resign(ctx) // A lease that is not released expires.
		n.life.update(func(f *lifeFacts) { f.closed = true })
		n.life.joins.Cancel()
		n.stopServices()
		n.closeErr = n.overlay.Close()
		n.life.joins.Stop()
		n.tracing.Wait()
		n.emitters.wait()
	})
	return n.closeErr
}
