package tapestry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/register"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A Register is a linearizable value that is replicated on a few nodes, its members. Updates are
// totally ordered, and each call observes all calls that completed before it, even across crashes
// and partitions. The register is unavailable while a majority of its members is unreachable.
//
// A member that restarts with its key and an empty datastore counts as unreachable until the other
// members have restored its copy, which they do by themselves. Do not restore a member's datastore
// from a backup.
//
// A Register follows all changes of the members. It is safe for concurrent use. Its methods have no
// default timeout. If the deadline passes, the error matches [ErrUnknown], and an update may or may
// not have been applied. An update can also end with ErrUnknown earlier, if 64 other updates
// overtake it while it is retried.
type Register struct {
	node *Node
	r    *register.Register
}

// Register opens the register with the given name of 1 to 128 bytes. members are the 1, 3, 5 or 7
// nodes that store it, each of which needs [WithDatastore]. The caller need not be a member.
//
// The first [Register.Update] creates the register. Until then, all callers must pass the same
// members, and passing none fails with [ErrNotFound]. Once the register exists, its current members
// are discovered automatically, including after [Register.SetMembers], and the argument is ignored.
//
// The creation waits until a lookup of the register ends as absent
// (docs/library/calls.md#absent-or-unknown). It also waits for a member that is down, unless the
// others have been its neighbors, and for up to ten seconds for one that is slow. If the two sides
// of a partition nevertheless create the register with different members, calls on both fail from
// about a minute after the partition has healed.
//
// A node of [NewRouting] becomes a member only after its own program has called Register.
//
// A register cannot be deleted. With an empty value, it takes about 200 bytes on each member.
func (n *Node) Register(ctx context.Context, name string, members ...ID) (*Register, error) {
	const op = "register"
	if name == "" || len(name) > wire.MaxValueKey {
		return nil, &OpError{Op: op, Err: fmt.Errorf("%w: name of %d bytes, want 1 to %d", ErrOption, len(name), wire.MaxValueKey)}
	}
	if err := checkMembers(members); len(members) > 0 && err != nil {
		return nil, &OpError{Op: op, Err: err}
	}
	r, err := stack.Of(n).Registers.Open(ctx, name, members)
	if err != nil {
		return nil, publicError(err)
	}
	return &Register{n, r}, nil
}

func (r *Register) call(ctx context.Context, op string, f func(context.Context) error) error {
	return retriedError(ctx, stack.Of(r.node).Registers.Call(ctx, op, f))
}

func checkMembers(members []ID) error {
	sorted := slices.Clone(members)
	slices.SortFunc(sorted, idspace.Compare)
	if n := len(slices.Compact(sorted)); n != len(members) || n%2 == 0 || n > wire.MaxMembers {
		return fmt.Errorf("%w: %d members (%d distinct), want 1, 3, 5 or 7 different ones", ErrOption, len(members), n)
	}
	return nil
}

// Read returns the current value and its version, which increases with each update.
func (r *Register) Read(ctx context.Context) (value []byte, version uint64, err error) {
	return r.result(ctx, "read register", r.r.Read)
}

// Update atomically replaces the value with the result of f, which is limited to 48 KiB. f may be
// called several times, but only one result takes effect. If f returns an error, the value is
// unchanged. The returned value includes the update, and possibly later ones.
func (r *Register) Update(ctx context.Context, f func(old []byte) ([]byte, error)) (value []byte, version uint64, err error) {
	return r.result(ctx, "update register", func(ctx context.Context) (*wire.RegisterState, error) {
		return r.r.Update(ctx, func(old []byte) ([]byte, error) {
			if register.NamesLeader(old) {
				return nil, errors.New("the register elects a leader (Lead), and can have no other value")
			}
			value, err := f(old)
			return bytes.Clone(value), err
		})
	})
}

func (r *Register) result(ctx context.Context, op string, do func(context.Context) (*wire.RegisterState, error)) ([]byte, uint64, error) {
	var s *wire.RegisterState
	err := r.call(ctx, op, func(ctx context.Context) (err error) {
		s, err = do(ctx)
		return err
	})
	return bytes.Clone(s.GetValue()), s.GetVersion(), err
}

// SetMembers moves the register to a new set of 1, 3, 5 or 7 members. Majorities of both the old
// and the new members must be reachable. SetMembers first gives the new members up to ten seconds
// to prepare, and then checks that a majority responds within five and has a datastore. If not, it
// changes nothing, and returns an [ErrOption] that names the others. A mistyped ID in a minority
// goes unnoticed, and the register then tolerates fewer failures.
//
// After [ErrUnknown], the register may need both majorities. Keep the old members running until a
// further call has succeeded.
func (r *Register) SetMembers(ctx context.Context, members ...ID) error {
	const op = "set members"
	if err := checkMembers(members); err != nil {
		return &OpError{Op: op, Err: err}
	}
	return r.call(ctx, op, func(ctx context.Context) error {
		if err := overlayOf(r.node).AdmitJoined(ctx); err != nil {
			return err
		}
		return r.r.SetMembers(ctx, members)
	})
}

// Members returns the current members of the register.
func (r *Register) Members(ctx context.Context) (members []ID, err error) {
	err = r.call(ctx, "members", func(ctx context.Context) (err error) {
		members, err = r.r.Members(ctx)
		return err
	})
	return members, err
}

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
	if err := overlayOf(r.node).Admit(ctx); err != nil {
		return nil, &OpError{Op: op, Err: err}
	}
	l, err := stack.Of(r.node).Registers.Lead(ctx, r.r, term)
	if err != nil {
		return nil, retriedError(ctx, stack.Of(r.node).Registers.CallError(op, err))
	}
	return &Leadership{r.node, l}, nil
}

// Leader returns the node that holds the leader lease, and its fencing token. If there is none, the
// error is [ErrNoLeader]. A leader that has crashed is returned until another takes over, or until
// calls on this Register have seen no renewal for that leader's term.
func (r *Register) Leader(ctx context.Context) (leader ID, fence uint64, err error) {
	err = r.call(ctx, "leader", func(ctx context.Context) (err error) {
		leader, fence, err = r.r.Leader(ctx)
		if err == nil && leader.IsZero() {
			fence = 0
			return ErrNoLeader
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
	return retriedError(ctx, stack.Of(l.node).Registers.CallError("resign", l.l.Resign(ctx)))
}
