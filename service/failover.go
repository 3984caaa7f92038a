package service

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/service/mux"
)

// Grace sets how long established connections wait for an unresponsive replica. By default they
// wait five minutes, but only up to ten seconds if the dialer reaches another replica meanwhile.
// An explicit grace applies in either case. New connections go to other replicas regardless.
func Grace(grace time.Duration) DialOption { return func(d *Dialer) { d.grace = &grace } }

// failOver moves calls away from unresponsive replicas.
func (p *pool) failOver() {
	for _, r := range p.picker.Replicas {
		if !r.unresponsive() {
			continue
		}
		if slices.ContainsFunc(p.picker.Replicas, (*replica).Active) {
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
	return !r.listed && slices.ContainsFunc(p.picker.Replicas, func(other *replica) bool {
		return other.ready() && other.id != p.dialer.endpoint.Self &&
			!other.link.since.After(aliveAt) && !other.link.session.AliveAt().Before(r.link.since)
	})
}

// probeAll pings the responsive replicas, which shows whether this host is still connected.
func (p *pool) probeAll() {
	for _, r := range p.picker.Replicas {
		if r.ready() {
			r.link.session.Probe()
		}
	}
}
