package locate

import (
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Servers also store their pointers at one near node in each of three RTT tiers. A lookup queries
// its own near nodes, and so finds a nearby server even if their paths to the roots meet far away.

// nearSalt selects which of an object's salted keys is used to choose the nearby neighbors to query
// (see Router.Near).
const nearSalt = 0

// queryNear queries the near nodes: the neighbors at which a nearby server would have stored its
// pointer. These queries are not retried. Near nodes are not roots, so their empty replies are not
// evidence that the object is absent.
func (l *Locator) queryNear(e env.Env, a *lookup) {
	key := l.saltedKey(a.GUID, nearSalt)
	for _, near := range l.Router.Near(key) {
		if a.phase == finished {
			return // the lookup finished synchronously
		}
		if near != a.site.node && !l.isRedundant(a, near, key) {
			l.queryNearNode(e, a, near)
		}
	}
}

func (l *Locator) queryNearNode(e env.Env, a *lookup, near idspace.ID) {
	call := env.Call(e.Rand().Uint64())
	a.near = append(a.near, call)
	known := a.known()
	l.queries[call] = query{lookup: a, known: known, near: true, site: near == a.site.node}
	m := &wire.Locate{Salt: nearSalt, Here: true, Known: known.pack(call)}
	l.Router.RouteVia(e, l.newQuery(e, &a.LocateRequest, call, l.saltedKey(a.GUID, nearSalt), m), near)
}

// onNearReply handles the reply of a near node or of the site node.
func (l *Locator) onNearReply(e env.Env, q query, r *wire.Routed, m *wire.LocateReply) {
	a := q.lookup
	l.addReplicas(e, a, m, via(r), a.Fresh || a.roots[q.salt].rootOnly)
	delete(l.queries, env.Call(r.Call))
	a.otherTraces = append(a.otherTraces, env.Way{Hops: r.Notes, Answered: e.Now()})
	if q.site {
		l.onSiteDone(e, a)
		return
	}
	l.onReplicas(e, a)
	l.reviewHedging(e, a, m)
	l.requestPages(e, a)
	l.evaluate(e, a)
}
