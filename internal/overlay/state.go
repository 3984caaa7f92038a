package overlay

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// A State is a stage in the life cycle of a Node. The root package documents the states.
type State uint8

// The states, in order.
const (
	StateNew State = iota
	StateJoining
	StateActive
	StateDraining
	StateLeft
	StateClosed
)

// lifecycle derives a node's State from the calls that have been made.
type lifecycle struct {
	ready    chan struct{} // closed when the node has joined and has persisted its neighbors
	closed   chan struct{}
	joins    *job.Group  // running joins; stopped when the node begins to leave
	draining atomic.Bool // the node publishes nothing more
	closing  atomic.Bool // Close has been called
	current  atomic.Uint32

	mu      sync.Mutex
	facts   stateFacts
	changed job.Broadcast // notified when the state changes
}

// stateFacts are the inputs of the state.
type stateFacts struct {
	joining              int // number of joins in progress
	joined, left, closed bool
}

func newLifecycle() *lifecycle {
	return &lifecycle{ready: make(chan struct{}), closed: make(chan struct{}), joins: job.NewGroup()}
}

// State returns the current state.
func (l *lifecycle) State() State { return State(l.current.Load()) }

// IsClosed reports whether the state is StateClosed.
func (l *lifecycle) IsClosed() bool { return l.State() == StateClosed }

// Ready returns a channel that is closed when the node first becomes active.
func (l *lifecycle) Ready() <-chan struct{} { return l.ready }

// Closed returns a channel that is closed when the node closes.
func (l *lifecycle) Closed() <-chan struct{} { return l.closed }

// update changes the facts, and recomputes the state.
func (l *lifecycle) update(change func(*stateFacts)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.facts
	change(&l.facts)
	next := StateNew
	switch f := l.facts; {
	case f.closed:
		next = StateClosed
	case f.left:
		next = StateLeft
	case f.joined && l.draining.Load():
		next = StateDraining
	case f.joined:
		next = StateActive
	case f.joining > 0:
		next = StateJoining
	}
	if l.current.Swap(uint32(next)) != uint32(next) {
		l.changed.Notify()
	}
	if l.facts.joined && !before.joined {
		close(l.ready)
	}
	if l.facts.closed && !before.closed {
		close(l.closed)
	}
}

// BeginDrain makes the node refuse to publish.
func (l *lifecycle) BeginDrain() { l.update(func(*stateFacts) { l.draining.Store(true) }) }

// Draining reports whether BeginDrain has been called.
func (l *lifecycle) Draining() bool { return l.draining.Load() }

// BeginLeave cancels the running joins and refuses further ones. It returns false if the node has
// already begun to leave, or is closed.
func (l *lifecycle) BeginLeave() bool { return l.joins.Cancel() }

// AwaitJoins waits for the joins that BeginLeave or SetClosed has canceled.
func (l *lifecycle) AwaitJoins() { l.joins.Stop() }

// SetLeft enters StateLeft.
func (l *lifecycle) SetLeft() { l.update(func(f *stateFacts) { f.left = true }) }

// BeginClose makes StopError return ErrClosed. Calls still work until SetClosed.
func (l *lifecycle) BeginClose() { l.closing.Store(true) }

// SetClosed enters StateClosed, and cancels the running joins.
func (l *lifecycle) SetClosed() {
	l.update(func(f *stateFacts) { f.closed = true })
	l.joins.Cancel()
}

// beginJoin registers a join, unless the node has begun to leave. The caller must call endJoin.
func (l *lifecycle) beginJoin() bool {
	if !l.joins.Enter() {
		return false
	}
	l.update(func(f *stateFacts) { f.joining++ })
	return true
}

func (l *lifecycle) endJoin() {
	l.update(func(f *stateFacts) { f.joining-- })
	l.joins.Leave()
}

// Await waits until done accepts the state or ctx is done, and returns the state.
func (l *lifecycle) Await(ctx context.Context, done func(State) bool) State {
	for {
		l.mu.Lock()
		s := l.State()
		changed := l.changed.Next()
		l.mu.Unlock()
		if done(s) || ctx.Err() != nil {
			return s
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// StopError returns the error for a call that has failed because the node is leaving or closing.
func (l *lifecycle) StopError() error {
	if l.closing.Load() {
		return ErrClosed
	}
	return ErrLeft
}

// Admit returns an error if the node's state rules out a request to the overlay. It waits for a
// join in progress. In StateNew it returns nil, because the core applies the local part of some
// requests, such as a withdrawal.
func (n *Node) Admit(ctx context.Context) error {
	if n.Standalone && n.State() == StateNew && n.awaitsContacts.Load() {
		_ = n.Bootstrap() // The host may just have connected to a member. It fails only after a stop.
	}
	s := n.State()
	if s == StateJoining && !n.NoJoinWait {
		if err := n.checkSeeds(ctx); err != nil {
			return fmt.Errorf("%w: %w", ErrNotJoined, err)
		}
		s = n.Await(ctx, func(s State) bool { return s != StateJoining })
		if s == StateJoining {
			return fmt.Errorf("%w: still joining: %w", ErrNotJoined, ctx.Err())
		}
	}
	if s >= StateLeft || (s == StateNew && n.joins.Context().Err() != nil) { // Leave has ended the join.
		return n.StopError()
	}
	if s != StateActive || n.NoJoinWait {
		return nil
	}
	switch err := n.P2P.Settle(ctx); {
	case err != nil && ctx.Err() == nil:
		return ErrClosed
	case err != nil && n.P2P.Recovery.IsSettling():
		return fmt.Errorf("%w: still joining: %w", ErrNotJoined, err)
	default:
		return err
	}
}

// checkSeeds fails if a standalone client would wait in vain. Any other standalone node founds an
// overlay instead.
func (n *Node) checkSeeds(ctx context.Context) error {
	if !n.Standalone || !n.P2P.IsClient() {
		return nil
	}
	ctx, cancel := job.WithCancelOf(ctx, n.joins.Context())
	defer cancel()
	_ = n.P2P.Settle(ctx) // The host may just have connected to a member. The caller checks ctx.
	return n.P2P.Recovery.AwaitJoin(ctx)
}

// AdmitJoined is like Admit, but fails unless the node has joined.
func (n *Node) AdmitJoined(ctx context.Context) error {
	if err := n.Admit(ctx); err != nil {
		return err
	}
	if n.State() < StateActive {
		return ErrNotJoined
	}
	return ctx.Err()
}

// CheckNotDraining returns an error if the node publishes nothing more. It saves the journal write
// of an object that the core would refuse.
func (n *Node) CheckNotDraining(g idspace.ID) error {
	if n.State() >= StateLeft {
		return &OpError{Op: "publish", ID: g, Err: n.StopError()}
	}
	if n.Draining() {
		return &OpError{Op: "publish", ID: g, Err: ErrDraining}
	}
	return nil
}
