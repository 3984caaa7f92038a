package register

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A node without a state cannot tell by itself whether it has voted with an earlier datastore. It
// is admitted to vote once the other members have ruled that out, or have restored its record.
// docs/protocol/extensions.md §7.10 has the argument.

// The texts of these replies must not change: peers match them in remote errors.
var (
	// ErrLost is the reply of a member that may have voted on a register, but has no state of it.
	ErrLost = fmt.Errorf("%w: it has lost its record of this one, and votes again once a majority of the others has restored it", ErrUnfit)

	errTwoRegisters = fmt.Errorf("%w: this one was created twice, with different members: use another name, or retire one set of members", ErrUnfit)
)

// errNotInUse is no ErrUnfit, because the program may be about to open the register.
var errNotInUse = errors.New("a node of NewRouting stores no register until its program has called Node.Register")

// admit returns nil if this node may reply to q from its record.
func (m *Member) admit(ctx context.Context, q *wire.RegisterRequest) error {
	members := wire.IDs(q.Members)
	isVote := q.Ballot != nil || len(members) > 0
	if _, twice := m.checks.rivaled.Load(q.Name); twice && isVote {
		return errTwoRegisters
	}
	if !m.Has(q.Name) {
		if isVote && !m.service.inUse.Load() {
			return errNotInUse
		}
		voted, err := m.votes.includes(ctx, q.Name)
		if err != nil {
			return err
		}
		if voted && !m.Has(q.Name) { // A concurrent request may have cast the first vote.
			return m.startRecovery(q.Name, members, true)
		}
	}
	switch {
	case len(members) == 0, m.isAdmitted(ctx, q):
		return nil
	case !slices.Contains(members, m.service.node.Self): // See Register.checkNewMembers.
		return m.recover(ctx, q.Name, members, false)
	}
	inUse, err := m.isInUse(ctx, q.Name, members)
	if inUse && !m.isAdmitted(ctx, q) {
		return m.startRecovery(q.Name, members, false)
	}
	return err
}

// isAdmitted reports whether this node has a state, or has made a promise among the same members.
func (m *Member) isAdmitted(ctx context.Context, q *wire.RegisterRequest) bool {
	if hasState, _ := m.stored.Load(q.Name); hasState == true {
		return true
	}
	r, _ := m.disk.Load(ctx, q.Name) // The acceptor reports an unreadable record.
	return r.GetState() != nil || bytes.Equal(r.GetMembers(), q.Members)
}

// isInUse reports whether another member may have voted together with an earlier datastore of this
// node. It takes a statement from each of them to rule that out.
func (m *Member) isInUse(ctx context.Context, name string, members []idspace.ID) (inUse bool, err error) {
	others := slices.DeleteFunc(slices.Clone(members), func(id idspace.ID) bool {
		registers, met := m.votes.first.of(id)
		return id == m.service.node.Self || (met && !slices.Contains(registers, hashName(name)))
	})
	ctx, cancel := context.WithTimeout(ctx, memberQueryTimeout)
	defer cancel()
	answers, waiting := m.proposer(name, nil).broadcast(ctx, [][]idspace.ID{others}, &wire.RegisterRequest{Name: name})
	for range waiting {
		switch a := <-answers; {
		case errors.Is(a.err, ErrLost), a.reply.GetRecord().GetPromised().GetNumber() > 0:
			return true, nil
		case a.err != nil && !errors.Is(a.err, errNoDatastore):
			err = fmt.Errorf("member %s must confirm that the register is new: %v", a.member.Short(), a.err)
		}
	}
	return false, err
}

func (m *Member) proposer(name string, members []idspace.ID) *Register {
	r := New(name, members, m.service.send, m.group.Spawn)
	r.discover = m.service.discover
	return r
}

const (
	// recoveryTimeout bounds an attempt to recover a register, and recoveryInterval is the minimum
	// time between two.
	recoveryTimeout  = 10 * time.Second
	recoveryInterval = 2 * time.Second
	// recoveryAttempts follow one request. Two members that recover together can obstruct each other.
	recoveryAttempts = 3
	// recoveryLead is how far a recovery's ballot is ahead of the known ones. It must exceed those of
	// all rounds in progress, which may count on promises that this node has forgotten.
	recoveryLead = 1 << 20
)

// startRecovery runs recover in the background, unless that is running. It returns ErrLost.
func (m *Member) startRecovery(name string, members []idspace.ID, voted bool) error {
	if _, running := m.recovering.Swap(name, true); running {
		return ErrLost
	}
	m.group.Go(func() {
		defer m.recovering.Delete(name)
		for range recoveryAttempts {
			ctx, cancel := context.WithTimeout(m.group.Context(), recoveryTimeout)
			err := m.recover(ctx, name, members, voted)
			cancel()
			if err == nil || !job.Sleep(m.group.Context(), recoveryInterval) {
				return
			}
			logger.Warnw("this node may have lost its record of a register, and does not vote on it", "register", name, "recovery", err)
		}
	})
	return ErrLost
}

// recover obtains a record from the other members. The result is as if this node had missed all
// earlier rounds, and had made no promise for a later one. voted is set if the vote log has the
// register. A majority must then remember it, or the loss of several disks would go unnoticed.
func (m *Member) recover(ctx context.Context, name string, members []idspace.ID, voted bool) error {
	r := m.proposer(name, members)
	if len(members) == 0 {
		if found, err := r.Discover(ctx); !found {
			return fmt.Errorf("no other member was found: %v", err)
		}
	}
	_, err := r.Read(ctx)
	r.highest, r.promised = r.highest+recoveryLead, nil
	switch isMember := slices.Contains(distinct(r.knownSets()), m.service.node.Self); {
	case err == nil && !isMember: // No round counts on this node, so a copy suffices.
	case err == nil && r.known != nil:
		_, err = r.change(ctx, noEdit)
	case voted:
		err = cmp.Or(err, ErrNoQuorum)
	case err == nil, errors.Is(err, ErrNoQuorum):
		err = r.prepareAll(ctx)
	}
	if err != nil {
		return err
	}
	_, err = m.vote(ctx, &wire.RegisterRequest{
		Name: name, Members: wire.PackIDs(members),
		Ballot: cmp.Or(r.ballot, r.promised), State: r.known, Next: r.promised,
	})
	return err
}

// prepareAll obtains a promise from all members that can vote, and learns the latest state. Unlike
// prepare, it needs no majority of those, but a reply from every member.
func (r *Register) prepareAll(ctx context.Context) error {
	sets, ballot := r.knownSets(), &wire.Ballot{Number: r.highest, By: r.by}
	answers, waiting := r.broadcast(ctx, sets, r.request(sets, ballot))
	for range waiting {
		switch a := <-answers; {
		case errors.Is(a.err, ErrLost), errors.Is(a.err, errNoDatastore):
		case a.err != nil:
			return a.err
		case r.learnMembers(a.reply.Record), a.reply.Refused:
			return errPreempted
		}
	}
	r.promised = ballot
	return nil
}
