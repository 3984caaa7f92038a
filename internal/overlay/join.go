package overlay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/core/recovery"
	"github.com/tapestry-dolr/tapestry/internal/p2p"
	"github.com/tapestry-dolr/tapestry/internal/p2p/bootstrap"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rejoin"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// Join joins the overlay through seeds, or waits for a running Bootstrap to succeed. If Bootstrap
// has used no seed, Join merges the two overlays.
func (n *Node) Join(ctx context.Context, seeds ...peer.AddrInfo) error {
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	wasReady := n.State() >= StateActive
	err := n.join(ctx, rejoin.Request{Seeds: seeds})
	driver := n.P2P.Recovery
	if !errors.Is(err, ErrBusy) || !n.bootstrapped.Load() || (wasReady && !driver.JoinedWithoutSeeds()) {
		return err
	}
	driver.SetSeeds(seeds)
	if err := n.WaitReady(ctx); err != nil || !driver.JoinedWithoutSeeds() {
		return err
	}
	leaving := n.joins.Context()
	ctx, cancel = job.WithCancelOf(ctx, leaving)
	defer cancel()
	if err := driver.AwaitMerge(ctx, n.mergedWith); err != nil {
		if leaving.Err() != nil {
			err = n.StopError()
		}
		return &OpError{Op: "join", Err: err}
	}
	return nil
}

// mergedWith reports whether the overlay routes a message to seed. If so, it first waits until this
// node has found its place: its neighbors on the ring stay the same for several round trips.
func (n *Node) mergedWith(ctx context.Context, seed idspace.ID) bool {
	sending, cancel := context.WithTimeout(ctx, DefaultTimeout/4) // Leave time for other seeds.
	defer cancel()
	began := time.Now()
	if _, err := n.SendTo(sending, seed, PeerApp, nil); err != nil && !errors.Is(err, ErrNoHandler) && !errors.As(err, new(HandlerError)) {
		return false
	}
	quiet := min(100*time.Millisecond+4*time.Since(began), DefaultTimeout/4)
	nearest := func() (ids []idspace.ID) {
		n.P2P.Inspect(func(core node.View) { ids, _ = core.Answers(n.Self, 2) })
		return ids
	}
	for before := nearest(); job.Sleep(ctx, quiet); before = nearest() {
		if slices.Equal(before, nearest()) {
			return true
		}
	}
	return false
}

// KeepJoining tries to join until it succeeds or ctx is done. It calls retry with each failure, and
// gives up if that returns false.
func (n *Node) KeepJoining(ctx context.Context, retry func(error) bool) error {
	return n.join(ctx, rejoin.Request{Retry: n.reporter(retry)})
}

// reporter returns a rejoin.Request.Retry that records each failure, and then calls retry.
func (n *Node) reporter(retry func(error) bool) func(*env.Outcome, error) bool {
	return func(out *env.Outcome, err error) bool {
		_, err = n.Complete("join", idspace.ID{}, func() (*env.Outcome, error) { return out, err })
		n.joinErr.Store(&err)
		return retry(err)
	}
}

// IsRejection reports whether err means that all seeds have refused this node.
func IsRejection(err error) bool {
	return errors.Is(err, bootstrap.ErrNotAdmitted) && !errors.Is(err, context.DeadlineExceeded)
}

// join makes a request. It fails with ErrBusy if another one is in progress.
func (n *Node) join(ctx context.Context, r rejoin.Request) error {
	if !n.beginJoin() {
		return &OpError{Op: "join", Err: n.StopError()}
	}
	defer n.endJoin()
	leaving := n.joins.Context()
	ctx, cancel := job.WithCancelOf(ctx, leaving)
	defer cancel()
	s := n.StartSpan(ctx, "join", idspace.ID{})
	_, err := n.Complete("join", idspace.ID{}, func() (*env.Outcome, error) { return n.P2P.JoinWith(ctx, r) })
	if err == nil {
		n.Await(leaving, func(s State) bool { return s != StateJoining }) // See becomeReady.
	}
	n.joinErr.Store(nil)
	if leaving.Err() != nil {
		err = &OpError{Op: "join", Err: n.StopError()}
	} else if err != nil {
		n.joinErr.Store(&err)
	}
	s.End(nil, err)
	return err
}

// Bootstrap tries to join in the background, until it succeeds or the node stops. A node without
// contacts stays in StateNew until it has one, unless it can be an overlay of one.
func (n *Node) Bootstrap() error {
	ctx, driver := n.joins.Context(), n.P2P.Recovery
	if ctx.Err() != nil {
		return &OpError{Op: "bootstrap", Err: n.StopError()}
	}
	if n.Standalone && n.State() >= StateActive {
		driver.LookUpSeeds()
		return nil
	}
	driver.WatchPeers()
	if driver.HasContacts() || (n.Standalone && !n.P2P.IsClient()) {
		n.joinInBackground()
	} else if n.awaitsContacts.CompareAndSwap(false, true) {
		n.Spawn(func(context.Context) {
			if driver.AwaitContacts(ctx) == nil {
				n.joinInBackground()
			}
		})
	}
	return nil
}

// joinInBackground makes the request of Bootstrap, unless it has been made or is no longer needed.
func (n *Node) joinInBackground() {
	if n.State() >= StateActive || !n.beginJoin() {
		return
	}
	if !n.bootstrapped.CompareAndSwap(false, true) {
		n.endJoin()
		return
	}
	go func() {
		defer n.endJoin()
		always := n.reporter(func(error) bool { return true })
		founding := recovery.IfAsked
		if n.Standalone {
			founding = recovery.IfAlone
		}
		_ = n.join(n.joins.Context(), rejoin.Request{Retry: always, Founding: founding}) // Status has the error.
	}()
}

// Refresh has the node join if it has not, and look for others if it is alone. It returns when the
// node has a neighbor, or has run out of contacts.
func (n *Node) Refresh(ctx context.Context) error {
	ctx, cancel := WithDefaultTimeout(ctx)
	defer cancel()
	ctx, cancel = job.WithCancelOf(ctx, n.joins.Context())
	defer cancel()
	if err := n.Bootstrap(); err != nil {
		return err
	}
	n.P2P.Recovery.LookUpSeeds()
	n.Await(ctx, func(s State) bool { return s != StateJoining })
	_ = n.P2P.Settle(ctx) // AwaitNeighbor reports the same errors.
	err := n.P2P.Recovery.AwaitNeighbor(ctx)
	switch {
	case n.joins.Context().Err() != nil:
		return &OpError{Op: "refresh", Err: n.StopError()}
	case err != nil:
		return &OpError{Op: "refresh", Err: fmt.Errorf("found no other node: %w", err)}
	}
	return nil
}

// becomeReady makes the node active after the core has joined. The node saves its neighbors first:
// if it were killed without them, it would restart in an overlay of its own.
func (n *Node) becomeReady() {
	activate := func() { n.update(func(f *stateFacts) { f.joined = true }) }
	if n.Store == nil {
		activate()
		return
	}
	n.Spawn(func(ctx context.Context) {
		_ = n.P2P.Recovery.Sync(ctx) // A restarted node must not report an absence too early.
		n.P2P.SavedNeighbors.Save()
		activate()
	})
}

// WaitReady waits until the node is active.
func (n *Node) WaitReady(ctx context.Context) error {
	switch s := n.Await(ctx, func(s State) bool { return s >= StateActive }); {
	case s < StateActive:
		return &OpError{Op: "wait ready", Err: ctx.Err()}
	case s >= StateLeft:
		return &OpError{Op: "wait ready", Err: n.StopError()}
	}
	return nil
}

// Joined reports whether the node is a member or a client, even if an isolated one.
func (n *Node) Joined() bool {
	s := n.Status()
	state := n.State()
	return (state == StateActive || state == StateDraining) && (s.Node.Ready || s.Isolated)
}

// Status returns a snapshot of the core and its host.
func (n *Node) Status() p2p.Status {
	s := n.P2P.Status()
	if s.Node.Ready { // The node has joined since the last failed Join.
		n.joinErr.Store(nil)
	}
	return s
}

// JoinError returns the error of the last Join, unless Status has since found the node ready.
func (n *Node) JoinError() error {
	if err := n.joinErr.Load(); err != nil {
		return *err
	}
	return nil
}

// Leave has the core leave. The core does so even if ctx is done first. was is the node's
// state when it began to leave.
func (n *Node) Leave(ctx context.Context, was State) error {
	n.P2P.SavedNeighbors.Save()
	n.P2P.Recovery.Stop()
	s := n.StartSpan(ctx, "leave", idspace.ID{})
	var out *env.Outcome
	pending, err := n.P2P.Submit(context.WithoutCancel(ctx), func(c env.Call, _ mono.Time) env.Local { return &env.LeaveRequest{Call: c} })
	if err == nil {
		out, err = pending.Wait(ctx)
	}
	if err == nil && !(was == StateJoining && out.Status == env.NotJoined) {
		err = OutcomeError(out)
	}
	s.End(out, err)
	return err
}
