package register

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-log/v2"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

var logger = log.Logger("tapestry/pub")

// A Member stores registers for the overlay. It adds two things to an [Acceptor]: it advertises its
// registers, and it does not vote on a register whose record it has lost.
type Member struct {
	service  *Service
	group    *job.Group
	disk     datastoreDisk
	acceptor *Acceptor
	votes    *votes
	ads      *advertiser
	checks   *checker

	stored     sync.Map // the names of the registers that have a record
	recovering sync.Map // the names of the registers that are being recovered
}

// openMember returns a Member with the registers in the datastore.
func openMember(ctx context.Context, s *Service) (*Member, error) {
	m := &Member{service: s, group: job.NewGroup(), disk: datastoreDisk{s.node.Store, datastore.NewKey(s.node.StoreKey("registers"))}, ads: newAdvertiser(s), checks: newChecker(s, s.node.Self)}
	m.acceptor = newAcceptor(m.disk)
	m.votes = &votes{
		service: s, group: m.group, wake: job.NewSignal(),
		registers: make(map[uint64]bool), holders: make(map[idspace.ID]*holderState),
	}
	names, err := m.disk.names(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		m.stored.Store(name, true)
		// An unreadable record fails the requests for its own register only.
		if r, err := m.disk.Load(ctx, name); err == nil && r.GetState() != nil {
			m.accepted(name, r.State)
		}
	}
	return m, m.votes.restore(names)
}

// start starts the background work.
func (m *Member) start() {
	for _, run := range []func(context.Context){m.ads.run, m.votes.run, m.checks.run} {
		m.group.Go(func() {
			select {
			case <-m.service.node.Ready():
				run(m.group.Context())
			case <-m.group.Done():
			}
		})
	}
}

// accepted updates the background work for a register whose accepted state is s.
func (m *Member) accepted(name string, s *wire.RegisterState) {
	members := wire.IDs(slices.Concat(s.Members, s.Next))
	m.ads.set(name, slices.Contains(members, m.service.node.Self))
	m.checks.set(name, members)
}

// ErrLost is the reply of a member that has voted on a register, but no longer has its record. Its
// text must not change: peers match it in remote errors.
var ErrLost = fmt.Errorf("%w: it has lost its record of this one, and votes again once a majority of the others has restored it", ErrUnfit)

// Answer handles a proposer's request.
func (m *Member) Answer(ctx context.Context, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	if !m.Has(q.Name) {
		voted, err := m.votes.includes(ctx, q.Name)
		if err != nil {
			return nil, err
		}
		if voted && !m.Has(q.Name) { // A concurrent request may have cast the first vote.
			m.startRecovery(q.Name)
			return nil, ErrLost
		}
	}
	if q.Ballot != nil && q.Ballot.Number == 0 { // See Register.awaitAdvertised.
		m.ads.await(ctx, q.Name)
	}
	return m.vote(ctx, q)
}

// Has reports whether the datastore has a record of the named register.
func (m *Member) Has(name string) bool {
	_, ok := m.stored.Load(name)
	return ok
}

func (m *Member) vote(ctx context.Context, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	a, err := m.acceptor.Answer(ctx, q)
	if err != nil || q.Ballot == nil || a.Refused {
		return a, err
	}
	if _, known := m.stored.Swap(q.Name, true); !known {
		m.votes.add(q.Name)
	}
	if q.State != nil {
		m.accepted(q.Name, q.State)
	}
	return a, nil
}

const (
	// recoveryTimeout bounds an attempt to recover a register, and recoveryInterval is the minimum
	// time between two.
	recoveryTimeout  = 10 * time.Second
	recoveryInterval = 2 * time.Second
	// recoveryLead is how far a recovery's ballot is ahead of the known ones. It must exceed those of
	// all rounds in progress, which may count on promises that this node has forgotten.
	recoveryLead = 1 << 20
)

// startRecovery restores a lost record in the background, unless that is already being attempted.
func (m *Member) startRecovery(name string) {
	if _, running := m.recovering.Swap(name, true); running {
		return
	}
	m.group.Go(func() {
		defer m.recovering.Delete(name)
		ctx, cancel := context.WithTimeout(m.group.Context(), recoveryTimeout)
		defer cancel()
		if err := m.recover(ctx, name); err != nil {
			logger.Warnw("this node has lost its record of a register, and does not vote on it", "register", name, "recovery", err)
			job.Sleep(m.group.Context(), recoveryInterval)
		}
	})
}

// recover has the other members commit the current state again, and then accepts that state. The
// result is as if this node had missed all earlier rounds, and had made no promise for a later one.
func (m *Member) recover(ctx context.Context, name string) error {
	r := New(name, nil, m.service.send, func(f func(context.Context)) bool { return m.group.Go(func() { f(m.group.Context()) }) })
	if found, err := r.Discover(ctx, m.service.discover); !found {
		return fmt.Errorf("no other member was found: %v", err)
	}
	keep := func(*wire.RegisterState) error { return nil }
	if _, err := r.change(ctx, keep); err != nil { // This finds the current members and their ballot.
		return err
	}
	r.highest, r.promised = r.highest+recoveryLead, nil
	state, err := r.change(ctx, keep)
	if err != nil {
		return err
	}
	_, err = m.vote(ctx, &wire.RegisterRequest{Name: name, Ballot: r.ballot, State: state, Next: r.promised})
	return err
}
