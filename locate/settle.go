package locate

import (
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// maxFirst is how many nodes a new member asks first.
const maxFirst = 8

// OnSettle begins a walk to the nodes next to this one on the ring. It asks some of the given ones
// first. Package membership takes whom they name.
func (l *Locator) OnSettle(e env.Env, m *env.Settle) {
	if l.cfg.Trusting {
		return
	}
	first := slices.Clone(m.By)
	if len(first) > maxFirst {
		e.Rand().Shuffle(len(first), func(a, b int) { first[a], first[b] = first[b], first[a] })
		first = first[:maxFirst]
	}
	call := env.Call(e.Rand().Uint64())
	a := &lookup{
		LocateRequest: env.LocateRequest{Call: call, For: env.Membership, GUID: l.cfg.Self, Deadline: e.Now().Add(l.cfg.GiveUp)},
		purpose:       toSettle, roots: make([]rootState, 1),
	}
	l.lookups[call] = a
	l.setTimer(e, timerDeadline, call, a.Deadline)
	l.beginWalk(e, a)
	for _, id := range first {
		l.askStop(e, a, 0, id)
	}
	a.walk.legs[0].first, a.walk.legs[0].asked = first, 0
	l.goOn(e, a)
}

const (
	// maxDetours is how many nodes a new member asks because it doubts its neighbors.
	maxDetours = 32
	// detoursAtOnce is how many of them it waits for at once.
	detoursAtOnce = 4
)

// askFurther has a new member that doubts its neighbors ask nodes that are farther away. If a liar
// has brought it in, all its neighbors lie, and if it asks the nearest nodes first, it asks only
// liars. So it takes turns: it asks the nearest node that each one has named, then the second of
// each. When it has asked them all, it asks those who named them for nodes near random keys.
func (l *Locator) askFurther(e env.Env, a *lookup) {
	g := &a.walk.legs[0]
	for a.phase == racing && len(g.namers) > 0 && len(g.detours) < maxDetours && g.waitsForDetours(a.walk) < detoursAtOnce && l.doubtsNearest(a.walk) {
		id, named := g.nextNamed()
		key := g.key
		if !named {
			id = g.namers[e.Rand().IntN(len(g.namers))]
			if !g.stops[id].answered {
				return // it was asked again already
			}
			binary.BigEndian.PutUint64(key[:], e.Rand().Uint64())
		}
		g.detours = append(g.detours, id)
		l.askFor(e, query{lookup: a, stop: id}, key)
	}
}

// doubtsNearest reports whether most of the nearest nodes that were asked are silent, or name
// nobody.
func (l *Locator) doubtsNearest(w *walk) bool {
	g, doubts := &w.legs[0], 0
	for _, id := range g.names[:min(len(g.names), wire.MaxNearest)] {
		switch s := g.stops[id]; {
		case s == nil || id == l.cfg.Self:
		case s.answered && s.names:
			doubts--
		case s.answered || w.silent[id]:
			doubts++
		}
	}
	return doubts > 1
}

// nextNamed returns the next node to ask of those that others have named.
func (g *leg) nextNamed() (idspace.ID, bool) {
	for rank := range wire.MaxNearest {
		for _, by := range g.namers {
			if named := g.stops[by].named; rank < len(named) && g.stops[named[rank]] == nil {
				return named[rank], true
			}
		}
	}
	return idspace.ID{}, false
}

// waitsForDetours counts the detours that may still be answered.
func (g *leg) waitsForDetours(w *walk) (n int) {
	for _, id := range g.detours {
		if !g.stops[id].answered && !w.silent[id] {
			n++
		}
	}
	return n
}
