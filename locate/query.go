package locate

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

// startLookup registers a lookup for m and sets its deadline. If m cannot be served, it reports
// the reason to the caller and returns nil.
func (ls *lookups) startLookup(e env.Env, m *env.LocateRequest) *lookup {
	a := &lookup{LocateRequest: *m, key: pointers.Key{GUID: m.GUID, App: m.App}, started: e.Now()}
	if a.Limit <= 0 || a.Limit > wire.MaxFound || a.Goal.IsPaged() {
		a.Limit = wire.MaxFound
	}
	switch {
	case !a.key.Valid():
		ls.report(e, a, env.NoHandler)
		return nil
	case ls.running() >= ls.cfg.Asks || ls.byCall[m.Call] != nil:
		ls.report(e, a, env.Busy)
		return nil
	}
	if a.Deadline == 0 {
		a.Deadline = e.Now().Add(giveUpTime)
	}
	a.roots = make([]rootState, ls.cfg.Roots)
	for i := range a.roots {
		a.roots[i].rootOnly = a.Goal == env.GoalRootList
	}
	ls.byCall[m.Call] = a
	setTimer(e, timerDeadline, m.Call, a.Deadline)
	if !a.Fresh {
		a.site = ls.planner.siteOf(a)
	}
	return a
}

// checkLocalStore adds the pointers stored at this node to a lookup's results, and returns them.
func (ls *lookups) checkLocalStore(e env.Env, a *lookup) []offer {
	ls.placement.Sought(e, a.key)
	here := requester{coord: wire.CoordIn(ls.links.Coord()), zone: a.zone(), within: a.Within, wantsVariety: a.Goal.IsPaged() && !a.Fresh}
	stored := ls.responder.nearest(e, a.key, here, wire.MaxFound)
	for _, o := range stored {
		ls.collector.addStored(a, o, e.Now())
	}
	ls.responder.notifyAsked(e, stored)
	ls.onReplicas(e, a)
	return stored
}

// openRootQuery registers another query to the root of one salted key, and sets its retry timer. It
// returns the call number and the request.
func (ls *lookups) openRootQuery(e env.Env, a *lookup, salt int) (env.Call, *wire.Locate) {
	at := &a.roots[salt]
	at.tries++
	at.congested, at.unsure = false, false
	call := newCall(e)
	if len(at.calls) == ls.cfg.Tries {
		delete(ls.queries, at.calls[0])
		at.calls = at.calls[1:]
	}
	at.calls = append(at.calls, call)
	q := query{lookup: a, salt: salt}
	setTimer(e, timerRetry, call, e.Now().Add(retryTimeout))
	m := &wire.Locate{Salt: uint32(salt), Fresh: a.Fresh || at.rootOnly, All: a.Goal.IsPaged()}
	q.names = ls.cfg.Trusting && ls.collector.names.suffice(ls.times.all, e.Now())
	m.HasRecords, m.OrSuccessor = q.names, at.orSuccessor
	at.orSuccessor = false
	if at.list.state == listRequested {
		m.After = at.list.after[:]
	} else { // Confirmations would lose the order of a page.
		q.known = a.known()
		m.Known = q.known.pack(call)
	}
	ls.queries[call] = q
	return call, m
}

// askForRecords repeats the query q, whose reply has named a record that this node lacks.
func (ls *lookups) askForRecords(e env.Env, q query) {
	at := &q.lookup.roots[q.salt]
	ls.closeCalls(e, at)
	at.tries = 0
	ls.queryRoot(e, q.lookup, q.salt)
}

// cancel abandons a lookup without reporting a result.
func (ls *lookups) cancel(e env.Env, call env.Call) {
	if a := ls.byCall[call]; a != nil {
		ls.remove(e, a)
	}
}
