package tapestry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/register"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A Register is a linearizable value that is replicated on a few nodes, its members. Updates are
// totally ordered, and each call observes all calls that completed before it, even across crashes
// and partitions. The register is unavailable while a majority of its members is unreachable.
//
// A member that has lost its datastore learns that from its neighbors. It does not vote until a
// majority of the other members has restored its copy.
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
// A register cannot be deleted. With an empty value, it takes about 200 bytes on each member.
func (n *Node) Register(ctx context.Context, name string, members ...ID) (*Register, error) {
	const op = "register"
	if name == "" || len(name) > wire.MaxValueKey {
		return nil, &OpError{Op: op, Err: fmt.Errorf("%w: name of %d bytes, want 1 to %d", ErrOption, len(name), wire.MaxValueKey)}
	}
	if err := checkMembers(members); len(members) > 0 && err != nil {
		return nil, &OpError{Op: op, Err: err}
	}
	send := registerNode{n}.sendShared
	if len(members) == 1 {
		send = registerNode{n}.Send
	}
	r := &Register{n, register.New(name, slices.Clone(members), send, n.spawn)}
	var found bool
	err := r.call(ctx, op, func(ctx context.Context) (err error) {
		found, err = r.r.Discover(ctx, registerNode{n}.Discover)
		return err
	})
	switch {
	case found || len(members) > 0 && n.State() < StateLeft:
		return r, nil
	case errors.Is(err, ErrNotFound):
		err = &OpError{Op: op, Err: fmt.Errorf("%w: there is no register %q yet: name its members to create it", ErrNotFound, name)}
	case err == nil:
		err = &OpError{Op: op, Err: ErrUnknown}
	}
	return nil, err
}

// call runs a call of the proposer, and converts its error. The call ends when the node stops.
func (r *Register) call(ctx context.Context, op string, f func(context.Context) error) error {
	n := r.node
	if err := n.admit(ctx); err != nil {
		return &OpError{Op: op, Err: err}
	}
	defer n.life.calls.End(n.life.calls.Begin())
	ctx, cancel := job.WithCancelOf(ctx, n.background.Context())
	defer cancel()
	return n.registerError(op, f(ctx))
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
// and the new members must be reachable. SetMembers first checks that a majority of the new members
// responds within five seconds and has a datastore. If not, it changes nothing, and returns an
// [ErrOption] that names the others.
//
// After [ErrUnknown], the register may need both majorities. Keep the old members running until a
// further call has succeeded.
func (r *Register) SetMembers(ctx context.Context, members ...ID) error {
	const op = "set members"
	if err := checkMembers(members); err != nil {
		return &OpError{Op: op, Err: err}
	}
	return r.call(ctx, op, func(ctx context.Context) error {
		if err := r.node.admitJoined(ctx); err != nil {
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

// registerError converts an error of package register.
func (n *Node) registerError(op string, err error) error {
	if err == nil {
		return nil
	}
	unknown := errors.Is(err, register.ErrIndeterminate)
	switch {
	case errors.Is(err, register.ErrStopped), n.State() >= StateLeft:
		err = n.life.stopError()
	case errors.Is(err, register.ErrNewMembers):
		err = fmt.Errorf("%w: %w", ErrOption, err)
	}
	if unknown {
		err = indeterminate{err}
	}
	return &OpError{Op: op, Err: err}
}
