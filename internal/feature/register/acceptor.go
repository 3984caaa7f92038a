package register

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A Disk persists an acceptor's record for each register.
type Disk interface {
	// Load returns the record of a register, or nil if there is none.
	Load(ctx context.Context, name string) (*wire.RegisterRecord, error)
	// Full reports whether the maximum number of registers is stored.
	Full(ctx context.Context) (bool, error)
	// Save stores a record, and returns once it is durable.
	Save(ctx context.Context, name string, r *wire.RegisterRecord) error
}

// An Acceptor is the member side of CASPaxos, for any number of registers. It is safe for
// concurrent use.
type Acceptor struct {
	disk     Disk
	mu       sync.Mutex
	unsynced map[string]bool // the registers that have a record, and whose last Save failed
}

var errFull = fmt.Errorf("this node stores the maximum number of registers, %d", maxRegisters)

// newAcceptor returns an Acceptor that persists its records on disk.
func newAcceptor(disk Disk) *Acceptor { return &Acceptor{disk: disk, unsynced: map[string]bool{}} }

// Answer handles a read (no ballot), prepare (ballot) or accept (ballot and state) request. It is
// idempotent.
func (a *Acceptor) Answer(ctx context.Context, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	r, err := a.disk.Load(ctx, q.Name)
	if r != nil && a.unsynced[q.Name] { // A read must not count a state that a crash can undo.
		err = a.save(ctx, q.Name, r)
	}
	if err != nil {
		return nil, err
	}
	if r == nil && q.Ballot != nil {
		if full, err := a.disk.Full(ctx); full || err != nil {
			return nil, errors.Join(err, errFull)
		}
	}
	r = cmp.Or(r, new(wire.RegisterRecord))
	switch {
	case q.Ballot == nil:
		return &wire.RegisterReply{Record: r}, nil
	case compare(q.Ballot, r.Promised) < 0:
		return &wire.RegisterReply{Refused: true, Record: r}, nil
	}
	next := &wire.RegisterRecord{Promised: q.Ballot, Accepted: r.Accepted, State: r.State}
	if q.State != nil {
		next.Accepted, next.State = q.Ballot, q.State
		if compare(q.Next, q.Ballot) > 0 {
			next.Promised = q.Next
		}
	}
	if next.State == nil {
		next.Members = q.Members
	}
	if err := a.save(ctx, q.Name, next); err != nil {
		return nil, err
	}
	if q.State != nil { // Omit the state from the reply: the proposer already has it.
		return &wire.RegisterReply{Record: &wire.RegisterRecord{Promised: next.Promised, Accepted: next.Accepted}}, nil
	}
	return &wire.RegisterReply{Record: next}, nil
}

func (a *Acceptor) save(ctx context.Context, name string, r *wire.RegisterRecord) error {
	delete(a.unsynced, name)
	err := a.disk.Save(ctx, name, r)
	if err == nil {
		return nil
	}
	if visible, err := a.disk.Load(context.WithoutCancel(ctx), name); visible != nil || err != nil {
		a.unsynced[name] = true
	}
	return err
}

// compare orders ballots. A nil ballot is the lowest.
func compare(a, b *wire.Ballot) int {
	return cmp.Or(cmp.Compare(a.GetNumber(), b.GetNumber()), bytes.Compare(a.GetBy(), b.GetBy()))
}
