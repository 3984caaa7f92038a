package choice

import (
	"cmp"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/locate/replicas"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

const (
	// firstNearFactor replaces Policy.NearFactor until an object is in use. Its first calls rest on
	// estimates, whose errors would add to that margin.
	firstNearFactor = 1.1
	// firstContactRTTs is the number of round trips that a stream to an unconnected server takes.
	firstContactRTTs = 3
)

// A Call chooses the servers for the attempts of one message or stream.
type Call struct {
	chooser         *Chooser
	target          Target
	kind            Kind
	began, deadline time.Time
	object          *object
	pool            *pool
	busy            bool

	latest     *server // of the latest attempt
	mayRefresh bool    // Known has spared the call a lookup, and no attempt has begun since
	complete   bool    // its own lookup has asked the roots
	declined   []idspace.ID
}

// IsBusy reports whether the object gets more than a few calls a second.
func (c *Call) IsBusy() bool { return c.busy }

// Known returns the servers that the call may try without a lookup. The result must not be
// modified.
func (c *Call) Known(excluded func(env.Replica) bool) []env.Replica {
	c.chooser.mu.Lock()
	defer c.chooser.mu.Unlock()
	return c.known(excluded, time.Now())
}

func (c *Call) known(excluded func(env.Replica) bool, now time.Time) []env.Replica {
	o := c.object
	if c.kind == FilteredStream || (c.kind == Stream && !o.inUse()) {
		return nil
	}
	servers := o.servers
	if excluded != nil {
		servers = without(servers, excluded)
	}
	isOutdated := now.After(o.expires) || (!o.complete && c.allStruggle(servers, now))
	if len(servers) == 0 || (isOutdated && c.lookupHelps(now)) {
		return nil
	}
	c.mayRefresh = o.inUse()
	return servers
}

// lookupHelps reports whether a lookup of the call's own is better than the known servers. It is
// not if it takes much of the call's time, leaves too little for any good server, or would miss the
// spares.
func (c *Call) lookupHelps(now time.Time) bool {
	o := c.object
	left := cmp.Or(o.cancelTimeout, maxListAge)
	if !c.deadline.IsZero() {
		left = min(left, c.deadline.Sub(now))
	}
	isUrgent := left < 2*o.nearest.took || (c.allStruggle(o.servers, now.Add(o.nearest.took)) && !c.allStruggle(o.servers, now))
	return now.Sub(o.expires) > maxListAge || (!isUrgent && len(o.spares) == 0)
}

// Found records the result of one of the call's lookups; see env.Selector.
func (c *Call) Found(found []env.Replica, complete bool) (wantsMore bool) {
	c.chooser.mu.Lock()
	defer c.chooser.mu.Unlock()
	now := time.Now()
	c.add(found, complete, now)
	c.complete = c.complete || complete
	mayBeMore := !c.object.complete || len(c.object.servers) > len(found)
	return !c.complete && mayBeMore && c.allStruggle(found, now)
}

func (c *Call) add(found []env.Replica, complete bool, now time.Time) {
	c.object.add(found, complete, now)
	c.heardOf(found, now)
}

func (c *Call) heardOf(found []env.Replica, now time.Time) {
	for _, r := range found {
		s := c.serverOf(r)
		c.pool.servers.Get(s.id) // It stays among the recently used.
		c.describe(s, r)
		s.heard = now
	}
}

// serverOf returns the server r, with the evidence about the call's object.
func (c *Call) serverOf(r env.Replica) *server {
	if u := c.object.uses[r.Server]; u != nil && !u.server.isEvicted {
		u.server.Object, u.server.Untried = &u.evidence, false
		return u.server
	}
	s, ok := c.pool.servers.Get(r.Server)
	if !ok {
		s = &server{id: r.Server}
		c.describe(s, r)
		c.pool.servers.Add(r.Server, s)
	}
	s.Object, s.Untried = nil, c.object.inUse()
	return s
}

func (c *Call) describe(s *server, r env.Replica) {
	s.zone = c.chooser.network.ZoneOf(r)
	s.SetWeight(c.chooser.network.WeightOf(r))
	if s.id == c.chooser.self {
		return
	}
	if r.OwnRTT || !s.isMeasured(time.Now()) {
		s.setDistance(r.RTT, time.Now())
	}
	if !r.Suspect {
		s.suspectedAt = time.Time{}
	} else if s.suspectedAt.IsZero() {
		s.suspectedAt = time.Now()
	}
}

func (c *Call) struggles(r env.Replica, now time.Time) bool {
	s := c.serverOf(r)
	s.Latency = s.distance
	s.Match = c.match(s, r, now)
	return s.isLost(now) || s.Struggles(c.describeCall(now))
}

func (c *Call) describeCall(now time.Time) replicas.Call {
	return replicas.Call{Now: now, Deadline: c.deadline, Declined: len(c.declined) > 0}
}

func (c *Call) allStruggle(servers []env.Replica, now time.Time) bool {
	return !slices.ContainsFunc(servers, func(r env.Replica) bool { return !c.struggles(r, now) })
}

// rank makes the given servers the replicas of the pool's picker, in the order that suits the call.
func (c *Call) rank(servers []env.Replica, now time.Time) {
	p := &c.pool.picker
	p.Policy, p.Replicas = replicas.Default, p.Replicas[:0]
	if !c.object.inUse() {
		p.NearFactor, p.Hysteresis = firstNearFactor, 0
	}
	for _, r := range servers {
		s := c.serverOf(r)
		s.Match = c.match(s, r, now)
		s.Latency = s.distance
		if c.kind != Message && !c.mayRefresh && !r.Measured && !c.chooser.network.IsConnected(r) {
			s.Latency *= firstContactRTTs
		}
		p.Replicas = append(p.Replicas, s)
	}
	p.Sort(func(a, b *server) int { return idspace.Compare(a.id, b.id) })
}

// match returns the State.Match of s. Within its zone, this node comes before all others.
func (c *Call) match(s *server, r env.Replica, now time.Time) int {
	match, _ := replicas.ZoneMatch(c.target.Zone, s.zone)
	switch {
	case s.id == c.chooser.self:
		return 2*match + 1
	case s.isSuspect(now) || s.isLost(now) || (c.kind != Message && len(r.Routers) > 0):
		return replicas.LastResort
	}
	return 2 * match
}

// Stalled reports that the server of the latest attempt has not responded for long, while that
// attempt goes on.
func (c *Call) Stalled() {
	c.chooser.mu.Lock()
	defer c.chooser.mu.Unlock()
	if c.latest != nil {
		c.pool.markLost(c.latest, time.Now(), probeInterval)
	}
}

// Start starts an attempt at the best of the given servers, of which there must be at least one.
func (c *Call) Start(among []env.Replica) *Attempt {
	c.chooser.mu.Lock()
	defer c.chooser.mu.Unlock()
	return c.start(among, time.Now())
}

// start returns nil if a server has declined the call, and the others would not respond.
func (c *Call) start(among []env.Replica, now time.Time) *Attempt {
	c.rank(among, now)
	s, count := c.pool.picker.Pick(c.describeCall(now), c.chooser.rng, func(*server) bool { return true })
	if count == 0 {
		return nil
	}
	c.pool.picker.MarkActive()
	a := &Attempt{Server: among[indexOf(among, s.id)], call: c, server: s, evidence: c.object.use(s), started: now}
	if s.isMeasured(now) {
		a.Server.RTT, a.Server.Measured = s.distance, true
	}
	isOwn := s.id == c.chooser.self && c.target.Zone == "" // No other server can be nearer.
	if isOwn {
		a.Server = env.Replica{Server: s.id, Measured: true}
	}
	if !isOwn || (c.mayRefresh && c.struggles(a.Server, now)) {
		c.refresh(among, now)
	}
	c.latest, c.mayRefresh = s, false
	return a
}
