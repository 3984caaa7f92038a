package locate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// maxDead is the maximum number of recently dead neighbors that the Locator remembers. It is larger
// than the number of neighbors that a node has.
const maxDead = 256

// death records when a neighbor was declared dead.
type death struct {
	id idspace.ID
	at mono.Time
}

// OnDown records a neighbor that was declared dead. Graceful leaves are ignored, because a leaving
// node hands over its pointers.
func (l *Locator) OnDown(e env.Env, d *env.Down) {
	if d.Why != env.Dead {
		return
	}
	if len(l.dead) == maxDead {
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

// mayMissPointers reports whether this node, as the root of key, may lack pointers and so must not
// report an object as absent. There are three cases:
//   - Pointers are on their way, or this node has no capacity for a range of a run.
//   - Two overlays are merging.
//   - A neighbor closer to key has died within the last Config.GiveUp. Servers send their pointers
//     here only after they too have detected the death.
func (l *Locator) mayMissPointers(e env.Env, object pointers.Key, key []byte) bool {
	if e.Now() < l.mergingUntil || l.Store.MayLack(object, e.Now()) {
		return true
	}
	for len(l.dead) > 0 && e.Now().Sub(l.dead[0].at) >= l.cfg.GiveUp {
		l.dead = l.dead[1:]
	}
	for _, d := range l.dead {
		if l.cfg.Space.Closer(d.id, l.cfg.Self, wire.ID(key)) {
			return true
		}
	}
	return false
}
