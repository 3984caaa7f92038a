package register

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Members returns the members of the register. During a change, these are the new members.
func (r *Register) Members(ctx context.Context) ([]idspace.ID, error) {
	s, err := r.Read(ctx)
	if err != nil {
		return nil, err
	}
	sets := r.memberSets(s)
	return sets[len(sets)-1], nil
}

// SetMembers replaces the members of the register.
func (r *Register) SetMembers(ctx context.Context, members []idspace.ID) error {
	current, err := r.Read(ctx)
	if err != nil {
		return err
	}
	r.introduce(ctx, members, r.lowestPrepare(current))
	if err := r.checkNewMembers(ctx, current, members); err != nil {
		return err
	}
	if err := r.lock(ctx); err != nil {
		return err
	}
	defer r.awaitAdvertised(ctx)
	defer r.turn.Unlock()
	_, err = r.update(ctx, func(s *wire.RegisterState) error {
		s.Next = wire.PackIDs(members)
		return nil
	})
	if err != nil {
		return err
	}
	// A second, empty update completes the transition to the new members.
	if _, err = r.update(ctx, noEdit); err != nil && !errors.Is(err, ErrIndeterminate) {
		err = fmt.Errorf("%w: %w", ErrIndeterminate, err)
	}
	return err
}

// An IntroduceFunc sends q to the future members, and waits for the replies of those that are up.
// One that the next ballot overtakes cannot vote until it has recovered, so the register would
// survive fewer crashes.
type IntroduceFunc func(ctx context.Context, members []idspace.ID, q *wire.RegisterRequest)

// ErrNewMembers reports that SetMembers has changed nothing, because the register would have become
// unavailable.
var ErrNewMembers = errors.New("the members are unchanged, because a majority of the new ones must respond and have a datastore")

// newMemberTimeout is how long a new member has to respond.
const newMemberTimeout = 5 * time.Second

// checkNewMembers checks that a majority of members can vote. A change of members cannot be taken
// back without that majority. The check is a prepare request with the lowest ballot, which makes a
// node without a record obtain one from the members of current, and has no other effect.
func (r *Register) checkNewMembers(ctx context.Context, current *wire.RegisterState, members []idspace.ID) error {
	within, cancel := context.WithTimeout(ctx, newMemberTimeout)
	defer cancel()
	sets := [][]idspace.ID{members}
	answers, waiting := r.broadcast(within, sets, r.lowestPrepare(current))
	fit, errs := make(map[idspace.ID]bool), []error{ErrNewMembers}
	expiry := overlay.Expiry(ctx)
	for ; waiting > 0 && !majorities(sets, fit); waiting-- {
		select {
		case a := <-answers:
			fit[a.member] = a.err == nil
			if errors.Is(a.err, ErrStopped) {
				return ErrStopped
			} else if overlay.TimedOut(expiry, a.err) {
				errs = append(errs, fmt.Errorf("%s: %w", a.member, context.DeadlineExceeded))
			} else if a.err != nil { // The cause is not wrapped: it does not describe the outcome of this call.
				errs = append(errs, fmt.Errorf("%s: %v", a.member, a.err))
			}
		case <-ctx.Done():
			return errors.Join(append(errs, ctx.Err())...)
		}
	}
	if !majorities(sets, fit) {
		return errors.Join(errs...)
	}
	return nil
}

// A DiscoverFunc looks up the nodes that advertise a register, and calls found with the record of
// each, possibly concurrently. It returns when all have responded or failed. With rootsOnly, no
// other nodes confirm an absence.
type DiscoverFunc func(ctx context.Context, name string, rootsOnly bool, found func(*wire.RegisterRecord)) error

const (
	// slowRound is the duration of a round after which the members are looked up again. All members
	// that the proposer knows may have been replaced.
	slowRound = 500 * time.Millisecond
	// discoverTimeout bounds one lookup, and discoverInterval is the minimum time between two.
	discoverTimeout  = 5 * time.Second
	discoverInterval = time.Second
)

var errMembersChanged = errors.New("the members have changed")

// Discover learns the members of the register from the first node that advertises it, and reports
// whether there is one. It must not run concurrently with another method.
func (r *Register) Discover(ctx context.Context) (found bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if r.rootsOnly { // Its queries may be dropped on their way, so leave time for the next attempt.
		ctx, cancel = context.WithTimeout(ctx, discoverTimeout)
		defer cancel()
	}
	err = r.discover(ctx, r.name, r.rootsOnly, func(record *wire.RegisterRecord) {
		r.hint(record)
		cancel()
	})
	for len(r.hints) > 0 {
		r.Learn(<-r.hints)
	}
	if errors.Is(err, overlay.ErrNotFound) && !errors.As(err, new(*overlay.SilentError)) {
		r.absentAt = time.Now()
	}
	// The confirmation can time out on a distant node every time, so such attempts alternate.
	r.rootsOnly = !r.rootsOnly && errors.Is(err, overlay.ErrUnknown)
	r.unfound = r.known == nil
	return !r.unfound, err
}

const notCreated = "the register is not created, because it may exist on nodes that do not respond"

// checkAbsent fails if the proposer knows no state, and the register may exist on other members
// than those that the caller has named.
func (r *Register) checkAbsent(ctx context.Context) error {
	if r.known != nil || r.discover == nil || time.Since(r.absentAt) < discoverTimeout {
		return nil
	}
	found, err := r.Discover(ctx)
	switch {
	case found:
		return errMembersChanged
	case time.Since(r.absentAt) < discoverTimeout:
		return nil
	}
	job.Sleep(ctx, discoverInterval)
	return r.reasons.add(notCreated, fmt.Errorf("%v", cmp.Or(err, overlay.ErrUnknown)), false)
}

// awaitAdvertised waits until other nodes can discover a register that has just been created.
// Members hold back their reply to the check of new members until they have advertised it.
func (r *Register) awaitAdvertised(ctx context.Context) {
	if s := r.created.Load(); s != nil {
		_ = r.checkNewMembers(ctx, s, wire.IDs(s.Members)) // The change has succeeded in any case.
		r.created.Store(nil)
	}
}

// hint passes a record to the next round that waits for replies.
func (r *Register) hint(record *wire.RegisterRecord) {
	select {
	case r.hints <- record:
	default: // The next lookup finds the record again.
	}
}

// rediscover looks the members up in the background, unless a lookup is running or has just ended.
func (r *Register) rediscover() {
	if r.discover == nil || !r.discovering.CompareAndSwap(false, true) {
		return
	}
	r.spawn(func(ctx context.Context) {
		defer r.discovering.Store(false)
		within, cancel := context.WithTimeout(ctx, discoverTimeout)
		defer cancel()
		_ = r.discover(within, r.name, false, r.hint) // The round reports its own error.
		job.Sleep(ctx, discoverInterval)
	})
}

// awaitOtherMembers waits briefly for a lookup to find members other than the known ones, and
// reports whether it did. The known ones may have been retired and wiped.
func (r *Register) awaitOtherMembers(ctx context.Context) bool {
	timeout := time.After(2 * discoverInterval)
	for r.known != nil && r.discover != nil {
		select {
		case hint := <-r.hints:
			if r.learnMembers(hint) {
				return true
			}
		case <-time.After(slowRound):
			r.rediscover()
		case <-timeout:
			return false
		case <-ctx.Done():
			return false
		}
	}
	return false
}

// learnMembers is like Learn, and reports whether the members have changed.
func (r *Register) learnMembers(record *wire.RegisterRecord) (changed bool) {
	before := r.knownSets()
	r.Learn(record)
	return !sameSets(before, r.knownSets())
}
