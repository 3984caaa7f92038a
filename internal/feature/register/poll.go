package register

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

var errPreempted = errors.New("ballot preempted by another proposer")

// A response is one member's reply or error.
type response struct {
	member idspace.ID
	reply  *wire.RegisterReply
	err    error
}

// poll sends q to all members of sets. It returns nil once a majority of each set has agreed.
func (r *Register) poll(ctx context.Context, sets [][]idspace.ID, q *wire.RegisterRequest) error {
	// A member is eligible unless it has returned ErrUnfit.
	agreed, eligible := make(map[idspace.ID]bool), make(map[idspace.ID]bool)
	for _, member := range slices.Concat(sets...) {
		eligible[member] = true
	}
	err := r.collect(ctx, sets, q, func(a response) (done, hurry bool) {
		agreed[a.member] = a.err == nil
		eligible[a.member] = !errors.Is(a.err, ErrUnfit)
		// After a preemption, the next ballot may succeed without the unresponsive members.
		return r.isQuorum(sets, agreed) || !r.isQuorum(sets, eligible), a.err == errPreempted
	})
	switch {
	case r.isQuorum(sets, agreed):
		return nil
	case !r.isQuorum(sets, eligible):
		return fmt.Errorf("%w: %w", ErrNoQuorum, err)
	}
	return err
}

// collect sends q to all members of sets, and passes their responses to judge until that is done.
// Once judge has asked to hurry, collect waits for twice the time elapsed, and at least 10 ms. It
// returns all failures.
func (r *Register) collect(ctx context.Context, sets [][]idspace.ID, q *wire.RegisterRequest, judge func(response) (done, hurry bool)) (err error) {
	answers, waiting := r.broadcast(ctx, sets, q)
	began, giveUp, slow := time.Now(), (<-chan time.Time)(nil), time.Tick(slowRound)
	for waiting > 0 {
		select {
		case <-giveUp:
			return err
		case <-slow:
			r.rediscover()
		case hint := <-r.hints:
			if r.learnMembers(hint) {
				return errMembersChanged
			}
		case a := <-answers:
			waiting--
			if a.err == nil {
				r.Learn(a.reply.Record)
				if a.reply.Refused {
					a.err = errPreempted
				}
			}
			if a.err != nil {
				// A request that has taken half of its time may have failed for lack of it. A remote
				// handler also times out a few milliseconds early.
				deadline, ok := ctx.Deadline()
				late := ok && time.Until(deadline) < time.Since(began)+20*time.Millisecond
				err = errors.Join(err, r.reasons.add(a.member.Short(), a.err, late))
			}
			done, hurry := judge(a)
			if done {
				return err
			}
			if hurry && giveUp == nil {
				giveUp = time.After(max(2*time.Since(began), 10*time.Millisecond))
			}
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		}
	}
	return err
}

// broadcast sends q once to each distinct member of sets, and returns the number of members. The
// requests continue after the caller returns, so that slow members also receive q.
func (r *Register) broadcast(ctx context.Context, sets [][]idspace.ID, q *wire.RegisterRequest) (answers <-chan response, members int) {
	all := distinct(sets)
	to := make(chan response, len(all))
	for _, member := range all {
		if !r.spawn(func(stopped context.Context) {
			within, cancel := detached(ctx)
			defer cancel()
			defer context.AfterFunc(stopped, cancel)()
			reply, err := r.send(within, member, q)
			if stopped.Err() != nil {
				err = ErrStopped
			}
			to <- response{member, reply, err}
		}) {
			to <- response{member: member, err: ErrStopped}
		}
	}
	return to, len(all)
}

// distinct returns the members of all sets, sorted.
func distinct(sets [][]idspace.ID) []idspace.ID {
	return slices.Compact(slices.SortedFunc(slices.Values(slices.Concat(sets...)), idspace.Compare))
}

// detached returns a context that has ctx's deadline but ignores its cancellation.
func detached(ctx context.Context) (context.Context, context.CancelFunc) {
	until, ok := ctx.Deadline()
	ctx = context.WithoutCancel(ctx)
	if ok {
		return context.WithDeadline(ctx, until)
	}
	return context.WithCancel(ctx)
}

// majorities reports whether agreed includes a majority of each set.
func majorities(sets [][]idspace.ID, agreed map[idspace.ID]bool) bool {
	for _, list := range sets {
		n := 0
		for _, member := range list {
			if agreed[member] {
				n++
			}
		}
		if 2*n <= len(list) {
			return false
		}
	}
	return true
}

// fastRead reads the members' records without starting a ballot. It returns the state if a quorum
// has accepted the same ballot, and nil otherwise.
func (r *Register) fastRead(ctx context.Context) (s *wire.RegisterState) {
	sets := r.knownSets()
	records, replied := make(map[idspace.ID]*wire.RegisterRecord), make(map[idspace.ID]bool)
	_ = r.collect(ctx, sets, r.request(sets, nil), func(a response) (done, hurry bool) { // A ballot follows a failure.
		if a.err == nil {
			records[a.member], replied[a.member] = a.reply.Record, true
			s = r.committed(records)
		}
		// If a quorum has replied but disagrees, the other members may be dead.
		return s != nil, r.isQuorum(sets, replied)
	})
	return s
}

// committed returns the newest state in records if a quorum has accepted it, and nil otherwise.
// records must not be empty.
func (r *Register) committed(records map[idspace.ID]*wire.RegisterRecord) *wire.RegisterState {
	var latest *wire.RegisterRecord
	for _, record := range records { // unordered: finds the maximum
		if latest == nil || compare(record.Accepted, latest.Accepted) > 0 {
			latest = record
		}
	}
	same := make(map[idspace.ID]bool)
	for member, record := range records { // unordered: fills a map
		same[member] = compare(record.Accepted, latest.Accepted) == 0
	}
	switch {
	case compare(latest.Accepted, r.ballot) < 0, !r.isQuorum(r.memberSets(latest.State), same):
		return nil
	case latest.State == nil:
		return &wire.RegisterState{Members: wire.PackIDs(r.initial)}
	}
	return latest.State
}
