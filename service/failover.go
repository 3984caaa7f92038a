package service

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/feature/endpoint/mux"
)

const (
	defaultGrace    = 5 * time.Minute
	defaultMaxGrace = 24 * time.Hour
	// minOutage is the time that a session gets to resume, even if its replica is not listed.
	minOutage = time.Second
)

// Grace sets how long established connections wait for an unresponsive replica. By default they
// wait five minutes, but only up to ten seconds if the dialer reaches another replica meanwhile.
// An explicit grace applies in either case. New connections go to other replicas regardless.
func Grace(grace time.Duration) DialOption { return func(d *Dialer) { d.grace = &grace } }

// failOver moves calls away from unresponsive replicas.
func (p *pool) failOver() {
	for _, k := range p.links {
		if !k.status.Unresponsive {
			continue
		}
		if slices.ContainsFunc(p.picker.Replicas, (*replica).Active) {
			k.abandon()
		}
		if k.moved.After(k.status.AliveAt) {
			k.channel.Moved()
		}
		replaces := func(other *replica) bool { return other.replaces(k) }
		if p.dialer.grace == nil && slices.ContainsFunc(p.picker.Replicas, replaces) {
			k.channel.Abort(mux.ErrUnresponsive)
		}
	}
}

// replaces reports whether r justifies giving up the unresponsive link k. It must rule out an
// outage of this host, which also ends k's listing, and after which sessions recover one by one.
func (r *replica) replaces(k *link) bool {
	if !r.ready() {
		return false
	}
	if r.id == r.pool.dialer.self {
		return k.status.TimedOut && !k.connectedSince.IsZero() && time.Since(k.connectedSince) >= mux.ServerTimeout/2
	}
	answered := r.link.status.AliveAt
	if answered.Before(k.since) {
		return false
	}
	if r.link.since.After(k.status.AliveAt) { // r is new, or has had an outage too.
		return k.status.TimedOut && answered.Sub(r.link.since) >= mux.ServerTimeout
	}
	vanished := !k.replica.listed && !k.status.Draining
	return k.status.TimedOut || (vanished && time.Since(k.since) >= minOutage)
}

// probeAll pings the responsive replicas, which shows whether this host is still connected.
func (p *pool) probeAll() {
	for _, r := range p.picker.Replicas {
		if r.ready() {
			r.link.channel.Probe()
		}
	}
}

// checkConnected is called every second while k is unresponsive. If this node is a replica itself,
// that says nothing about its network, so it pings its neighbors.
func (k *link) checkConnected() {
	p, e := k.pool, k.pool.dialer.endpoint
	p.mu.Lock()
	p.probeAll()
	own := p.find(p.dialer.self) != nil
	p.mu.Unlock()
	connected := own && e.Connected(k.replica.id)
	p.update(func() {
		if !connected {
			k.connectedSince = time.Time{}
		} else if k.connectedSince.IsZero() {
			k.connectedSince = time.Now()
		}
	})
}
