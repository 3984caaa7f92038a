package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/job"
	"github.com/tapestry-dolr/tapestry/internal/service/mux"
	"github.com/tapestry-dolr/tapestry/internal/service/spread"
)

const (
	// preferenceTimeout is how long calls wait for a new replica in a preferred zone to connect.
	preferenceTimeout = time.Second
	// maxFailures is the number of consecutive failed requests that eject a replica. One refused
	// connection suffices.
	maxFailures = 3
)

// ejectionBackoff gives the times for which a failing replica gets no calls.
var ejectionBackoff = job.Backoff{Min: 100 * time.Millisecond, Max: 5 * time.Second}

// ready reports whether the replica has a working session.
func (r *replica) ready() bool {
	return r.link != nil && r.link.status.Ready && !r.link.status.Unresponsive && !r.link.status.Draining
}

func (r *replica) healthy() bool { return r.ready() && !time.Now().Before(r.ejectedUntil) }

func (r *replica) unresponsive() bool {
	return r.link != nil && r.link.status.Unresponsive && !r.link.status.Draining
}

func (r *replica) rtt() time.Duration {
	if r.link == nil || !r.link.status.Ready {
		return math.MaxInt64
	}
	return r.link.status.RTT
}

// asNearAs reports whether r should share the calls of best. The limit is wider for a replica that
// already does, so that noise does not move calls back and forth.
func (r *replica) asNearAs(best *replica) bool {
	limit := spread.NearLimit(best.rtt())
	if r.active {
		limit += best.rtt() / 2
	}
	return r.match == best.match && r.rtt() <= limit
}

// rank sorts the replicas, selects the active ones, and moves calls away from unresponsive ones.
func (p *pool) rank() {
	slices.SortFunc(p.replicas, func(a, b *replica) int {
		return cmp.Or(cmp.Compare(b.match, a.match), cmp.Compare(a.rtt(), b.rtt()), cmp.Compare(a.id, b.id))
	})
	active := p.choose(func(*replica) bool { return true }, nil)
	for _, r := range p.replicas {
		r.active = slices.Contains(active, r)
		if !r.unresponsive() {
			continue
		}
		if len(active) > 0 {
			r.link.abandon()
		}
		if p.confirmedGone(r) {
			r.link.session.Abort(mux.ErrUnresponsive)
		}
	}
}

// confirmedGone reports whether the overlay confirms that an unresponsive replica is gone, so that
// its session need not time out.
func (p *pool) confirmedGone(r *replica) bool {
	aliveAt := r.link.session.AliveAt()
	if r.link.moved.After(aliveAt) {
		return true
	}
	// An outage of this host also ends the listing. That is ruled out only if another replica has
	// stayed responsive throughout: after an outage, sessions recover one by one.
	return !r.listed && slices.ContainsFunc(p.replicas, func(other *replica) bool {
		return other.ready() && other.id != p.dialer.endpoint.Self &&
			!other.link.since.After(aliveAt) && !other.link.session.AliveAt().Before(r.link.since)
	})
}

// probeAll pings the responsive replicas, which shows whether this host is still connected.
func (p *pool) probeAll() {
	for _, r := range p.replicas {
		if r.ready() {
			r.link.session.Probe()
		}
	}
}

// choose appends to buf the eligible replicas that should get the next call. Saturated ones are
// still included; see pick.
func (p *pool) choose(eligible func(*replica) bool, buf []*replica) []*replica {
	near := p.nearest(func(r *replica) bool { return r.healthy() && eligible(r) }, buf)
	if len(near) == 0 { // An ejected replica is better than none.
		near = p.nearest(func(r *replica) bool { return r.ready() && eligible(r) }, buf)
	}
	if len(near) > 0 && slices.ContainsFunc(p.replicas, func(r *replica) bool {
		return r.match > near[0].match && r.connecting && time.Since(r.added) < preferenceTimeout && eligible(r)
	}) {
		return nil
	}
	return near
}

// nearest appends to buf the best usable replica, and the usable ones that are about as near.
func (p *pool) nearest(usable func(*replica) bool, buf []*replica) []*replica {
	for _, r := range p.replicas {
		if usable(r) && (len(buf) == 0 || r.asNearAs(buf[0])) {
			buf = append(buf, r)
		}
	}
	return buf
}

// A selection is the state of one dial or request across its attempts.
type selection struct {
	only      peer.ID // if not empty, no other replica is eligible
	tried     []*link
	errs      []error
	refreshed bool
}

func (s *selection) eligible(r *replica) bool {
	return (s.only == "" || s.only == r.id) && !slices.Contains(s.tried, r.link)
}

// exclude records a failed attempt. The replica becomes eligible again with its next session.
func (s *selection) exclude(c call, err error) {
	s.tried = append(s.tried, c.link)
	s.errs = append(s.errs, fmt.Errorf("%s: %w", c.replica.id, err))
}

// pick starts a call to the best replica. It waits while there is none, but one may become ready.
func (p *pool) pick(ctx context.Context, s *selection) (call, error) {
	var timeout <-chan time.Time
	for len(s.tried) < 2*maxReplicas {
		if err := ctx.Err(); err != nil {
			return call{}, err
		}
		if p.ctx.Err() != nil {
			return call{}, net.ErrClosed
		}
		c, changed := p.tryPick(s)
		if c.replica != nil {
			return c, nil
		}
		if changed == nil {
			break
		}
		if timeout == nil {
			timeout = time.After(tapestry.DefaultTimeout)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-p.ctx.Done():
		case <-timeout:
			return call{}, p.failure(s)
		}
	}
	return call{}, p.failure(s)
}

// tryPick returns a call, or a channel to wait on before trying again, or neither.
func (p *pool) tryPick(s *selection) (call, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var buf [maxReplicas]*replica
	var near []*replica
	if limit := p.dialer.spillAt; limit > 0 {
		near = p.choose(func(r *replica) bool { return r.inFlight < limit && (r.healthy() || r.connecting) && s.eligible(r) }, buf[:0])
	}
	if len(near) == 0 {
		near = p.choose(s.eligible, buf[:0])
	}
	switch {
	case len(near) > 0:
		r := spread.LessLoaded(near, func(r *replica) int { return r.inFlight })
		r.inFlight++
		return call{r, r.link}, nil
	case !p.resolved:
		s.refreshed = true
	case !s.refreshed && s.only == "":
		s.refreshed = true
		p.refresh()
	case !p.refreshing && !slices.ContainsFunc(p.replicas, func(r *replica) bool { return (r.connecting || r.unresponsive()) && s.eligible(r) }):
		return call{}, nil
	}
	return call{}, p.changed
}

// failure explains why no replica is left for s.
func (p *pool) failure(s *selection) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	errs := slices.Clone(s.errs)
	for _, r := range p.replicas {
		if s.eligible(r) && (r.listed || r.connecting) {
			errs = append(errs, fmt.Errorf("%s: %w", r.id, cmp.Or(r.err, mux.ErrUnresponsive)))
		}
	}
	switch {
	case len(errs) > 1:
		return fmt.Errorf("no replica is available: %w (and %d more)", errs[0], len(errs)-1)
	case len(errs) == 1:
		return fmt.Errorf("no replica is available: %w", errs[0])
	case p.lookupErr != nil:
		return p.lookupErr
	case !p.resolved || p.refreshing:
		return tapestry.ErrUnknown
	}
	return errNoReplicas{}
}

// errNoReplicas matches tapestry.ErrNotFound.
type errNoReplicas struct{}

func (errNoReplicas) Error() string { return "the service has no replicas" }
func (errNoReplicas) Unwrap() error { return tapestry.ErrNotFound }

// A call is a connection or a request that counts toward the load of a replica.
type call struct {
	replica *replica
	link    *link
}

// report records whether the replica has served the call, and ejects one that keeps failing. ctx is
// the caller's. A missed deadline counts as one failure, and a cancellation as none.
func (c call) report(ctx context.Context, err error) {
	if err != nil && ctx.Err() == context.Canceled || errors.Is(err, mux.Draining) {
		return
	}
	r, p := c.replica, c.replica.pool
	if err == nil {
		p.mu.Lock()
		defer p.mu.Unlock()
		r.failures, r.ejections = 0, 0
		return
	}
	p.update(func() {
		r.failures++
		if r.healthy() && (r.failures >= maxFailures || ctx.Err() == nil && errors.As(err, new(dialError))) {
			delay := ejectionBackoff.Delay(r.ejections)
			r.ejections++
			r.ejectedUntil = time.Now().Add(delay)
			p.updateAfter(delay)
		}
	})
}

// end must be called once for each call.
func (c call) end() {
	p := c.replica.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	c.replica.inFlight--
	if c.link.status.Draining {
		c.link.http.CloseIdleConnections() // The call may have begun just before the link was retired.
	}
}
