package service

import (
	"cmp"
	"context"
	"iter"
	"net"
	"slices"
	"time"
)

// A Replica describes a listener as a [Dialer] sees it.
type Replica struct {
	Addr   Addr
	Zone   string
	Weight int           // see tapestry.WithWeight
	RTT    time.Duration // 0 until it has been measured
	State  State
	// Reason says why a replica is Failing or Unreachable, or why a near one is on Standby.
	Reason string
}

// A State tells whether a replica gets a dialer's calls.
type State string

// The values of State.
const (
	Connecting  State = "connecting"  // new, and has not responded yet
	Active      State = "active"      // gets new calls
	Standby     State = "standby"     // available, but farther than the active ones, or has weight 0
	Failing     State = "failing"     // avoided for a while, because it has refused or failed calls
	Unreachable State = "unreachable" // unresponsive, or no longer listening
)

// Watch returns an iterator over the dialer's view of a service's replicas, best first. It yields
// the current view, which may be empty, and then a new one whenever a replica appears, disappears
// or changes its state or its weight.
//
// If no replica is known and the lookup fails, the iterator yields the error and keeps trying. It
// ends silently when ctx is done, and with an error if name is invalid or the dialer is closed.
func (d *Dialer) Watch(ctx context.Context, name string) iter.Seq2[[]Replica, error] {
	return func(yield func([]Replica, error) bool) {
		p, err := d.acquire(name)
		if err != nil {
			yield(nil, opError("watch", Addr{Service: name}, err))
			return
		}
		defer p.release()
		var last view
		for {
			v, changed := p.view()
			if v.resolved && !v.equal(last) && !yield(slices.Clone(v.replicas), v.err) {
				return
			}
			last = v
			select {
			case <-changed:
			case <-ctx.Done():
				return
			case <-p.ctx.Done():
				yield(nil, opError("watch", Addr{Service: name}, net.ErrClosed))
				return
			}
		}
	}
}

// A view is a snapshot of a pool.
type view struct {
	resolved bool
	replicas []Replica
	err      error
}

// equal compares two views, except for their order and RTTs.
func (v view) equal(w view) bool {
	if v.resolved != w.resolved || (v.err == nil) != (w.err == nil) || len(v.replicas) != len(w.replicas) {
		return false
	}
	for _, a := range v.replicas {
		if !slices.ContainsFunc(w.replicas, func(b Replica) bool {
			return a.Addr == b.Addr && a.Zone == b.Zone && a.Weight == b.Weight && a.State == b.State
		}) {
			return false
		}
	}
	return true
}

func (p *pool) view() (view, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	v := view{resolved: p.resolved}
	for _, r := range p.picker.Replicas {
		if !r.listed && !r.ready() {
			continue
		}
		at := Replica{Addr: Addr{r.id, p.name}, Zone: r.zone, Weight: r.Weight(), State: r.state()}
		at.Reason = r.reason(at.State)
		if r.link != nil {
			at.RTT = r.link.status.RTT
		}
		v.replicas = append(v.replicas, at)
	}
	// A node that has long been alone trusts its lookups again, but not its watches.
	if err := cmp.Or(p.lookupErr, p.watchErr); len(v.replicas) == 0 && err != nil {
		v.err = opError("watch", Addr{Service: p.name}, err)
	}
	return v, p.changed.Next()
}

// reason returns the Reason for the replica's state s.
func (r *replica) reason(s State) string {
	switch {
	case s == Unreachable && r.link == nil && r.err != nil:
		return r.err.Error()
	case s == Unreachable:
		return "it does not respond"
	case s == Failing && r.IsBackingOff(time.Now()):
		return "it has refused a call"
	case s == Failing:
		return "its calls fail or time out"
	case s == Standby && r.IsBacklogged():
		return "calls pile up there"
	}
	return ""
}

func (r *replica) state() State {
	switch {
	case r.Active():
		return Active
	case r.Healthy(time.Now()):
		return Standby
	case r.ready():
		return Failing
	case r.Connecting && r.err == nil:
		return Connecting
	}
	return Unreachable
}
