package register

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Elections tracks the candidacies and leaderships of one node, so that the node can end them all.
// However one of them ends, its claim is released, so that the next leader need not wait for it to
// expire.
type Elections struct {
	self    idspace.ID
	ctx     context.Context // canceled by Resign
	cancel  context.CancelFunc
	running job.Tracker // candidacies and leaderships, until their claims are released
}

// newElections returns the Elections of the node self.
func newElections(self idspace.ID) *Elections {
	e := &Elections{self: self}
	e.ctx, e.cancel = context.WithCancel(context.Background())
	return e
}

// Resign ends all current and future candidacies and leaderships, and waits until their claims are
// released.
func (e *Elections) Resign(ctx context.Context) error {
	e.cancel()
	if n := e.running.Wait(ctx); n > 0 {
		return fmt.Errorf("%d leader leases were not released, and will expire: %w", n, ctx.Err())
	}
	return nil
}

// errTaken reports that another node has replaced the expected claim.
var errTaken = errors.New("another node leads")

const (
	// maxPollInterval is how soon a candidate notices that a claim has been released.
	maxPollInterval = time.Second
	// minReleaseTimeout is how long the release of a claim is attempted, if the term is shorter.
	minReleaseTimeout = 10 * time.Second
)

// A Leadership is a leader lease held by this node.
type Leadership struct {
	r      *Register
	leader idspace.ID
	fence  uint64
	term   time.Duration
	// The claims of this lease have renewal numbers from first to last. first is random, to tell them
	// from the claims of another candidacy of the same node.
	first, last uint32
	until       atomic.Pointer[time.Time] // expiry of the lease

	ctx        context.Context // done when the lease ends
	end        context.CancelFunc
	released   chan struct{} // closed when releaseErr is set
	releaseErr error
}

// Lead blocks until this node acquires the leader lease of r, then renews the lease in the
// background. A candidate takes over only after it has seen the same claim for that claim's whole
// term, so no other node leads within a term of the last renewal.
func (e *Elections) Lead(ctx context.Context, r *Register, term time.Duration) (*Leadership, error) {
	task := e.running.Begin()
	ctx, cancel := job.WithCancelOf(ctx, e.ctx)
	defer cancel()
	l, err := e.campaign(ctx, r, term)
	if l == nil || !r.spawn(func(stopped context.Context) {
		defer e.running.End(task)
		if err == nil {
			l.renewUntilEnd(stopped)
		}
		l.release(stopped)
	}) {
		e.running.End(task)
		if l != nil {
			l.end()
			return nil, ErrStopped
		}
	}
	switch {
	case err == nil:
		r.awaitAdvertised(ctx) // The lease is already being renewed.
		return l, nil
	case e.ctx.Err() != nil:
		return nil, ErrStopped
	}
	return nil, err
}

// campaign acquires the lease. If it fails after it may have written a claim, it returns both the
// Leadership and the error.
func (e *Elections) campaign(ctx context.Context, r *Register, term time.Duration) (*Leadership, error) {
	for ctx.Err() == nil {
		c, unchanged, err := r.readClaim(ctx)
		if err != nil {
			return nil, err
		}
		theirs := cmp.Or(c.term(), term)
		if c.Leader.IsZero() || unchanged >= theirs {
			l := &Leadership{r: r, leader: e.self, fence: c.Fence + 1, term: term, first: rand.Uint32(), released: make(chan struct{})}
			l.last = l.first
			l.ctx, l.end = context.WithCancel(e.ctx)
			if err := l.acquire(ctx, c); !errors.Is(err, errTaken) {
				return l, err
			}
			l.end()
		}
		job.Sleep(ctx, min(max(theirs/5, 20*time.Millisecond), maxPollInterval))
	}
	return nil, ctx.Err()
}

// acquire replaces the claim old. If that takes longer than a term, it renews the lease at once.
func (l *Leadership) acquire(ctx context.Context, old claim) error {
	err := l.extend(ctx, func(current claim) bool { return current == old })
	if err == nil && l.expired() {
		err = l.renew(ctx)
	}
	if err == nil && l.expired() {
		err = fmt.Errorf("the members take longer to respond than the term of %v", l.term)
	}
	return err
}

func (l *Leadership) renew(ctx context.Context) error {
	l.last++
	return l.extend(ctx, l.mine)
}

// extend writes this lease's claim if expected accepts the current one. The new term is measured
// from before the claim is sent, so the lease expires here first.
func (l *Leadership) extend(ctx context.Context, expected func(claim) bool) error {
	var until time.Time
	err := l.replace(ctx, claim{l.leader, l.fence, beatOf(l.term, l.last)}, func(current claim) bool {
		until = time.Now().Add(l.term)
		return expected(current)
	})
	if err == nil {
		l.until.Store(&until)
	}
	return err
}

// replace sets the claim to next if expected accepts the current claim.
func (l *Leadership) replace(ctx context.Context, next claim, expected func(claim) bool) error {
	_, err := l.r.updateValue(ctx, func(value []byte) ([]byte, error) {
		current, err := parseClaim(value)
		if err == nil && !expected(current) {
			err = errTaken
		}
		if err != nil {
			return nil, err
		}
		return json.Marshal(next)
	})
	return err
}

// mine reports whether a claim belongs to this lease.
func (l *Leadership) mine(current claim) bool {
	return current.Leader == l.leader && current.Fence == l.fence && uint32(current.Beat)-l.first <= l.last-l.first
}

func (l *Leadership) expired() bool { return !time.Now().Before(*l.until.Load()) }

// renewUntilEnd renews the lease until it is lost or resigned, or the node stops.
func (l *Leadership) renewUntilEnd(stopped context.Context) {
	defer context.AfterFunc(stopped, l.end)()
	for job.Sleep(l.ctx, min(l.term/3, time.Until(*l.until.Load())/2)) {
		within, cancel := context.WithDeadline(l.ctx, *l.until.Load())
		err := l.renew(within)
		cancel()
		if err != nil {
			return
		}
	}
}

// release ends the lease and removes its claim, unless another node has replaced that already.
func (l *Leadership) release(stopped context.Context) {
	defer close(l.released)
	l.end()
	ctx, cancel := context.WithTimeout(stopped, max(l.term, minReleaseTimeout))
	defer cancel()
	switch err := l.replace(ctx, claim{Fence: l.fence}, l.mine); {
	case err != nil && stopped.Err() != nil:
		l.releaseErr = ErrStopped
	case !errors.Is(err, errTaken):
		l.releaseErr = err
	}
}

// Fence returns the fencing token, which increases with each leader. Recipients of a leader's
// commands can reject tokens lower than the highest that they have seen.
func (l *Leadership) Fence() uint64 { return l.fence }

// Context returns a context that is canceled when the lease ends.
func (l *Leadership) Context() context.Context {
	if l.expired() { // After a pause of the process, the caller may run before the timers do.
		l.end()
	}
	return l.ctx
}

// Resign ends the lease, and waits until another node can take over. If ctx is done first, the
// release continues in the background.
func (l *Leadership) Resign(ctx context.Context) error {
	l.end()
	select {
	case <-l.released:
		return l.releaseErr
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", ErrIndeterminate, ctx.Err())
	}
}
