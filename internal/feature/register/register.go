package register

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// ErrIndeterminate reports that too few members replied in time, so an update may or may not have
// been applied.
var ErrIndeterminate = errors.New("timed out waiting for a majority of the members")

// ErrStopped reports that this node has stopped.
var ErrStopped = errors.New("this node has been stopped")

// ErrUnfit is returned by a node that cannot be a member. Its text must not change: peers match it
// in remote errors. If the other members cannot form a majority, a call fails immediately with
// ErrNoQuorum.
var (
	ErrUnfit    = errors.New("it can keep no register")
	ErrNoQuorum = errors.New("too few members can store the register")
)

// A SendFunc sends a request to a member, retransmitting as needed, and returns the reply.
type SendFunc func(ctx context.Context, member idspace.ID, q *wire.RegisterRequest) (*wire.RegisterReply, error)

// A Register is the proposer for one register. It is safe for concurrent use; its calls are
// serialized.
type Register struct {
	name     string
	by       []byte       // random proposer ID, which makes ballots unique
	initial  []idspace.ID // members to use if the register does not exist yet
	send     SendFunc
	spawn    SpawnFunc
	isQuorum func(sets [][]idspace.ID, agreed map[idspace.ID]bool) bool // majorities, unless a test overrides it

	introduce   IntroduceFunc
	discover    DiscoverFunc // nil if the members cannot be looked up
	discovering atomic.Bool
	hints       chan *wire.RegisterRecord // records found by discover, for the next round
	observed    observedClaim
	// created is the first state that was accepted after Discover had found none, until its members
	// have advertised it.
	created atomic.Pointer[wire.RegisterState]

	turn      job.Mutex           // serializes calls
	reasons   reasons             // of the current call
	unfound   bool                // Discover has found nothing, and no state has been accepted since
	rootsOnly bool                // the next Discover asks only the roots
	absentAt  time.Time           // when a lookup last ended as absent
	known     *wire.RegisterState // state with the highest ballot seen, or nil
	ballot    *wire.Ballot        // ballot of known
	highest   uint64              // highest ballot number seen
	promised  *wire.Ballot        // next ballot, if the last accept round promised it; saves the prepare round
	// committedBallot is the last ballot taken from promised. While it is in use, known is certain to
	// have been accepted by a quorum.
	committedBallot *wire.Ballot
}

// A SpawnFunc runs a function in a new goroutine, with a context that is canceled when the node
// stops. It returns false if the node has already stopped.
type SpawnFunc func(func(context.Context)) bool

// New returns a proposer for the named register. members is used only if the register does not
// exist yet.
func New(name string, members []idspace.ID, send SendFunc, spawn SpawnFunc) *Register {
	r := &Register{name: name, by: make([]byte, idspace.Size), initial: members, send: send, spawn: spawn, isQuorum: majorities, turn: job.NewMutex(), reasons: reasons{}}
	r.introduce = func(context.Context, []idspace.ID, *wire.RegisterRequest) {}
	r.hints = make(chan *wire.RegisterRecord, 2*wire.MaxMembers)
	for i := range r.by {
		r.by[i] = byte(rand.Uint32())
	}
	return r
}

// Read returns the current state. It is linearizable: the state includes every update that
// completed before the call.
func (r *Register) Read(ctx context.Context) (*wire.RegisterState, error) {
	if err := r.lock(ctx); err != nil {
		return nil, err
	}
	defer r.awaitAdvertised(ctx)
	defer r.turn.Unlock()
	if s := r.fastRead(ctx); s != nil && r.checkAbsent(ctx) == nil {
		return s, nil
	}
	return r.change(ctx, noEdit)
}

// Update replaces the value with the result of f, which may be called several times. The returned
// state includes the update, and possibly later ones. After ErrIndeterminate the update may have
// been applied.
func (r *Register) Update(ctx context.Context, f func(old []byte) ([]byte, error)) (*wire.RegisterState, error) {
	defer r.awaitAdvertised(ctx)
	return r.updateValue(ctx, f)
}

// updateValue is like Update, but does not wait for a new register's advertisement.
func (r *Register) updateValue(ctx context.Context, f func(old []byte) ([]byte, error)) (*wire.RegisterState, error) {
	if err := r.lock(ctx); err != nil {
		return nil, err
	}
	defer r.turn.Unlock()
	return r.update(ctx, func(s *wire.RegisterState) (err error) {
		s.Value, err = f(s.Value)
		if err == nil && len(s.Value) > wire.MaxRegister {
			err = fmt.Errorf("value of %d bytes, at most %d allowed", len(s.Value), wire.MaxRegister)
		}
		return err
	})
}

func (r *Register) lock(ctx context.Context) error {
	if err := r.turn.LockContext(ctx); err != nil {
		return fmt.Errorf("%w: waiting for an earlier call: %w", ErrIndeterminate, err)
	}
	clear(r.reasons)
	return nil
}

// update is like change, but tags the edit with a random ID, so that it is applied at most once
// across retries.
func (r *Register) update(ctx context.Context, edit func(*wire.RegisterState) error) (*wire.RegisterState, error) {
	id := rand.Uint64()
	var tried uint64 // version that the previous attempt would have created
	return r.change(ctx, func(s *wire.RegisterState) error {
		switch {
		case slices.Contains(s.Recent, id):
			return errAlreadyApplied
		case tried != 0 && s.Version >= tried+wire.MaxRecent:
			// The update may have been applied, and its ID since evicted from Recent.
			return ErrIndeterminate
		}
		if len(s.Next) > 0 {
			s.Members, s.Next = s.Next, nil
		}
		if err := edit(s); err != nil {
			return err
		}
		s.Version++
		s.Recent = append(s.Recent, id)
		s.Recent = s.Recent[max(0, len(s.Recent)-wire.MaxRecent):]
		tried = s.Version
		return nil
	})
}

func noEdit(*wire.RegisterState) error { return nil }

// errAlreadyApplied reports that an earlier attempt applied the update.
var errAlreadyApplied = errors.New("update already applied")

// change runs CASPaxos rounds until a quorum accepts the state that edit produces.
func (r *Register) change(ctx context.Context, edit func(*wire.RegisterState) error) (*wire.RegisterState, error) {
	c := pendingChange{Register: r, edit: edit}
	for try := 0; ; try++ {
		after, final, err := c.round(ctx)
		switch {
		case final:
			return after, err
		case err == nil:
			continue
		case errors.Is(err, ErrStopped) && c.proposed:
			return nil, fmt.Errorf("%w: %w", ErrIndeterminate, ErrStopped)
		case errors.Is(err, ErrStopped):
			return nil, ErrStopped
		case !errors.Is(err, errPreempted):
			r.rediscover()
		}
		if try == 0 && !c.proposed && errors.Is(err, ErrNoQuorum) && !r.awaitOtherMembers(ctx) {
			return nil, err
		}
		if !backOff(ctx, try) {
			return nil, fmt.Errorf("%w: %w", ErrIndeterminate, r.reasons.explain(err))
		}
	}
}

// A pendingChange is the state of one call of change.
type pendingChange struct {
	*Register
	edit     func(*wire.RegisterState) error
	proposed bool // an edited state has been sent, so it may be chosen even if its round has failed
}

// round runs one round of the protocol. Unless final is set, another round must follow.
func (c *pendingChange) round(ctx context.Context) (after *wire.RegisterState, final bool, err error) {
	before, ballot, err := c.prepare(ctx)
	if err != nil {
		return nil, false, err
	}
	delete(c.reasons, notCreated) // The proposal may create it.
	if len(before.Next) > 0 && ballot != c.committedBallot {
		// Commit the pending membership change first: the new members may act alone only once a majority
		// of the old members has accepted it.
		return nil, false, c.accept(ctx, ballot, before, before)
	}
	after = proto.CloneOf(before)
	switch rejected := c.edit(after); {
	case errors.Is(rejected, errAlreadyApplied):
		after = before // The state may not be committed yet, so run the accept round anyway.
	case errors.Is(rejected, ErrIndeterminate), rejected != nil && c.known == nil && !c.proposed:
		return nil, true, rejected
	case rejected != nil:
		// The error may be based on a stale state, so confirm that state first. This also rules out that
		// an earlier round's proposal is chosen later.
		if err := c.accept(ctx, ballot, before, before); err != nil {
			return nil, false, err
		}
		return nil, true, rejected
	}
	c.proposed = true
	err = c.accept(ctx, ballot, before, after)
	return after, err == nil, err
}

// backOff sleeps before a retry, and reports whether ctx is still live. The delay is random, so
// that competing proposers do not livelock.
func backOff(ctx context.Context, try int) bool {
	limit := job.Backoff{Min: 5 * time.Millisecond, Max: 640 * time.Millisecond}.Delay(try)
	return job.Sleep(ctx, rand.N(limit)) && ctx.Err() == nil
}

// request returns a prepare request on behalf of the members of sets, or a read if ballot is nil.
func (r *Register) request(sets [][]idspace.ID, ballot *wire.Ballot) *wire.RegisterRequest {
	return &wire.RegisterRequest{Name: r.name, Ballot: ballot, Members: wire.PackIDs(distinct(sets))}
}

// lowestBallot makes a member create a record, and binds it to nothing.
var lowestBallot = &wire.Ballot{By: make([]byte, idspace.Size)}

// lowestPrepare returns a prepare request with lowestBallot, on behalf of the members of s.
func (r *Register) lowestPrepare(s *wire.RegisterState) *wire.RegisterRequest {
	return r.request(r.memberSets(s), lowestBallot)
}

// prepare returns the latest state, and a ballot that a quorum of its members has promised.
func (r *Register) prepare(ctx context.Context) (*wire.RegisterState, *wire.Ballot, error) {
	if b := r.promised; b != nil {
		r.promised, r.committedBallot = nil, b
		return r.known, b, nil
	}
	if r.highest == 0 { // Members are admitted more easily before any of them has made a promise.
		q := r.lowestPrepare(nil)
		if err := r.poll(ctx, r.memberSets(nil), q); err != nil {
			return nil, nil, err
		}
		r.introduce(ctx, r.initial, q)
	}
	for {
		r.highest++
		ballot := &wire.Ballot{Number: r.highest, By: r.by}
		asked := r.knownSets()
		q := r.request(asked, ballot)
		err := r.poll(ctx, asked, q)
		if err == nil && r.known == nil {
			// A member may lose its disk before the others receive the request. The second request
			// shows that a majority has held the promise at the same time.
			if err = r.checkAbsent(ctx); err == nil {
				err = r.poll(ctx, asked, q)
			}
		}
		if !sameSets(asked, r.knownSets()) || compare(r.ballot, ballot) > 0 {
			continue // Retry: the members have changed, or a higher ballot has been accepted.
		}
		switch {
		case err != nil:
			return nil, nil, err
		case r.known == nil:
			return &wire.RegisterState{Members: wire.PackIDs(r.initial)}, ballot, nil
		default:
			return r.known, ballot, nil
		}
	}
}

// accept runs the accept round for after, which needs a quorum of the members of both states. The
// round also obtains a promise for the next ballot.
func (r *Register) accept(ctx context.Context, ballot *wire.Ballot, before, after *wire.RegisterState) error {
	next := &wire.Ballot{Number: ballot.Number + 1, By: r.by}
	sets := append(r.memberSets(before), r.memberSets(after)...)
	q := r.request(sets, ballot)
	q.State, q.Next = after, next
	if err := r.poll(ctx, sets, q); err != nil {
		return err
	}
	r.known, r.ballot, r.promised, r.highest = after, ballot, next, max(r.highest, next.Number)
	if r.unfound {
		r.unfound = false
		r.created.Store(after)
	}
	return nil
}

// Learn updates the proposer's view from a member's record. The state need not be committed: one
// that only a minority has accepted is as safe a starting point as its predecessor.
func (r *Register) Learn(m *wire.RegisterRecord) {
	r.highest = max(r.highest, m.GetPromised().GetNumber())
	if m.State != nil && compare(m.Accepted, r.ballot) > 0 {
		r.known, r.ballot, r.promised = m.State, m.Accepted, nil
	}
}

// memberSets returns the sets of members that must each provide a majority for s: two during a
// membership change, otherwise one.
func (r *Register) memberSets(s *wire.RegisterState) [][]idspace.ID {
	switch {
	case s == nil:
		return [][]idspace.ID{r.initial}
	case len(s.Next) == 0:
		return [][]idspace.ID{wire.IDs(s.Members)}
	}
	return [][]idspace.ID{wire.IDs(s.Members), wire.IDs(s.Next)}
}

func (r *Register) knownSets() [][]idspace.ID { return r.memberSets(r.known) }

func sameSets(a, b [][]idspace.ID) bool {
	return slices.EqualFunc(a, b, slices.Equal)
}
