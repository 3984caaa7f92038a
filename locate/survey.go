package locate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// enoughHave is how many of the nodes nearest to a key must have a server's pointer. A root and its
// two heirs have it if they are honest.
const enoughHave = 2

// OnSurvey begins a walk that looks where this node's own pointer to an object is.
func (l *Locator) OnSurvey(e env.Env, m *env.Survey) {
	call := env.Call(e.Rand().Uint64())
	a := &lookup{
		LocateRequest: env.LocateRequest{
			Call: call, For: env.Publish, GUID: m.GUID, App: m.App, Limit: wire.MaxFound, Deadline: e.Now().Add(l.cfg.GiveUp),
		},
		key: pointers.Key{GUID: m.GUID, App: m.App}, purpose: toSurvey, roots: make([]rootState, l.cfg.Roots), survey: m,
	}
	l.lookups[call] = a
	l.setTimer(e, timerDeadline, call, a.Deadline)
	if !l.walks(e, a) && a.phase != finished {
		l.conclude(e, a)
	}
}

// onSurveyed tells what a survey has found.
func (l *Locator) onSurveyed(e env.Env, a *lookup) {
	m := &env.Surveyed{Survey: *a.survey, Roots: make([]env.Surrounding, len(a.roots))}
	if a.walk != nil {
		for salt := range a.walk.legs {
			m.Roots[salt] = l.surrounding(a.walk, salt)
		}
	}
	l.remove(e, a)
	e.Post(m)
}

// hasOwn reports whether an answer has this node's own pointer to the object, or has no room for
// it because there are so many servers.
func (l *Locator) hasOwn(a *lookup, m *wire.LocateReply) bool {
	return len(m.Replicas) == wire.MaxFound || slices.ContainsFunc(m.Replicas, func(f *wire.FoundReplica) bool {
		o, err := l.decode(a.key, f)
		return err == nil && !o.Record.Withdrawn && o.server() == l.cfg.Self
	})
}

// surrounding says which of the nodes nearest to the key of a leg have the pointer.
func (l *Locator) surrounding(w *walk, salt int) (r env.Surrounding) {
	g, near := &w.legs[salt], 0
	r.Digits = l.cfg.Space.Digits()
	for _, id := range g.names {
		if !w.silent[id] {
			near++
		}
		if near == nearestOf && !w.silent[id] { // those that follow share no more digits with the key
			r.Digits = min(r.Digits, l.cfg.Space.CommonPrefix(id, g.key)+1)
		}
		switch s := g.stops[id]; {
		case s == nil || !s.answered:
		case s.has:
			r.Have = append(r.Have, id)
		case len(r.Lack) < nearestOf:
			r.Lack = append(r.Lack, id)
		}
	}
	if len(r.Have) >= enoughHave {
		r.Lack = nil
	}
	return r
}
