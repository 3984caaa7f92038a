package register

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/job"
)

// A claim is the value of a register that is used for leader election.
type claim struct {
	Leader idspace.ID `json:"leader"` // zero if there is no leader
	Fence  uint64     `json:"fence"`  // fencing token, incremented by each new leader
	Beat   uint64     `json:"beat"`   // incremented by each renewal
}

func parseClaim(value []byte) (c claim, err error) {
	if len(value) == 0 {
		return c, nil
	}
	d := json.NewDecoder(bytes.NewReader(value))
	d.DisallowUnknownFields()
	if err := d.Decode(&c); err != nil || c.Fence == 0 {
		return claim{}, errors.New("the register holds another value: use a dedicated register for leader election")
	}
	return c, nil
}

// NamesLeader reports whether value belongs to a register that is used for leader election.
func NamesLeader(value []byte) bool {
	c, err := parseClaim(value)
	return err == nil && c.Fence > 0
}

// errTaken reports that another node has replaced the expected claim.
var errTaken = errors.New("another node leads")

// A Leadership is a leader lease held by this node.
type Leadership struct {
	r      *Register
	leader idspace.ID
	fence  uint64
	term   time.Duration
	until  time.Time // expiry of the lease; accessed by one goroutine at a time
	stop   func()
	done   chan struct{}
}

// Lead blocks until this node acquires the leader lease, then renews the lease in the background. A
// candidate takes over only after it has seen the same claim for a whole term, so no other node
// leads within a term of the last renewal.
func (r *Register) Lead(ctx context.Context, self idspace.ID, term time.Duration) (*Leadership, error) {
	var seen claim
	var since time.Time
	for {
		s, err := r.Read(ctx)
		if err != nil {
			return nil, err
		}
		c, err := parseClaim(s.Value)
		if err != nil {
			return nil, err
		}
		if c != seen || since.IsZero() {
			seen, since = c, time.Now()
		}
		if c.Leader.IsZero() || time.Since(since) >= term {
			l := &Leadership{r: r, leader: self, fence: c.Fence + 1, term: term, done: make(chan struct{})}
			err := l.replace(ctx, claim{self, l.fence, 0}, func(current claim) bool { return current == c })
			if err == nil {
				err = l.startRenewing()
			}
			if err == nil || !errors.Is(err, errTaken) {
				return l, err
			}
		}
		if !job.Sleep(ctx, term/5) {
			return nil, ctx.Err()
		}
	}
}

// replace sets the claim to next if expected accepts the current claim, and extends the lease. The
// new term is measured from before the request, so the lease expires here first.
func (l *Leadership) replace(ctx context.Context, next claim, expected func(claim) bool) error {
	until := time.Now().Add(l.term)
	_, err := l.r.Update(ctx, func(value []byte) ([]byte, error) {
		current, err := parseClaim(value)
		if err == nil && !expected(current) {
			err = errTaken
		}
		if err != nil {
			return nil, err
		}
		return json.Marshal(next)
	})
	if err == nil {
		l.until = until
	}
	return err
}

// mine reports whether a claim belongs to this lease, ignoring renewals.
func (l *Leadership) mine(current claim) bool {
	return current.Leader == l.leader && current.Fence == l.fence
}

// startRenewing renews the lease in the background until it is lost or resigned.
func (l *Leadership) startRenewing() error {
	resigned, resign := context.WithCancel(context.Background())
	l.stop = resign
	if !l.r.spawn(func(ctx context.Context) {
		defer close(l.done)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(resigned, cancel)()
		for beat := uint64(1); job.Sleep(ctx, min(l.term/3, time.Until(l.until))); beat++ {
			within, cancel := context.WithDeadline(ctx, l.until)
			err := l.replace(within, claim{l.leader, l.fence, beat}, l.mine)
			cancel()
			if err != nil {
				return
			}
		}
	}) {
		return ErrStopped
	}
	return nil
}

// Fence returns the fencing token, which increases with each leader. Recipients of a leader's
// commands can reject tokens lower than the highest that they have seen.
func (l *Leadership) Fence() uint64 { return l.fence }

// Done returns a channel that is closed when the lease ends.
func (l *Leadership) Done() <-chan struct{} { return l.done }

// Resign releases the lease, so that another node can take over immediately.
func (l *Leadership) Resign(ctx context.Context) error {
	l.stop()
	<-l.done
	err := l.replace(ctx, claim{Fence: l.fence}, l.mine)
	if errors.Is(err, errTaken) {
		return nil // The lease had already been lost.
	}
	return err
}
