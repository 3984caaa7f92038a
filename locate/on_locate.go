package locate

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// minLeft is the least time that a question gets, however late it is sent.
const minLeft = 100 * time.Millisecond

// OnLocate begins to search the servers of an object: among this node's own pointers, then at near
// nodes and at all roots at once.
func (l *Locator) OnLocate(e env.Env, m *env.LocateRequest) {
	a := &ask{LocateRequest: *m, key: pointers.Key{GUID: m.GUID, App: m.App}}
	if a.Limit <= 0 || a.Limit > wire.MaxFound {
		a.Limit = wire.MaxFound
	}
	switch {
	case !a.key.Valid():
		l.answer(e, a, env.NoHandler)
		return
	case len(l.asks) >= l.cfg.Asks || l.asks[m.Call] != nil:
		l.answer(e, a, env.Busy)
		return
	}
	if a.Deadline == 0 {
		a.Deadline = e.Now().Add(l.cfg.GiveUp)
	}
	a.roots = make([]root, l.cfg.Roots)
	l.asks[m.Call] = a
	l.setTimer(e, timerDeadline, m.Call, a.Deadline)
	if !a.Fresh {
		l.lookHere(e, a)
		l.askNear(e, a)
	}
	for salt := range a.roots {
		if a.phase == over {
			return // answered within Route
		}
		l.question(e, a, salt)
	}
	if a.phase == racing && !l.cfg.Trusting && !a.Explain {
		l.setTimer(e, timerGather, a.Call, e.Now().Add(late))
	}
}

// late is how long after a question the first answer comes at the latest, nearly always. If none
// has come by then, others may have dropped the questions.
const late = 600 * time.Millisecond

// lookHere takes the pointers that are stored at this node.
func (l *Locator) lookHere(e env.Env, a *ask) {
	l.Placement.Sought(e, a.key)
	here := asker{coord: wire.CoordIn(l.Links.Coord()), zone: a.zone()}
	lie := l.nearest(e, a.key, here, wire.MaxFound)
	for _, o := range lie {
		l.take(a, o.found(e.Now()), nil)
	}
	l.named(e, lie)
	if a.hopeful() {
		l.tell(e, a)
		l.firstFound(e, a)
	}
}

// question asks the root of one salt. The first node with pointers on the way answers instead.
func (l *Locator) question(e env.Env, a *ask, salt int) {
	at := &a.roots[salt]
	at.tries++
	at.turned, at.unsure = false, false
	call := env.Call(e.Rand().Uint64())
	if len(at.calls) == l.cfg.Tries {
		delete(l.calls, at.calls[0])
		at.calls = at.calls[1:]
	}
	at.calls = append(at.calls, call)
	l.calls[call] = question{ask: a, salt: salt}
	l.setTimer(e, timerRetry, call, e.Now().Add(l.cfg.Retry))
	l.Router.Route(e, l.envelope(e, a, call, &wire.Locate{Salt: uint32(salt), Fresh: a.Fresh || at.itself}))
}

// envelope addresses a question to the root of m's salt.
func (l *Locator) envelope(e env.Env, a *ask, call env.Call, m *wire.Locate) *wire.Routed {
	key := l.keyOf(a, int(m.Salt))
	m.Guid, m.App, m.Limit, m.Coord = a.GUID[:], a.App, uint32(l.wanted(a)), l.Links.Coord()
	m.Zone, m.Local, m.Cached = a.Zone, a.Local, a.ForMessage
	return &wire.Routed{
		Call: uint64(call), Key: key[:], BodyKind: wire.BodyKind_BODY_LOCATE, Explain: a.Explain || a.Traced,
		Body:       wire.Pack(m),
		DeadlineMs: uint32(max(a.Deadline.Sub(e.Now()), minLeft).Milliseconds()),
	}
}

// keyOf is the key of a search that a salt stands for.
func (l *Locator) keyOf(a *ask, salt int) idspace.ID {
	if a.purpose == toSettle {
		return l.cfg.Self
	}
	return l.cfg.Space.Salted(a.GUID, salt, len(a.roots))
}

// nearSalt is the salt by whose key the near nodes of an object are chosen.
const nearSalt = 0

// askNear asks the neighbors where a server close by would have stored a pointer. They are asked
// once, and are no roots: that they have no pointer means nothing.
func (l *Locator) askNear(e env.Env, a *ask) {
	key := l.cfg.Space.Salted(a.GUID, nearSalt, len(a.roots))
	for _, near := range l.Router.Near(key) {
		if a.phase == over {
			return // answered within RouteVia
		}
		call := env.Call(e.Rand().Uint64())
		a.near = append(a.near, call)
		l.calls[call] = question{ask: a, near: true}
		l.Router.RouteVia(e, l.envelope(e, a, call, &wire.Locate{Salt: nearSalt, Here: true}), near)
	}
}

// wanted is how many replicas a root is asked for. The one nearest to the root need not be the
// nearest to this node, so it is at least as many as are measured. Servers that do not count must
// not use up the limit.
func (l *Locator) wanted(a *ask) int {
	n := a.Limit
	if !a.First {
		n = max(n, l.cfg.Measure)
	}
	return min(n+len(a.Without), wire.MaxFound)
}

// OnCancel forgets a search that nobody waits for.
func (l *Locator) OnCancel(e env.Env, call env.Call) {
	if a := l.asks[call]; a != nil {
		l.forget(e, a)
	}
}
