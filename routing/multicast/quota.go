package multicast

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// A pool is a budget of running multicasts. Each application may use half of what the others leave,
// so that its slow handlers do not block them. Insertions have pools of their own.
type pool struct {
	peer      idspace.ID // the sending neighbor; zero for the pool of the whole node
	insertion bool
}

// An account counts the multicasts of one application in a pool, or all of them.
type account struct {
	pool
	app string
	all bool
}

// poolsOf returns the pools that s is charged to.
func (c *Caster) poolsOf(s *multicastState) []pool {
	insertion := s.msg.Insertion != nil
	if s.payer == c.cfg.Self {
		return []pool{{insertion: insertion}}
	}
	return []pool{{insertion: insertion}, {s.payer, insertion}}
}

func (c *Caster) used(p pool) int { return c.running[account{pool: p, all: true}] }

// hasRoom reports whether app may start another multicast in p.
func (c *Caster) hasRoom(p pool, app string) bool {
	size := 2 * c.cfg.PerPeer
	if p.peer.IsZero() {
		size = 2 * maxRunning
	}
	return c.running[account{pool: p, app: app}] < size-c.used(p)
}

// register adds s to the known multicasts. It returns false if one of its pools has no room.
func (c *Caster) register(now mono.Time, s *multicastState) bool {
	for _, p := range c.poolsOf(s) {
		if !c.hasRoom(p, s.appMessage().GetApp()) {
			return false
		}
	}
	c.expireEnded(now)
	c.evictEnded()
	c.charge(s, 1)
	c.multicasts[s.key] = s
	c.order = append(c.order, s.key)
	return true
}

// charge adds delta to the accounts of s.
func (c *Caster) charge(s *multicastState, delta int) {
	for _, p := range c.poolsOf(s) {
		for _, a := range []account{{pool: p, all: true}, {pool: p, app: s.appMessage().GetApp()}} {
			c.running[a] += delta
			if c.running[a] == 0 {
				delete(c.running, a)
			}
		}
	}
}

// evictEnded removes the oldest ended multicasts, until fewer than maxEnded remain.
func (c *Caster) evictEnded() {
	running := c.used(pool{}) + c.used(pool{insertion: true})
	for len(c.order)-running >= maxEnded {
		i := slices.IndexFunc(c.order, func(key uint64) bool { return c.multicasts[key].ended })
		delete(c.multicasts, c.order[i])
		c.order = slices.Delete(c.order, i, i+1)
	}
}

// endedTTL is how long an ended multicast is kept, unless newer ones displace it. A copy can come
// late from a host that was suspended.
const endedTTL = 24 * time.Hour

// expireEnded removes the multicasts whose deadlines are more than endedTTL ago.
func (c *Caster) expireEnded(now mono.Time) {
	for len(c.order) > 0 {
		s := c.multicasts[c.order[0]]
		if !s.ended || now.Sub(s.deadline) <= endedTTL {
			return
		}
		delete(c.multicasts, c.order[0])
		c.order = c.order[1:]
	}
}
