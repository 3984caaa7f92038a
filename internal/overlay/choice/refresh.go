package choice

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
)

const (
	// probesPerCall keeps the probes of an object with many servers in proportion to its calls.
	probesPerCall = 2
	// failedProbePause is added to the interval after a failed probe, which costs several packets.
	failedProbePause = 10 * time.Second
)

// refresh starts the lookup and the probes that are due. servers are those that rank has ranked.
func (c *Call) refresh(servers []env.Replica, now time.Time) {
	listEvery, probeEvery := listInterval, probeInterval
	if c.busy {
		listEvery, probeEvery = busyInterval, busyInterval
	} else if c.allStruggle(servers, now) { // A replacement may be starting.
		listEvery = busyInterval
	}
	if o := c.object; !o.listing && now.Sub(o.listedAt) >= listEvery {
		o.listing, o.listedAt = true, now
		c.chooser.network.List(c.target, c.onListed)
	}
	if len(servers) < 2 {
		return
	}
	for range probesPerCall {
		s := c.nextToProbe(servers, now.Add(-probeEvery))
		if s == nil {
			return
		}
		s.probedAt = now
		c.chooser.network.Measure(s.id, !s.Active(), func(rtt time.Duration, responds bool) { c.onProbed(s, rtt, responds) })
	}
}

// nextToProbe returns the server whose last probe is the oldest, unless that is after due. Clients
// can rarely be dialed.
func (c *Call) nextToProbe(servers []env.Replica, due time.Time) (next *server) {
	for _, s := range c.pool.picker.Replicas {
		if s.probedAt.After(due) || s.id == c.chooser.self || len(servers[indexOf(servers, s.id)].Routers) > 0 {
			continue
		}
		if next == nil || s.probedAt.Before(next.probedAt) {
			next = s
		}
	}
	return next
}

func (c *Call) onListed(found []env.Replica) {
	c.chooser.mu.Lock()
	defer c.chooser.mu.Unlock()
	c.object.listing = false
	if len(found) > 0 {
		c.add(found, true, time.Now())
	}
}

func (c *Call) onProbed(s *server, rtt time.Duration, responds bool) {
	c.chooser.mu.Lock()
	defer c.chooser.mu.Unlock()
	now := time.Now()
	if responds {
		s.addSample(now, rtt)
		return
	}
	s.probedAt = now.Add(failedProbePause)
	c.pool.markLost(s, now, listTTL)
}
