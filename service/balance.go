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

	logging "github.com/ipfs/go-log/v2"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
	"github.com/tapestry-dolr/tapestry/internal/feature/stack"
	"github.com/tapestry-dolr/tapestry/locate/replicas"
)

// ready reports whether the replica has a working session.
func (r *replica) ready() bool {
	return r.link != nil && r.link.status.Ready && !r.link.status.Unresponsive && !r.link.status.Draining
}

// expected reports whether a replica that is not ready is worth waiting for.
func (r *replica) expected() bool {
	if r.link == nil {
		return r.Connecting
	}
	status := r.link.status
	return status.Unresponsive && !status.Draining && (r.listed || !status.TimedOut)
}

var logger = logging.Logger("tapestry/net")

// rank passes the state of the sessions to the picker, and moves calls away from unresponsive ones.
func (p *pool) rank() {
	for _, r := range p.picker.Replicas {
		r.Down = !r.ready()
		r.Latency = math.MaxInt64
		if r.link != nil && r.link.status.Ready {
			r.Latency = r.link.status.RTT
		}
	}
	p.picker.Rank(time.Now(), func(a, b *replica) int { return cmp.Compare(b.Score, a.Score) })
	p.failOver()
	for _, r := range p.picker.Replicas {
		r.logIfAvoided()
	}
}

// avoidedLogInterval is the minimum time between two log lines about one replica, which may return
// for a trial every few seconds.
const avoidedLogInterval = time.Minute

func (r *replica) logIfAvoided() {
	if r.Active() || !r.ready() || time.Since(r.logged) < avoidedLogInterval {
		return
	}
	if why := r.reason(r.state()); why != "" {
		r.logged = time.Now()
		logger.Warnw("a replica is avoided", "service", r.pool.name, "peer", r.id, "reason", why)
	}
}

// pick starts a call to the best replica. It waits while there is none, but one may become ready:
// until the deadline of ctx or, without one, for tapestry.DefaultTimeout.
func (p *pool) pick(ctx context.Context, s *selection) (call, error) {
	var timeout <-chan time.Time
	for len(s.tried) < 2*minSessions {
		if err := ctx.Err(); err != nil {
			return call{}, stack.Of(p.dialer.node).Overlay.ExplainFailure(err)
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
		if _, bounded := ctx.Deadline(); !bounded && timeout == nil {
			timeout = time.After(tapestry.DefaultTimeout)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		case <-p.ctx.Done():
		case <-timeout:
			return call{}, fmt.Errorf("%w: %w", p.failure(s), context.DeadlineExceeded)
		}
	}
	return call{}, p.failure(s)
}

// tryPick returns a call, or a channel to wait on before trying again, or neither.
func (p *pool) tryPick(s *selection) (call, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c, ok := p.startCall(s.deadline, s.eligible)
	if !ok && s.readmitSlow() {
		c, ok = p.startCall(s.deadline, s.eligible)
	}
	switch {
	case ok:
		c.mode = s.modeFor(c.replica)
		return c, nil
	case p.settling():
	case !p.resolved:
		s.refreshed = true
	case !s.refreshed && s.only == "":
		s.refreshed = true
		p.refresh()
	case !p.refreshing && !slices.ContainsFunc(p.picker.Replicas, func(r *replica) bool { return r.expected() && s.eligible(r) }):
		return call{}, nil
	}
	return call{}, p.changed.Next()
}

// startCall starts a call to the best eligible replica, if there is one. It requires p.mu.
func (p *pool) startCall(deadline time.Time, eligible func(*replica) bool) (c call, ok bool) {
	if p.settling() {
		return c, false
	}
	now := time.Now()
	r, among := p.picker.Pick(replicas.Call{Now: now, Deadline: deadline}, p.rng, eligible)
	if among == 0 {
		return c, false
	}
	p.explore(r, now)
	p.lastCall = now
	return call{replica: r, link: r.link, began: now}, true
}

// settling reports whether the first call should wait for more replicas. Otherwise the one that
// responds first would get the first call regardless of its weight and, with affinity, all others.
func (p *pool) settling() bool {
	all := p.picker.Replicas
	if !p.lastCall.IsZero() || len(all) == 0 {
		return false
	}
	best := all[0]
	awaitsList := !p.resolved && (p.picker.Affinity || best.Weight() < replicas.DefaultWeight)
	return slices.ContainsFunc(all, func(r *replica) bool {
		mayShare := best.Weight() == 0 || r.estimate <= replicas.EstimateLimit(best.estimate)
		matters := p.picker.Affinity || (mayShare && r.Weight() != best.Weight())
		return (awaitsList || (matters && r.state() == Connecting)) && time.Since(r.Added) < p.picker.PreferenceTimeout
	})
}

// failure explains why no replica is left for s.
func (p *pool) failure(s *selection) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	errs := slices.Clone(s.errs)
	for _, r := range p.picker.Replicas {
		if s.eligible(r) && (r.listed || r.Connecting) {
			errs = append(errs, fmt.Errorf("%s: %w", r.id, cmp.Or(r.err, mux.ErrUnresponsive)))
		}
	}
	// A denial comes first, because no retry helps against it.
	if i := slices.IndexFunc(errs, func(err error) bool { return errors.Is(err, mux.Denied) }); i > 0 {
		errs[0], errs[i] = errs[i], errs[0]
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
