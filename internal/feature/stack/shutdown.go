package stack

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/feature/publisher"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
)

// Drain withdraws the node's objects, and makes it refuse new ones.
func (s *Stack) Drain(ctx context.Context, o publisher.Observer) (publisher.Report, error) {
	if s.Overlay.State() >= overlay.StateLeft {
		return publisher.Report{}, &overlay.OpError{Op: "drain", Err: s.Overlay.StopError()}
	}
	_ = s.Overlay.P2P.Settle(ctx) // The objects cannot be withdrawn between two overlays.
	s.stopPublishing()
	return s.Publisher.Drain(ctx, o)
}

// Shutdown drains the node, waits for its work and leaves. It returns the errors of these steps.
// The caller must then call Close.
func (s *Stack) Shutdown(ctx context.Context) (errs []error) {
	defer context.AfterFunc(ctx, s.Overlay.StopWaitingForStore)()
	var streamsErr error
	switch s.Overlay.State() {
	case overlay.StateActive, overlay.StateDraining:
		work, cancel := s.Overlay.WithTimeFraction(ctx, 2.0/3)
		_, err := s.Drain(work, publisher.Observer{})
		errs = append(errs, err, s.finishRequests(work))
		streamsErr = unfinished(work, s.Overlay.P2P.StreamServer.Await(work)+s.Endpoint.AwaitSessions(work), "streams")
		cancel()
		fallthrough
	case overlay.StateJoining:
		err := s.leave(ctx, false)
		if !errors.Is(err, overlay.ErrLeft) {
			errs = append(errs, err)
		}
	}
	s.Overlay.P2P.StreamServer.Refuse()
	if streamsErr == nil { // Streams that name this node, and not an object, have been accepted until now.
		streamsErr = unfinished(ctx, s.Overlay.P2P.StreamServer.Await(ctx), "streams")
	}
	return append(errs, streamsErr)
}

// Depart withdraws the node's objects and leaves, as far as ctx allows. It waits for no request.
// The caller must then call Close.
func (s *Stack) Depart(ctx context.Context) {
	if state := s.Overlay.State(); state == overlay.StateActive || state == overlay.StateDraining {
		work, cancel := s.Overlay.WithTimeFraction(ctx, 1.0/3)
		defer cancel()
		defer context.AfterFunc(ctx, s.Overlay.StopWaitingForStore)()
		_ = s.Overlay.P2P.Settle(work) // The objects cannot be withdrawn between two overlays.
		s.stopPublishing()
		s.Publisher.DrainBriefly(work)
	}
	joined := s.Overlay.State() == overlay.StateDraining
	if err := s.leave(ctx, false); err != nil && joined {
		routingLogger.Warnw("cannot leave gracefully", "network", s.Overlay.Network, "error", err)
	}
}

// Leave waits briefly for running requests, hands over what the node stores, and leaves.
func (s *Stack) Leave(ctx context.Context) error {
	if err := s.leave(ctx, true); err != nil {
		return &overlay.OpError{Op: "leave", Err: err}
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
func (s *Stack) leave(ctx context.Context, finish bool) error {
	ctx, cancel := overlay.WithDefaultTimeout(ctx)
	defer cancel()
	ctx, cancel = job.WithCancelOf(ctx, s.Overlay.Jobs.Context())
	defer cancel()
	state := s.Overlay.State()
	if state == overlay.StateNew {
		return overlay.ErrNotJoined
	}
	first := s.Overlay.BeginLeave()
	if !first { // Another call of Leave, or Close, came first.
		s.Overlay.Await(ctx, func(s overlay.State) bool { return s >= overlay.StateLeft })
		return s.Overlay.StopError()
	}
	defer context.AfterFunc(ctx, s.Overlay.StopWaitingForStore)()
	defer s.stop()
	defer s.Overlay.SetLeft()
	s.stopPublishing()
	s.Overlay.AwaitJoins()
	s.Overlay.P2P.Recovery.Freeze()
	waitCtx := ctx
	if finish {
		half, cancel := s.Overlay.WithTimeFraction(ctx, 0.5)
		defer cancel()
		waitCtx, cancel = context.WithTimeout(half, leaveWait)
		defer cancel()
		_ = s.finishRequests(waitCtx) // They may still finish while the node leaves.
	}
	err := s.handOver(ctx)
	s.Publisher.Queue.StopLanes(publisher.Announcing)
	s.Registers.Stop()
	err = errors.Join(err, s.Overlay.Leave(ctx, state))
	// Messages to a key have been arriving until now, because this node was the key's root.
	s.Overlay.P2P.Apps.AwaitHandlers(waitCtx)
	flush, cancel := context.WithTimeout(ctx, flushTimeout)
	defer cancel()
	s.Overlay.P2P.Flush(flush)
	if s.Overlay.IsClosed() {
		return overlay.ErrClosed
	}
	return err
}

// stopPublishing makes the node refuse new objects, and stops the features that publish in the
// background.
func (s *Stack) stopPublishing() {
	s.Overlay.BeginDrain()
	s.Endpoint.Drain()
	s.Overlay.P2P.MessageStreams.Drain()
	s.Publisher.Queue.StopLanes(publisher.Providing, publisher.Replaying, publisher.Merging, publisher.Expiring)
	s.Guests.Stop()
	s.Stores.Stop()
}

// finishRequests waits for the message handlers and the application's calls that are running now.
// Some calls have no timeout, so those get at most DefaultTimeout.
func (s *Stack) finishRequests(ctx context.Context) error {
	err := unfinished(ctx, s.Overlay.P2P.Apps.AwaitHandlers(ctx), "handlers")
	ctx, cancel := context.WithTimeout(ctx, overlay.DefaultTimeout)
	defer cancel()
	err = errors.Join(err, unfinished(ctx, s.Overlay.Calls.Wait(ctx), "calls"))
	s.Fanout.Flush(ctx)
	return err
}

// unfinished returns the error for tasks that were still running when ctx was done, if any.
func unfinished(ctx context.Context, count int, what string) error {
	if count == 0 {
		return nil
	}
	return fmt.Errorf("%s still running: %d: %w", what, count, ctx.Err())
}

// handOver releases the node's leaderships and passes on its values and watchers. It leaves some of
// ctx's time for leaving the overlay.
func (s *Stack) handOver(ctx context.Context) error {
	ctx, cancel := s.Overlay.WithTimeFraction(ctx, 2.0/3)
	defer cancel()
	var resignErr error
	var resigning sync.WaitGroup
	resigning.Go(func() { resignErr = s.Registers.Resign(ctx) })
	err := s.Values.HandOver(ctx)
	resigning.Wait()
	s.Watches.HandOver(ctx)
	return errors.Join(resignErr, err)
}

// closeResignTimeout is how long Close tries to release the node's leaderships.
const closeResignTimeout = 500 * time.Millisecond

// Close stops the features and the node without leaving the overlay.
func (s *Stack) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeResignTimeout)
	defer cancel()
	s.Overlay.BeginClose()
	s.Overlay.StopWaitingForStore()
	_ = s.Registers.Resign(ctx) // A lease that is not released expires.
	s.Overlay.SetClosed()
	s.stop()
	err := errors.Join(s.Publisher.Close(), s.Overlay.P2P.Close())
	s.Overlay.AwaitJoins()
	released := s.Overlay.ReleaseStore()
	if !released {
		logger.Warnw("closed while the datastore does not respond", "network", s.Overlay.Network)
	}
	return err
}
