package locate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// maxDead is the maximum number of recently dead neighbors that deaths remembers. It is larger
// than the number of neighbors that a node has.
const maxDead = 256

// death records when a neighbor was declared dead.
type death struct {
	id idspace.ID
	at mono.Time
}

// deaths remembers the neighbors that have just died.
type deaths struct {
	links Links

	dead []death // within giveUpTime, oldest first; at most maxDead
}

// onDown records a neighbor that was declared dead, so that lookups do not wait for it.
func (ds *deaths) onDown(e env.Env, d *env.Down) {
	if d.Why != env.Dead {
		return
	}
	for len(ds.dead) == maxDead || (len(ds.dead) > 0 && e.Now().Sub(ds.dead[0].at) >= giveUpTime) {
		ds.dead = ds.dead[1:]
	}
	ds.dead = append(ds.dead, death{d.Peer, e.Now()})
}

// hasFailed reports whether id is a suspected neighbor, or one that has recently been found dead.
func (ds *deaths) hasFailed(id idspace.ID, now mono.Time) bool {
	// A link without an RTT proves nothing, because a second-hand record may have reopened it.
	if _, measured := ds.links.RTT(id); measured {
		_, responds := ds.links.Heard(id)
		return !responds
	}
	return slices.ContainsFunc(ds.dead, func(d death) bool { return d.id == id && now.Sub(d.at) < giveUpTime })
}

func (ds *deaths) hasRecent(now mono.Time) bool {
	return len(ds.dead) > 0 && now.Sub(ds.dead[len(ds.dead)-1].at) < giveUpTime
}
