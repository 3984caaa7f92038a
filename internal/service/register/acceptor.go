package register

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Disk keeps the records of registers.
type Disk interface {
	// Load returns the record of a register, nil if there is none.
	Load(ctx context.Context, name string) (*wire.RegisterRecord, error)
	// Full reports whether there is no room for another register.
	Full(ctx context.Context) (bool, error)
	// Save returns when the record is on the disk.
	Save(ctx context.Context, name string, r *wire.RegisterRecord) error
}

// Acceptor answers as a member of registers. Its methods may be called from several goroutines.
type Acceptor struct {
	disk Disk
	mu   sync.Mutex
}

var errFull = errors.New("this node can be a member of no more registers")

// NewAcceptor returns an acceptor that keeps its records on disk.
func NewAcceptor(disk Disk) *Acceptor { return &Acceptor{disk: disk} }

// Answer answers a request. The same request may come several times.
func (a *Acceptor) Answer(ctx context.Context, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	r, err := a.disk.Load(ctx, q.Name)
	if err != nil {
		return nil, err
	}
	if r == nil {
		r = new(wire.RegisterRecord)
		if full, err := a.disk.Full(ctx); q.Ballot != nil && (full || err != nil) {
			return nil, errors.Join(err, errFull)
		}
	}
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
	if err := a.disk.Save(ctx, q.Name, next); err != nil {
		return nil, err
	}
	if q.State != nil { // the caller has it
		return &wire.RegisterReply{Record: &wire.RegisterRecord{Promised: next.Promised, Accepted: next.Accepted}}, nil
	}
	return &wire.RegisterReply{Record: next}, nil
}

// compare orders ballots. None is the lowest.
func compare(a, b *wire.Ballot) int {
	return cmp.Or(cmp.Compare(a.GetNumber(), b.GetNumber()), bytes.Compare(a.GetBy(), b.GetBy()))
}
