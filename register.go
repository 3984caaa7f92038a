package tapestry

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/host/p2p"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/service/register"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// registerApp is the reserved application for register requests. Members also publish their
// registers under it, so that other nodes can find them.
const registerApp AppID = "/tapestry/register"

// A Register is a linearizable value that is replicated on a few nodes, its members. Updates are
// totally ordered, and each call observes all calls that completed before it, even across crashes
// and partitions. The register is unavailable while a majority of its members is unreachable.
//
// A Register is safe for concurrent use. Its methods have no default timeout. If the deadline
// passes, the error matches [ErrUnknown], and an update may or may not have been applied. An update
// can also end with ErrUnknown earlier, if 64 other updates overtake it while it is retried.
type Register struct {
	node *Node
	name string
	r    *register.Register
}

// Register opens the register with the given name of 1 to 128 bytes. members are the 1, 3, 5 or 7
// nodes that store it, each of which needs [WithDatastore]. The caller need not be a member.
//
// The first [Register.Update] creates the register. Until then, all callers must pass the same
// members, and passing none fails with [ErrNotFound]. Once the register exists, its current members
// are discovered automatically, including after [Register.SetMembers].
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
	r := &Register{n, name, register.New(name, slices.Clone(members), n.sendToMember, n.spawn)}
	found, err := r.find(ctx)
	switch {
	case found || len(members) > 0:
		return r, nil
	case errors.Is(err, ErrNotFound):
		err = &OpError{Op: op, Err: fmt.Errorf("%w: there is no register %q yet: name its members to create it", ErrNotFound, name)}
	case err == nil:
		err = &OpError{Op: op, Err: ErrUnknown}
	}
	return nil, err
}

// find learns the register's members from a node that publishes it.
func (r *Register) find(ctx context.Context) (found bool, err error) {
	for server, failed := range r.node.LocateObject(ctx, registerGUID(r.name), registerApp) {
		if failed != nil {
			err = failed
			continue
		}
		a, failed := r.node.sendToMember(ctx, server.ID, &wire.RegisterRequest{Name: r.name})
		if failed == nil && a.Record.State != nil {
			r.r.Learn(a.Record)
			return true, nil
		}
		err = errors.Join(err, failed)
	}
	return false, err
}

func checkMembers(members []ID) error {
	sorted := slices.Clone(members)
	slices.SortFunc(sorted, idspace.Compare)
	if n := len(slices.Compact(sorted)); n != len(members) || n%2 == 0 || n > wire.MaxMembers {
		return fmt.Errorf("%w: %d members, want 1, 3, 5 or 7 different ones", ErrOption, n)
	}
	return nil
}

func registerGUID(name string) GUID { return GUIDFromBytes([]byte(string(registerApp) + "/" + name)) }

// Read returns the current value and its version, which increases with each update.
func (r *Register) Read(ctx context.Context) (value []byte, version uint64, err error) {
	return r.result("read register", func() (*wire.RegisterState, error) { return r.r.Read(ctx) })
}

// Update atomically replaces the value with the result of f, which is limited to 48 KiB. f may be
// called several times, but only one result takes effect. If f returns an error, the value is
// unchanged. The returned value includes the update, and possibly later ones.
func (r *Register) Update(ctx context.Context, f func(old []byte) ([]byte, error)) (value []byte, version uint64, err error) {
	return r.result("update register", func() (*wire.RegisterState, error) {
		return r.r.Update(ctx, func(old []byte) ([]byte, error) {
			if register.NamesLeader(old) {
				return nil, errors.New("the register elects a leader (Lead), and can have no other value")
			}
			value, err := f(old)
			return bytes.Clone(value), err
		})
	})
}

// SetMembers moves the register to a new set of 1, 3, 5 or 7 members. Majorities of both the old
// and the new members must be reachable.
func (r *Register) SetMembers(ctx context.Context, members ...ID) error {
	const op = "set members"
	if err := checkMembers(members); err != nil {
		return &OpError{Op: op, Err: err}
	}
	return registerError(op, r.r.SetMembers(ctx, members))
}

func (r *Register) result(op string, do func() (*wire.RegisterState, error)) ([]byte, uint64, error) {
	s, err := do()
	return bytes.Clone(s.GetValue()), s.GetVersion(), registerError(op, err)
}

// A Leadership is a leader lease acquired by [Register.Lead].
type Leadership struct{ l *register.Leadership }

// Fence returns the fencing token, which increases with each new leader.
func (l *Leadership) Fence() uint64 { return l.l.Fence() }

// Done returns a channel that is closed when this node stops being the leader.
func (l *Leadership) Done() <-chan struct{} { return l.l.Done() }

// Resign releases the lease, so that another node can become the leader. The Done channel is closed
// by the time Resign returns.
func (l *Leadership) Resign(ctx context.Context) error {
	return registerError("resign", l.l.Resign(ctx))
}

// Lead blocks until this node is elected leader or ctx is done. The node then renews its lease
// three times per term, and leads until [Leadership.Resign] or until a renewal fails. If a leader
// crashes, another takes over within two terms. A register used for elections can hold no other
// value: Update refuses to change it.
//
// A leader whose process was paused may briefly act after its lease has expired. To be safe, send
// [Leadership.Fence] with each command, and have recipients reject tokens lower than the highest
// that they have seen.
func (r *Register) Lead(ctx context.Context, term time.Duration) (*Leadership, error) {
	const op = "lead"
	if term < 100*time.Millisecond {
		return nil, &OpError{Op: op, Err: fmt.Errorf("%w: a term of %v, want 100 ms or more", ErrOption, term)}
	}
	l, err := r.r.Lead(ctx, r.node.id, term)
	if err != nil {
		return nil, registerError(op, err)
	}
	return &Leadership{l}, nil
}

// indeterminate wraps the error of an update with an unknown outcome, so that it matches
// ErrUnknown.
type indeterminate struct{ error }

func (indeterminate) Is(target error) bool { return target == ErrUnknown }
func (e indeterminate) Unwrap() error      { return e.error }

func registerError(op string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, register.ErrStopped):
		err = ErrClosed
	case errors.Is(err, register.ErrIndeterminate):
		err = indeterminate{err}
	}
	return &OpError{Op: op, Err: err}
}

// sendToMember sends a request to a register member, and retransmits until the member replies.
func (n *Node) sendToMember(ctx context.Context, member ID, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	if member == n.id {
		return n.answerRegister(ctx, q)
	}
	d, err := n.send(ctx, "register", &env.SendRequest{Key: member, Exact: true, Repeat: true, App: string(registerApp), Payload: wire.Pack(q)})
	if h := HandlerError(""); errors.As(err, &h) && string(h) == errNoDatastore.Error() || errors.Is(err, ErrNotJoined) {
		err = fmt.Errorf("%w: %w", register.ErrUnfit, err)
	}
	if err != nil {
		return nil, err
	}
	return wire.Unpack(d.Reply, new(wire.RegisterReply))
}

// errNoDatastore is matched by its text in remote errors, so the text must not change.
var errNoDatastore = fmt.Errorf("%w: a member of a register needs a datastore (WithDatastore)", register.ErrUnfit)

// answerRegister handles a request as an acceptor. When this node joins or leaves a register's
// members, it publishes or withdraws the register in the background.
func (n *Node) answerRegister(ctx context.Context, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	if n.acceptor == nil {
		return nil, errNoDatastore
	}
	a, err := n.acceptor.Answer(ctx, q)
	if s := q.State; err == nil && s != nil && !a.Refused {
		isMember := slices.Contains(wire.IDs(append(slices.Clone(s.Members), s.Next...)), n.id)
		if before, known := n.isMember.Swap(q.Name, isMember); !known || before != isMember {
			n.spawn(func(ctx context.Context) { n.publishRegister(ctx, q.Name, isMember) })
		}
	}
	return a, err
}

// publishRegister publishes the named register if this node is a member, and withdraws it
// otherwise.
func (n *Node) publishRegister(ctx context.Context, name string, isMember bool) {
	g := registerGUID(name)
	known := n.publisher.Serves(pointers.Key{GUID: g, App: string(registerApp)})
	var err error
	switch {
	case isMember && !known:
		err = n.PublishObject(ctx, g, registerApp)
	case !isMember && known:
		err = n.UnpublishObject(ctx, g, registerApp)
	}
	if err != nil && ctx.Err() == nil {
		n.isMember.Delete(name) // Retry on the register's next change.
		logger.Warnw("cannot publish or withdraw register membership", "register", name, "error", err)
	}
}

func (n *Node) handleRegister(ctx context.Context, in p2p.Inbound) ([]byte, error) {
	q, err := wire.Unpack(in.Payload, new(wire.RegisterRequest))
	if err != nil {
		return nil, err
	}
	a, err := n.answerRegister(ctx, q)
	if err != nil {
		return nil, err
	}
	return wire.Pack(a), nil
}
