package locate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
)

// maxDead is the maximum number of recently dead neighbors that the Locator remembers. It is larger
// than the number of neighbors that a node has.
const maxDead = 256

// death records when a neighbor was declared dead.
type death struct {
	id idspace.ID
	at mono.Time
}

// OnDown records a neighbor that was declared dead, so that lookups do not wait for it.
func (l *Locator) OnDown(e env.Env, d *env.Down) {
	if d.Why != env.Dead {
		return
	}
	for len(l.dead) == maxDead || (len(l.dead) > 0 && e.Now().Sub(l.dead[0].at) >= l.cfg.GiveUp) {
		l.dead = l.dead[1:]
	}
	l.dead = append(l.dead, death{d.Peer, e.Now()})
}

// hasFailed reports whether id is a suspected neighbor, or one that has recently been found dead.
func (l *Locator) hasFailed(id idspace.ID, now mono.Time) bool {
	// A link without an RTT proves nothing, because a second-hand record may have reopened it.
	if _, measured := l.Links.RTT(id); measured {
		_, responds := l.Links.Heard(id)
		return !responds
	}
	return slices.ContainsFunc(l.dead, func(d death) bool { return d.id == id && now.Sub(d.at) < l.cfg.GiveUp })
}

func (l *Locator) hasRecentDeath(now mono.Time) bool {
	return len(l.dead) > 0 && now.Sub(l.dead[len(l.dead)-1].at) < l.cfg.GiveUp
}
