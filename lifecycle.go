package tapestry

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/tapestry-dolr/tapestry/internal/job"
)

// A State is a stage in the life cycle of a [Node]. A node passes through the states in order, and
// may skip some. The only step back is from StateJoining to StateNew, when a join fails.
// docs/library.md has a table of what each call does in each state.
type State uint8

// The states of a node.
const (
	StateNew      State = iota // not in an overlay; calls that need one fail with ErrNotJoined
	StateJoining               // Join or Routing.Bootstrap is in progress; calls wait for it
	StateActive                // a member or a client of an overlay
	StateDraining              // like StateActive, but Drain, Leave or Shutdown has been called
	StateLeft                  // Leave has returned; calls fail with ErrLeft
	StateClosed                // Close has been called; calls fail with ErrClosed
)

var stateNames = [...]string{"new", "joining", "active", "draining", "left", "closed"}

// String returns the state's name in lower case, such as "active".
func (s State) String() string {
	if int(s) < len(stateNames) {
		return stateNames[s]
	}
	return fmt.Sprintf("State(%d)", s)
}

// State returns the node's current stage in its life cycle.
func (n *Node) State() State { return n.life.state() }

// lifecycle derives a node's State from the calls that have been made.
type lifecycle struct {
	ready    chan struct{} // closed when the node has joined and has persisted its neighbors
	closed   chan struct{}
	joins    *job.Group  // running joins; stopped when the node begins to leave
	calls    job.Tracker // the application's running calls, which Leave lets finish
	draining atomic.Bool // the node publishes nothing more
	closing  atomic.Bool // Close has been called
	current  atomic.Uint32

	mu      sync.Mutex
	facts   lifeFacts
	changed chan struct{} // closed and replaced when the state changes
}

// lifeFacts are the inputs of the state.
type lifeFacts struct {
	joining              int // number of joins in progress
	joined, left, closed bool
}

func newLifecycle() *lifecycle {
	return &lifecycle{ready: make(chan struct{}), closed: make(chan struct{}), joins: job.NewGroup(), changed: make(chan struct{})}
}

func (l *lifecycle) state() State { return State(l.current.Load()) }

// update changes the facts, and recomputes the state.
func (l *lifecycle) update(change func(*lifeFacts)) {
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
		close(l.changed)
		l.changed = make(chan struct{})
	}
	if l.facts.joined && !before.joined {
		close(l.ready)
	}
	if l.facts.closed && !before.closed {
		close(l.closed)
	}
}

// drain makes the node refuse to publish.
func (l *lifecycle) drain() { l.update(func(*lifeFacts) { l.draining.Store(true) }) }

// beginJoin registers a join, unless the node has begun to leave. The caller must call endJoin.
func (l *lifecycle) beginJoin() bool {
	if !l.joins.Enter() {
		return false
	}
	l.update(func(f *lifeFacts) { f.joining++ })
	return true
}

func (l *lifecycle) endJoin() {
	l.update(func(f *lifeFacts) { f.joining-- })
	l.joins.Leave()
}

// await waits until done accepts the state or ctx is done, and returns the state.
func (l *lifecycle) await(ctx context.Context, done func(State) bool) State {
	for {
		l.mu.Lock()
		s, changed := l.state(), l.changed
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

// stopError returns the error for a call that has failed because the node is leaving or closing.
func (l *lifecycle) stopError() error {
	if l.closing.Load() {
		return ErrClosed
	}
	return ErrLeft
}

// admit returns an error if the node's state rules out a request to the overlay. It waits for a
// join in progress. In StateNew it returns nil, because the core applies the local part of some
// requests, such as a withdrawal.
func (n *Node) admit(ctx context.Context) error {
	s := n.life.state()
	if s == StateJoining && !n.settings.noJoinWait {
		if s = n.life.await(ctx, func(s State) bool { return s != StateJoining }); s == StateJoining {
			return fmt.Errorf("%w: still joining: %w", ErrNotJoined, ctx.Err())
		}
	}
	if s >= StateLeft || s == StateNew && n.life.joins.Context().Err() != nil { // Leave has ended the join.
		return n.life.stopError()
	}
	return nil
}

// admitJoined is like admit, but fails unless the node has joined.
func (n *Node) admitJoined(ctx context.Context) error {
	if err := n.admit(ctx); err != nil {
		return err
	}
	if n.life.state() < StateActive {
		return ErrNotJoined
	}
	return ctx.Err()
}
