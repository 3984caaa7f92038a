package tapestry

import (
	"context"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/service/register"
)

// minTerm is the shortest term of a leader.
const minTerm = 100 * time.Millisecond

// Lead blocks until this node is elected leader or ctx is done. The node then renews its lease
// three times per term. It leads until [Leadership.Resign], until it leaves or closes, or until a
// renewal fails; canceling ctx after Lead has returned has no effect. In each case the lease is
// released, so that another candidate takes over within about a second. If a leader crashes,
// another takes over within two of that leader's terms. Candidates may use different terms.
//
// A register used for elections can hold no other value: Update refuses to change it.
//
// A leader whose process was paused may briefly act after its lease has expired. To be safe, send
// [Leadership.Fence] with each command, and have recipients reject tokens lower than the highest
// that they have seen.
func (r *Register) Lead(ctx context.Context, term time.Duration) (*Leadership, error) {
	const op = "lead"
	if term < minTerm || term > register.MaxTerm {
		return nil, &OpError{Op: op, Err: fmt.Errorf("%w: a term of %v, want 100 ms to 49 days", ErrOption, term)}
	}
	if err := r.node.admit(ctx); err != nil {
		return nil, &OpError{Op: op, Err: err}
	}
	l, err := r.node.elections.Lead(ctx, r.r, term)
	if err != nil {
		return nil, r.node.registerError(op, err)
	}
	return &Leadership{r.node, l}, nil
}

// Leader returns the node that holds the leader lease, and its fencing token. If there is none, the
// error is [ErrNoLeader]. A leader that has crashed is returned until another takes over, or until
// calls on this Register have seen no renewal for that leader's term.
func (r *Register) Leader(ctx context.Context) (leader ID, fence uint64, err error) {
	err = r.call(ctx, "leader", func(ctx context.Context) (err error) {
		if leader, fence, err = r.r.Leader(ctx); err == nil && leader.IsZero() {
			fence, err = 0, ErrNoLeader
		}
		return err
	})
	return leader, fence, err
}

// A Leadership is a leader lease acquired by [Register.Lead].
type Leadership struct {
	node *Node
	l    *register.Leadership
}

// Fence returns the fencing token, which increases with each new leader.
func (l *Leadership) Fence() uint64 { return l.l.Fence() }

// Context returns a context that is canceled when this node stops being the leader. Use it for the
// work that only the leader may do.
func (l *Leadership) Context() context.Context { return l.l.Context() }

// Done returns a channel that is closed when this node stops being the leader.
func (l *Leadership) Done() <-chan struct{} { return l.Context().Done() }

// Resign ends the leadership immediately, and waits until another node can become the leader. If
// ctx is done first, the lease is released in the background. Resign may be called more than once.
func (l *Leadership) Resign(ctx context.Context) error {
	return l.node.registerError("resign", l.l.Resign(ctx))
}
