package routing

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// parkedSet is the part that holds the envelopes without a usable next hop.
type parkedSet struct {
	interval time.Duration // Config.Park
	charges  charges

	envelopes []*transit // oldest first
	retryAt   mono.Time  // when they are next retried; 0 if not scheduled
}

// add holds an envelope whose possible next hops are all suspected, until the failure detector has
// confirmed or cleared the suspicion.
func (p *parkedSet) add(e env.Env, t *transit) {
	t.tried = nil
	p.envelopes = append(p.envelopes, t)
	p.charges.add(t.owner, 1)
	p.retryIn(e, p.interval)
}

// retryIn schedules a retry of the envelopes that have no usable next hop, unless an earlier retry
// is already scheduled.
func (p *parkedSet) retryIn(e env.Env, in time.Duration) {
	at := e.Now().Add(in)
	if p.retryAt == 0 || at < p.retryAt {
		p.retryAt = at
		e.SetTimer(env.TimerKey{Machine: env.Routing, What: timerPark}, in)
	}
}

// takeAll removes and returns all envelopes, oldest first. They still count against their owners'
// quotas.
func (p *parkedSet) takeAll() []*transit {
	all := p.envelopes
	p.envelopes = nil
	p.retryAt = 0
	return all
}

// unpark retries all envelopes that had no usable next hop.
func (r *Router) unpark(e env.Env) {
	for _, t := range r.parked.takeAll() {
		r.charges.add(t.owner, -1)
		r.reroute(e, t)
	}
}
