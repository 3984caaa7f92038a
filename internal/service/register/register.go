package register

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"google.golang.org/protobuf/proto"
)

// ErrUnclear says that an update was made or not: too few members have answered in time.
var ErrUnclear = errors.New("no majority of the members has answered in time")

// ErrStopped says that this node has been stopped.
var ErrStopped = errors.New("this node has been stopped")

// ErrUnfit is the answer of a member that can never keep a register. If too few others are left, a
// call ends at once with ErrHopeless.
var (
	ErrUnfit    = errors.New("it can keep no register")
	ErrHopeless = errors.New("too few members can keep the register")
)

// Ask sends a request to a member, as often as needed, and returns its answer.
type Ask func(ctx context.Context, member idspace.ID, q *wire.RegisterRequest) (*wire.RegisterReply, error)

// Register is a caller of a register. Its methods may be called from several goroutines; changes
// wait for each other.
type Register struct {
	name  string
	by    []byte       // random, so that no other caller has the same ballots
	first []idspace.ID // the members of a register that does not exist yet
	ask   Ask
	start Start
	count func(lists [][]idspace.ID, agreed map[idspace.ID]bool) bool // majorities, but for tests

	turn    chan struct{}       // held during a change
	known   *wire.RegisterState // the state with the highest ballot that was seen; nil if none was
	ballot  *wire.Ballot        // its ballot
	highest uint64              // the highest number of a ballot that was seen
	steady  *wire.Ballot        // majorities have promised it for a change of known; nil if none has
	// agreedOn was such a ballot: when it was promised, majorities had accepted the state.
	agreedOn *wire.Ballot
}

// Start runs a function on a goroutine of its own, with a context that ends when the node is
// stopped. If it has been stopped, Start returns false.
type Start func(func(context.Context)) bool

// New returns a caller of a register. If there is no register of this name yet, these are its
// members.
func New(name string, members []idspace.ID, ask Ask, start Start) *Register {
	r := &Register{name: name, by: make([]byte, idspace.Size), first: members, ask: ask, start: start, count: majorities, turn: make(chan struct{}, 1)}
	for i := range r.by {
		r.by[i] = byte(rand.Uint32())
	}
	return r
}

// Read returns the value. It has every update that was finished before.
func (r *Register) Read(ctx context.Context) (*wire.RegisterState, error) {
	if err := r.lock(ctx); err != nil {
		return nil, err
	}
	defer r.unlock()
	if s := r.glance(ctx); s != nil {
		return s, nil
	}
	return r.change(ctx, func(s *wire.RegisterState) error { return nil })
}

// Update changes the value by f, which may be called several times. The returned state has the
// update, and may have later ones. If the error is ErrUnclear, the update may have been made.
func (r *Register) Update(ctx context.Context, f func(old []byte) ([]byte, error)) (*wire.RegisterState, error) {
	if err := r.lock(ctx); err != nil {
		return nil, err
	}
	defer r.unlock()
	return r.update(ctx, func(s *wire.RegisterState) (err error) {
		s.Value, err = f(s.Value)
		if err == nil && len(s.Value) > wire.MaxRegister {
			err = fmt.Errorf("value of %d bytes, at most %d allowed", len(s.Value), wire.MaxRegister)
		}
		return err
	})
}

// SetMembers has other nodes keep the value from now on.
func (r *Register) SetMembers(ctx context.Context, members []idspace.ID) error {
	if err := r.lock(ctx); err != nil {
		return err
	}
	defer r.unlock()
	_, err := r.update(ctx, func(s *wire.RegisterState) error {
		s.Next = wire.PackIDs(members)
		return nil
	})
	if err == nil { // every update ends the change of the members that it finds
		_, err = r.update(ctx, func(*wire.RegisterState) error { return nil })
	}
	return err
}

func (r *Register) lock(ctx context.Context) error {
	select {
	case r.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (r *Register) unlock() { <-r.turn }

// update is change with a number, so that it is made once however often it is tried.
func (r *Register) update(ctx context.Context, edit func(*wire.RegisterState) error) (*wire.RegisterState, error) {
	id := rand.Uint64()
	var tried uint64 // the version that it would have made
	return r.change(ctx, func(s *wire.RegisterState) error {
		switch {
		case slices.Contains(s.Recent, id):
			return errMade
		case tried != 0 && s.Version >= tried+wire.MaxRecent:
			return ErrUnclear // it may have been made, and forgotten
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

// errMade says that an earlier try has made the update after all.
var errMade = errors.New("made")

// change replaces the state by what edit makes of it.
func (r *Register) change(ctx context.Context, edit func(*wire.RegisterState) error) (*wire.RegisterState, error) {
	for try := 0; ; try++ {
		before, ballot, err := r.current(ctx)
		if try == 0 && errors.Is(err, ErrHopeless) {
			return nil, err
		}
		if err == nil && len(before.Next) > 0 && ballot != r.agreedOn {
			// The new members may act alone only when a majority of the old ones knows of them.
			if err = r.accept(ctx, ballot, before, before); err == nil {
				continue
			}
		} else if err == nil {
			after := proto.CloneOf(before)
			if err := edit(after); errors.Is(err, errMade) {
				after = before // but it may not be agreed on yet
			} else if err != nil {
				// Others may have changed the state that the error is about, unless there is none yet.
				if r.known == nil || errors.Is(err, ErrUnclear) || r.accept(ctx, ballot, before, before) == nil {
					return nil, err
				}
				if !pause(ctx, try) {
					return nil, fmt.Errorf("%w: %w", ErrUnclear, err)
				}
				continue
			}
			if err = r.accept(ctx, ballot, before, after); err == nil {
				return after, nil
			}
		}
		if errors.Is(err, ErrStopped) {
			return nil, ErrStopped
		}
		if !pause(ctx, try) {
			return nil, fmt.Errorf("%w: %w", ErrUnclear, err)
		}
	}
}

// pause waits before another try. The time is random, so that two callers do not go on being in
// each other's way. It reports whether there is time for another try.
func pause(ctx context.Context, try int) bool {
	return job.Sleep(ctx, rand.N(job.Backoff{Min: 5 * time.Millisecond, Max: 640 * time.Millisecond}.Delay(try))) && ctx.Err() == nil
}

// current returns the state to change, and a ballot that majorities of its members have promised.
func (r *Register) current(ctx context.Context) (*wire.RegisterState, *wire.Ballot, error) {
	if b := r.steady; b != nil {
		r.steady, r.agreedOn = nil, b
		return r.known, b, nil
	}
	for {
		r.highest++
		ballot := &wire.Ballot{Number: r.highest, By: r.by}
		asked := r.lists(r.known)
		err := r.poll(ctx, asked, &wire.RegisterRequest{Name: r.name, Ballot: ballot})
		switch {
		case !sameLists(asked, r.lists(r.known)), compare(r.ballot, ballot) > 0: // others are its members, or another caller was faster
		case err != nil:
			return nil, nil, err
		case r.known == nil:
			return &wire.RegisterState{Members: wire.PackIDs(r.first)}, ballot, nil
		default:
			return r.known, ballot, nil
		}
	}
}

// accept has majorities of the members before and after a change accept it.
func (r *Register) accept(ctx context.Context, ballot *wire.Ballot, before, after *wire.RegisterState) error {
	next := &wire.Ballot{Number: ballot.Number + 1, By: r.by}
	err := r.poll(ctx, append(r.lists(before), r.lists(after)...), &wire.RegisterRequest{Name: r.name, Ballot: ballot, State: after, Next: next})
	if err == nil {
		r.known, r.ballot, r.steady, r.highest = after, ballot, next, max(r.highest, next.Number)
	}
	return err
}

// Learn takes note of what a member has. A state that only a few have accepted may be learned, too:
// to go on from it is as good as from the one before.
func (r *Register) Learn(m *wire.RegisterRecord) {
	r.highest = max(r.highest, m.GetPromised().GetNumber())
	if m.State != nil && compare(m.Accepted, r.ballot) > 0 {
		r.known, r.ballot = m.State, m.Accepted
	}
}

// lists are the groups of members of which majorities are needed.
func (r *Register) lists(s *wire.RegisterState) [][]idspace.ID {
	switch {
	case s == nil:
		return [][]idspace.ID{r.first}
	case len(s.Next) == 0:
		return [][]idspace.ID{wire.IDs(s.Members)}
	}
	return [][]idspace.ID{wire.IDs(s.Members), wire.IDs(s.Next)}
}

func sameLists(a, b [][]idspace.ID) bool {
	return slices.EqualFunc(a, b, func(x, y []idspace.ID) bool { return slices.Equal(x, y) })
}

// answer is what a member has said.
type answer struct {
	member idspace.ID
	reply  *wire.RegisterReply
	err    error
}

// poll sends a request to all members of some lists. It returns without an error when a majority of
// each list has agreed.
func (r *Register) poll(ctx context.Context, lists [][]idspace.ID, q *wire.RegisterRequest) error {
	answers, waiting := r.send(ctx, lists, q)
	agreed, others := make(map[idspace.ID]bool), make(map[idspace.ID]bool) // those that are not hopeless
	for _, member := range slices.Concat(lists...) {
		others[member] = true
	}
	var why []error
	began, enough := time.Now(), (<-chan time.Time)(nil)
	for ; waiting > 0; waiting-- {
		select {
		case <-enough:
			return errors.Join(why...)
		case a := <-answers:
			if a.err != nil {
				why = append(why, fmt.Errorf("%s: %w", a.member.Short(), a.err))
				if others[a.member] = !errors.Is(a.err, ErrUnfit); !r.count(lists, others) {
					return fmt.Errorf("%w: %w", ErrHopeless, errors.Join(why...))
				}
				continue
			}
			r.Learn(a.reply.Record)
			if a.reply.Refused {
				why = append(why, fmt.Errorf("%s: another caller was faster", a.member.Short()))
				if enough == nil { // silent members are not worth waiting for: the next ballot may win without them
					enough = time.After(patience(began))
				}
				continue
			}
			if agreed[a.member] = true; r.count(lists, agreed) {
				return nil
			}
		case <-ctx.Done():
			return errors.Join(append(why, ctx.Err())...)
		}
	}
	return errors.Join(why...)
}

// send sends a request to each member of some lists once, and returns how many these are. Members
// that are slow get it too, after the caller has gone on.
func (r *Register) send(ctx context.Context, lists [][]idspace.ID, q *wire.RegisterRequest) (answers <-chan answer, members int) {
	all := slices.Concat(lists...)
	slices.SortFunc(all, idspace.Compare)
	all = slices.Compact(all)
	to := make(chan answer, len(all))
	for _, member := range all {
		if !r.start(func(stopped context.Context) {
			within, cancel := detached(ctx)
			defer cancel()
			defer context.AfterFunc(stopped, cancel)()
			reply, err := r.ask(within, member, q)
			if stopped.Err() != nil {
				err = ErrStopped
			}
			to <- answer{member, reply, err}
		}) {
			to <- answer{member: member, err: ErrStopped}
		}
	}
	return to, len(all)
}

// detached has the deadline of ctx, but goes on when that is canceled.
func detached(ctx context.Context) (context.Context, context.CancelFunc) {
	if until, ok := ctx.Deadline(); ok {
		return context.WithDeadline(context.WithoutCancel(ctx), until)
	}
	return context.WithCancel(context.WithoutCancel(ctx))
}

// majorities reports whether a majority of each list has agreed.
func majorities(lists [][]idspace.ID, agreed map[idspace.ID]bool) bool {
	for _, list := range lists {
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

// glance asks what the members have, without a change. If majorities have accepted the same ballot,
// that is the value; otherwise it returns nil.
func (r *Register) glance(ctx context.Context) *wire.RegisterState {
	lists := r.lists(r.known)
	answers, waiting := r.send(ctx, lists, &wire.RegisterRequest{Name: r.name})
	have, heard := make(map[idspace.ID]*wire.RegisterRecord), make(map[idspace.ID]bool)
	began, enough := time.Now(), (<-chan time.Time)(nil)
	for ; waiting > 0; waiting-- {
		select {
		case a := <-answers:
			if a.err == nil {
				have[a.member], heard[a.member] = a.reply.Record, true
			}
		case <-enough:
			return nil
		case <-ctx.Done():
			return nil
		}
		if s := r.agreed(have); s != nil {
			return s
		}
		if enough == nil && r.count(lists, heard) { // a change may be under way; the others may be dead
			enough = time.After(patience(began))
		}
	}
	return nil
}

// patience is how long to wait for more members when those that have answered do not agree.
func patience(began time.Time) time.Duration {
	return max(2*time.Since(began), 10*time.Millisecond)
}

// agreed returns the state of which the records show that it was agreed on, nil if there is none.
func (r *Register) agreed(have map[idspace.ID]*wire.RegisterRecord) *wire.RegisterState {
	var latest *wire.RegisterRecord
	for _, record := range have { // unordered: one is the highest
		if latest == nil || compare(record.Accepted, latest.Accepted) > 0 {
			latest = record
		}
	}
	same := make(map[idspace.ID]bool)
	for member, record := range have { // unordered: it becomes a map
		same[member] = compare(record.Accepted, latest.Accepted) == 0
	}
	switch {
	case !r.count(r.lists(latest.GetState()), same):
		return nil
	case latest.State == nil:
		return &wire.RegisterState{Members: wire.PackIDs(r.first)}
	}
	return latest.State
}
