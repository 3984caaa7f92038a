package register

import (
	"context"
	"slices"
	"sync"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-log/v2"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

var logger = log.Logger("tapestry/pub")

// A Member stores registers for the overlay. It adds two things to an [Acceptor]: it advertises its
// registers, and it does not vote on a register whose record it may have lost (admission.go).
type Member struct {
	service  *Service
	group    *job.Group
	disk     datastoreDisk
	acceptor *Acceptor
	votes    *votes
	ads      *advertiser
	checks   *checker

	stored     sync.Map // for each register that has a record, whether that has a state
	recovering sync.Map // the names of the registers that are being recovered
}

// openMember returns a Member with the registers in the datastore.
func openMember(ctx context.Context, s *Service) (*Member, error) {
	m := &Member{service: s, group: job.NewGroup(), disk: datastoreDisk{s.node.Store, datastore.NewKey(s.node.StoreKey("registers"))}, ads: newAdvertiser(s), checks: newChecker(s)}
	m.acceptor = newAcceptor(m.disk)
	m.votes = &votes{
		service: s, group: m.group, wake: job.NewSignal(), first: openFirstLogs(ctx, s.node),
		registers: make(map[uint64]bool), holders: make(map[idspace.ID]*holderState),
	}
	names, err := m.disk.names(ctx)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		m.stored.Store(name, false)
		m.votes.add(name)
		// An unreadable record fails the requests for its own register only.
		if r, err := m.disk.Load(ctx, name); err == nil && r.GetState() != nil {
			m.accepted(name, r.State)
		}
	}
	m.votes.merge(s.logs.logOf(s.node.Host.ID()).registers)
	return m, nil
}

// start starts the background work.
func (m *Member) start() {
	for _, run := range []func(context.Context){m.ads.run, m.votes.run, m.checks.run, m.checks.watchRivals} {
		m.service.node.GoWhenReady(m.group, run)
	}
}

// accepted updates the background work for a register whose accepted state is s.
func (m *Member) accepted(name string, s *wire.RegisterState) {
	m.stored.Store(name, true)
	members := distinct([][]idspace.ID{wire.IDs(s.Members), wire.IDs(s.Next)})
	m.ads.set(name, slices.Contains(members, m.service.node.Self))
	m.checks.set(name, members)
}

// Answer handles a proposer's request.
func (m *Member) Answer(ctx context.Context, q *wire.RegisterRequest) (*wire.RegisterReply, error) {
	if err := m.admit(ctx, q); err != nil {
		return nil, err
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
	if _, known := m.stored.LoadOrStore(q.Name, false); !known {
		m.votes.add(q.Name)
	}
	if q.State != nil {
		m.accepted(q.Name, q.State)
	}
	return a, nil
}
