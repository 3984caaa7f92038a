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

// claim is the value of a register that says who leads.
type claim struct {
	Leader idspace.ID `json:"leader"` // zero: nobody
	Fence  uint64     `json:"fence"`  // grows with each leader
	Beat   uint64     `json:"beat"`   // grows while one leads
}

func parseClaim(value []byte) (c claim, err error) {
	if len(value) == 0 {
		return c, nil
	}
	d := json.NewDecoder(bytes.NewReader(value))
	d.DisallowUnknownFields()
	if err := d.Decode(&c); err != nil || c.Fence == 0 {
		return claim{}, errors.New("the register has another value: use one of its own to elect a leader")
	}
	return c, nil
}

// NamesLeader reports whether a value is that of a register by which a leader is elected.
func NamesLeader(value []byte) bool {
	c, err := parseClaim(value)
	return err == nil && c.Fence > 0
}

// errTaken says that another node leads.
var errTaken = errors.New("another node leads")

// Leadership is the time in which a node leads.
type Leadership struct {
	r      *Register
	leader idspace.ID
	fence  uint64
	term   time.Duration
	until  time.Time // when it is over unless it is renewed; for one goroutine at a time
	stop   func()
	done   chan struct{}
}

// Lead waits until this node may lead, and then leads for as long as it can renew that. Nobody else
// leads before term is over, measured from the last renewal: the others have to see the same claim
// for so long.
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
			err := l.replace(ctx, claim{self, l.fence, 0}, func(is claim) bool { return is == c })
			if err == nil {
				err = l.lead()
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

// replace replaces a claim if it is one that may be replaced. The time in which this node leads
// counts from before the request.
func (l *Leadership) replace(ctx context.Context, by claim, may func(claim) bool) error {
	until := time.Now().Add(l.term)
	_, err := l.r.Update(ctx, func(value []byte) ([]byte, error) {
		is, err := parseClaim(value)
		if err == nil && !may(is) {
			err = errTaken
		}
		if err != nil {
			return nil, err
		}
		return json.Marshal(by)
	})
	if err == nil {
		l.until = until
	}
	return err
}

// mine reports whether a claim is this one, however often it was renewed.
func (l *Leadership) mine(is claim) bool { return is.Leader == l.leader && is.Fence == l.fence }

// lead renews the claim until it is lost, or given back.
func (l *Leadership) lead() error {
	resigned, resign := context.WithCancel(context.Background())
	l.stop = resign
	if !l.r.start(func(ctx context.Context) {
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

// Fence is a number that grows with each leader. Whoever gets orders from leaders can refuse those
// with a lower number than it has seen.
func (l *Leadership) Fence() uint64 { return l.fence }

// Done is closed when the node no longer leads.
func (l *Leadership) Done() <-chan struct{} { return l.done }

// Resign lets another node lead at once.
func (l *Leadership) Resign(ctx context.Context) error {
	l.stop()
	<-l.done
	err := l.replace(ctx, claim{Fence: l.fence}, l.mine)
	if errors.Is(err, errTaken) {
		return nil // it was over already
	}
	return err
}
