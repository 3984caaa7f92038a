package locate

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// minQueryTimeout is the minimum lifetime of a query, even if the lookup's deadline is closer.
const minQueryTimeout = 100 * time.Millisecond

// startLookup registers a lookup for m and sets its deadline. If m cannot be served, it reports
// the reason to the caller and returns nil.
func (l *Locator) startLookup(e env.Env, m *env.LocateRequest) *lookup {
	a := &lookup{LocateRequest: *m, key: pointers.Key{GUID: m.GUID, App: m.App}, started: e.Now()}
	if a.Limit <= 0 || a.Limit > wire.MaxFound || a.Paged {
		a.Limit = wire.MaxFound
	}
	switch {
	case !a.key.Valid():
		l.report(e, a, env.NoHandler)
		return nil
	case l.running() >= l.cfg.Asks || l.lookups[m.Call] != nil:
		l.report(e, a, env.Busy)
		return nil
	}
	if a.Deadline == 0 {
		a.Deadline = e.Now().Add(l.cfg.GiveUp)
	}
	a.roots = make([]rootState, l.cfg.Roots)
	for i := range a.roots {
		a.roots[i].rootOnly = a.AtRoots
	}
	l.lookups[m.Call] = a
	l.setTimer(e, timerDeadline, m.Call, a.Deadline)
	if !a.Fresh {
		a.site = l.siteOf(a)
	}
	return a
}

// checkLocalStore adds the pointers stored at this node to a lookup's results.
func (l *Locator) checkLocalStore(e env.Env, a *lookup) {
	l.Placement.Sought(e, a.key)
	here := requester{coord: wire.CoordIn(l.Links.Coord()), zone: a.zone(), wantsVariety: a.Paged && !a.Fresh}
	stored := l.nearest(e, a.key, here, wire.MaxFound)
	for _, o := range stored {
		l.addStored(a, o, e.Now())
	}
	l.notifyAsked(e, stored)
	l.onReplicas(e, a)
}

// addStored adds a pointer from the local store to a lookup's results. Unlike addReplica, it builds
// and checks no membership proof, because the store holds only verified pointers.
func (l *Locator) addStored(a *lookup, o offer, now mono.Time) {
	node := o.Server.Node()
	if node == nil || slices.Contains(a.Without, o.Server.ID) {
		return
	}
	f := o.summary(now)
	l.merge(a, &replica{
		Replica: env.Replica{
			Server: o.Server.ID, Record: f.Server, RTT: claimedRTT(f), Left: claimedTTL(f), Coord: wire.CoordIn(f.Coord),
			Routers: node.Routers, Guests: node.Guests,
		},
		pointer: f.Pointer, sequence: o.Sequence(), node: node, match: o.match, reportedDead: f.Doubted,
	})
}

// openRootQuery registers another query to the root of one salted key, and sets its retry timer. It
// returns the call number and the request.
func (l *Locator) openRootQuery(e env.Env, a *lookup, salt int) (env.Call, *wire.Locate) {
	at := &a.roots[salt]
	at.tries++
	at.congested, at.unsure = false, false
	call := env.Call(e.Rand().Uint64())
	if len(at.calls) == l.cfg.Tries {
		delete(l.queries, at.calls[0])
		at.calls = at.calls[1:]
	}
	at.calls = append(at.calls, call)
	q := query{lookup: a, salt: salt}
	l.setTimer(e, timerRetry, call, e.Now().Add(l.cfg.Retry))
	m := &wire.Locate{Salt: uint32(salt), Fresh: a.Fresh || at.rootOnly, All: a.Paged}
	if at.list.state == listRequested {
		m.After = at.list.after[:]
	} else { // Confirmations would lose the order of a page.
		q.known = a.known()
		m.Known = q.known.pack(call)
	}
	l.queries[call] = q
	return call, m
}

// newQuery completes m with the parameters of req, and wraps it in an envelope addressed to key.
func (l *Locator) newQuery(e env.Env, req *env.LocateRequest, call env.Call, key idspace.ID, m *wire.Locate) *wire.Routed {
	m.Guid, m.App, m.Limit, m.Coord = req.GUID[:], req.App, uint32(l.queryLimit(req)), l.Links.Coord()
	m.Zone, m.Local, m.Cached = req.Zone, req.Local, req.ForMessage
	return &wire.Routed{
		Call: uint64(call), Key: key[:], BodyKind: wire.BodyKind_BODY_LOCATE, Explain: req.Explain || req.Traced,
		Body:       wire.Pack(m),
		DeadlineMs: uint32(max(req.Deadline.Sub(e.Now()), minQueryTimeout).Milliseconds()),
	}
}

// queryLimit returns the number of replicas to request in each query. The responder ranks replicas
// only by estimated RTT, so the query asks for at least as many as this node will probe. It asks
// for one more for each server that the caller excludes, since those could otherwise fill the
// reply.
func (l *Locator) queryLimit(req *env.LocateRequest) int {
	n := req.Limit
	if !req.First {
		n = max(n, l.cfg.Measure)
	}
	return min(n+len(req.Without), wire.MaxFound)
}

// OnCancel abandons a lookup without reporting a result.
func (l *Locator) OnCancel(e env.Env, call env.Call) {
	if a := l.lookups[call]; a != nil {
		l.remove(e, a)
	}
}
