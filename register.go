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

// registerApp is the application under which the members of a register answer. They also publish
// it, so that others find them.
const registerApp AppID = "/tapestry/register"

// Register is one value on which a few nodes agree, its members. All changes happen one after the
// other, and each call sees all that were finished before it, as if there were only one copy. That
// holds through crashes and partitions. While a majority of the members cannot be reached, there
// are no answers.
//
// Its methods may be called from several goroutines. Without a deadline they wait until there is an
// answer. When the deadline is over, errors.Is(err, ErrUnknown) is true: an update may have been
// made or not. That can come earlier if 64 updates by others were made meanwhile.
type Register struct {
	node *Node
	name string
	r    *register.Register
}

// Register returns the register with a name of 1 to 128 bytes. Members are the 1, 3, 5 or 7 nodes
// that keep it. They need a datastore (WithDatastore). Callers need not be members.
//
// The first Update creates the register. Until then, every caller must name the same members, and
// without members the error is ErrNotFound. Later SetMembers may change the members, and Register
// finds the present ones.
//
// A register is never deleted. With an empty value it takes some 200 bytes at each member.
func (n *Node) Register(ctx context.Context, name string, members ...ID) (*Register, error) {
	const op = "register"
	if name == "" || len(name) > wire.MaxValueKey {
		return nil, &OpError{Op: op, Err: fmt.Errorf("%w: name of %d bytes, want 1 to %d", ErrOption, len(name), wire.MaxValueKey)}
	}
	if err := checkMembers(members); len(members) > 0 && err != nil {
		return nil, &OpError{Op: op, Err: err}
	}
	r := &Register{n, name, register.New(name, slices.Clone(members), n.askMember, n.spawn)}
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

// find asks the nodes that publish the register who its members are.
func (r *Register) find(ctx context.Context) (found bool, err error) {
	for server, failed := range r.node.LocateObject(ctx, registerGUID(r.name), registerApp) {
		if failed != nil {
			err = failed
			continue
		}
		a, failed := r.node.askMember(ctx, server.ID, &wire.RegisterRequest{Name: r.name})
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

// Read returns the value, and its version, which grows with each update.
func (r *Register) Read(ctx context.Context) (value []byte, version uint64, err error) {
	return r.result("read register", func() (*wire.RegisterState, error) { return r.r.Read(ctx) })
}

// Update changes the value to what f makes of it, at most 48 KiB. f may be called several times,
// but only the result of one call counts. If f returns an error, nothing is changed. The returned
// value has the update, and may have later ones.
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

// SetMembers has other nodes keep the register from now on: 1, 3, 5 or 7. A majority of the old and
// of the new ones must answer.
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

// Leadership is the time in which a node leads.
type Leadership struct{ l *register.Leadership }

// Fence is a number that grows with each leader.
func (l *Leadership) Fence() uint64 { return l.l.Fence() }

// Done is closed when this node no longer leads.
func (l *Leadership) Done() <-chan struct{} { return l.l.Done() }

// Resign lets another node lead. Done is closed when it returns.
func (l *Leadership) Resign(ctx context.Context) error {
	return registerError("resign", l.l.Resign(ctx))
}

// Lead waits until this node is the leader, or until ctx ends. Then it leads until Resign, or for
// as long as it can renew its claim, three times in each term. After a leader has died another one
// leads within two terms. Use the register for nothing else: Update refuses to change it.
//
// A leader that was stopped for a while may believe for a moment that it still leads. So send Fence
// with each order, and have receivers refuse orders with a lower number than they have seen.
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

// unclear is the error of a register when its members have not answered.
type unclear struct{ error }

func (unclear) Is(target error) bool { return target == ErrUnknown }
func (e unclear) Unwrap() error      { return e.error }

func registerError(op string, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, register.ErrStopped):
		err = ErrClosed
	case errors.Is(err, register.ErrUnclear):
		err = unclear{err}
	}
	return &OpError{Op: op, Err: err}
}

// askMember sends a request to a member, until it answers.
func (n *Node) askMember(ctx context.Context, member ID, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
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

var errNoDatastore = fmt.Errorf("%w: a member of a register needs a datastore (WithDatastore)", register.ErrUnfit)

// answerRegister answers as a member. It publishes the registers that it keeps.
func (n *Node) answerRegister(ctx context.Context, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	if n.acceptor == nil {
		return nil, errNoDatastore
	}
	a, err := n.acceptor.Answer(ctx, q)
	if s := q.State; err == nil && s != nil && !a.Refused {
		keeps := slices.Contains(wire.IDs(append(slices.Clone(s.Members), s.Next...)), n.id)
		if before, known := n.keeps.Swap(q.Name, keeps); !known || before != keeps {
			n.spawn(func(ctx context.Context) { n.publishRegister(ctx, q.Name, keeps) })
		}
	}
	return a, err
}

// publishRegister lets others find this node as a member, or no longer.
func (n *Node) publishRegister(ctx context.Context, name string, keeps bool) {
	g := registerGUID(name)
	known := n.publisher.Serves(pointers.Key{GUID: g, App: string(registerApp)})
	var err error
	switch {
	case keeps && !known:
		err = n.PublishObject(ctx, g, registerApp)
	case !keeps && known:
		err = n.UnpublishObject(ctx, g, registerApp)
	}
	if err != nil && ctx.Err() == nil {
		n.keeps.Delete(name) // the next change tries again
		logger.Warnw("others may not find this member of a register", "register", name, "error", err)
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
