package locate

import (
	"cmp"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// followPlan checks the local store, and sends the queries that precede the race (plan.go). It
// reports whether the race is deferred until endDeferral.
func (l *Locator) followPlan(e env.Env, a *lookup) (deferred bool) {
	if a.Fresh { // It believes only the roots.
		return false
	}
	l.checkLocalStore(e, a)
	if a.phase == finished {
		return true
	}
	s := l.survey(e, a)
	p := s.plan()
	a.deferring, a.awaitsHolder = p.defers, !p.holder.id.IsZero()
	a.emptyHolder = s.isHolder && s.settled && len(a.found) == 0
	a.likelyAbsent = a.emptyHolder
	for _, salt := range p.own {
		a.roots[salt] = rootState{rootQuery: rootQuery{tries: 1}, reply: somePointer, by: l.cfg.Self, list: rootList{state: listComplete}}
		a.roots[salt].isSelf = slices.Contains(s.rootOf, salt)
	}
	a.onlyRoots, a.site.awaited = p.onlyRoots, a.site.awaited && !p.onlyRoots
	if p.onlyRoots {
		l.onReplicas(e, a) // They may have waited for the site node.
	}
	if a.site.awaited {
		l.setTimer(e, timerSite, a.Call, e.Now().Add(siteTimeout))
		if a.site.node != p.holder.id {
			l.askNeighbor(e, a, a.site.node, query{salt: nearSalt})
		}
	}
	switch {
	case a.phase == finished || (p.onlyRoots && !p.defers):
	case !p.defers:
		l.askNearNodes(e, a)
	case p.asksRoot:
		at := &a.roots[p.salt]
		at.rootOnly = !a.First // a node on the path may know only some servers
		l.limitDeferral(e, a, at.linked, s.compact)
		l.queryRoot(e, a, p.salt)
	case a.awaitsHolder:
		l.limitDeferral(e, a, p.holder.id, s.compact)
		l.askNeighbor(e, a, p.holder.id, query{salt: p.holder.salt, holder: true})
		for _, near := range p.near {
			l.askNeighbor(e, a, near.id, query{salt: nearSalt})
		}
	case a.Enough > 0: // The caller may yet discard some of them.
		l.limitDeferral(e, a, l.cfg.Self, s.compact)
	default:
		l.evaluate(e, a)
	}
	return p.defers
}

// limitDeferral starts the race if the node asked is late. That time grows if replies are slow,
// because more queries would only add to the load.
func (l *Locator) limitDeferral(e env.Env, a *lookup, asked idspace.ID, compact bool) {
	rtt, _ := l.Links.RTT(asked)
	wait := l.cfg.Gather/2 + rtt*3/2
	if compact {
		wait = max(wait, 3*l.replyTime)
	}
	l.setTimer(e, timerDeferral, a.Call, e.Now().Add(min(wait, l.cfg.Retry/4)))
}

// replyTimeWindow is the number of samples over which reply times are smoothed.
const replyTimeWindow = 16

// sampleReplyTime records that a root has just replied to a.
func (l *Locator) sampleReplyTime(e env.Env, a *lookup, remote bool) {
	took := min(e.Now().Sub(a.started), l.cfg.Retry/4)
	l.replyTime += (took - l.replyTime) / replyTimeWindow
	if remote {
		usual := cmp.Or(l.remoteReplyTime, took)
		l.remoteReplyTime = usual + (took-usual)/replyTimeWindow
		l.remoteSamples = min(l.remoteSamples+1, replyTimeWindow)
	}
}

// endDeferral starts the race, if the lookup has deferred it. The lookup may have finished when
// endDeferral returns.
func (l *Locator) endDeferral(e env.Env, a *lookup) {
	if !a.deferring || a.phase == finished {
		return
	}
	a.deferring, a.awaitsHolder = false, false
	l.stopTimer(e, timerDeferral, a.Call)
	if a.phase == gathering {
		l.setTimer(e, timerReplies, a.Call, e.Now().Add(l.cfg.Gather))
	}
	l.askNearNodes(e, a)
	l.race(e, a)
}

// askNearNodes asks the near nodes, which accompany the race.
func (l *Locator) askNearNodes(e env.Env, a *lookup) {
	key := l.saltedKey(a.GUID, nearSalt)
	for _, near := range l.Router.Near(key) {
		if !l.isRedundant(near, key) {
			l.askNeighbor(e, a, near, query{salt: nearSalt})
		}
	}
}

// isRedundant reports whether a query to the near node of key would repeat the one toward the root,
// because that node is its first hop. With distant or suspected neighbors the repetition is useful:
// a near node replies even while it may not reply as root.
func (l *Locator) isRedundant(near, key idspace.ID) bool {
	return l.View.IsOneSite() && l.View.Next(key).To == near
}

// askNeighbor asks a node for its own pointers, unless the lookup has done so. The query is not
// retried, and an empty reply is no vote for "absent".
func (l *Locator) askNeighbor(e env.Env, a *lookup, id idspace.ID, q query) {
	if a.phase == finished || slices.Contains(a.asked, id) {
		return
	}
	call := env.Call(e.Rand().Uint64())
	a.near, a.asked = append(a.near, call), append(a.asked, id)
	q.lookup, q.known, q.near, q.site = a, a.known(), true, id == a.site.node
	l.queries[call] = q
	m := &wire.Locate{Salt: uint32(q.salt), Here: true, All: a.Paged && a.Enough != 1, Known: q.known.pack(call)}
	request := a.LocateRequest
	if a.deferring && a.Enough > 0 {
		request.Limit = max(a.Enough+1, minChoice)
	}
	l.Router.RouteVia(e, l.newQuery(e, &request, call, l.saltedKey(a.GUID, q.salt), m), id)
}

// minChoice is the number of servers among which even a caller that wants one should choose,
// because a responder does not know to which of them the requester is connected.
const minChoice = 4

// onNeighborReply handles the reply of a holder or a near node.
func (l *Locator) onNeighborReply(e env.Env, q query, r *wire.Routed, m *wire.LocateReply) {
	a := q.lookup
	l.addReplicas(e, a, m, via(r), a.roots[q.salt].rootOnly)
	delete(l.queries, env.Call(r.Call))
	a.otherTraces = append(a.otherTraces, env.Way{Hops: r.Notes, Answered: e.Now()})
	if q.holder {
		a.awaitsHolder = false
		if m.Holder && len(a.found) == 0 && !l.hasRecentDeath(e.Now()) {
			a.emptyHolder, a.likelyAbsent = true, true
		}
		l.sampleReplyTime(e, a, false)
	}
	if q.site {
		l.onSiteDone(e, a)
	} else {
		l.onReplicas(e, a)
	}
	a.dropWithdrawn()
	awaitsRoot := a.count(func(at *rootState) bool { return len(at.calls) > 0 }) > 0
	if a.deferring && !a.awaitsHolder && !awaitsRoot && l.countLive(a) < max(a.Enough, 1) {
		l.take(e, a, askOtherRoots)
	}
	l.requestPages(e, a)
	l.evaluate(e, a)
}

// afterRootReply sends the queries that a root's reply m calls for. One root suffices if it has a
// live server, and omits none that the local store has, unless for lack of room. A lookup for all
// servers also needs a list that was not truncated.
func (l *Locator) afterRootReply(e env.Env, a *lookup, salt int, m *wire.LocateReply) {
	if a.deferring {
		a.dropWithdrawn()
		limit := l.queryLimit(&a.LocateRequest)
		truncated := a.All && len(m.Replicas) >= limit
		if a.hasLiveServer() && !truncated && len(m.Replicas)-len(a.tombstones) >= min(len(a.found), limit) {
			l.stopTimer(e, timerDeferral, a.Call)
		} else {
			a.likelyAbsent = len(a.found) == 0
			l.endDeferral(e, a)
		}
	}
	if a.roots[salt].reply == noPointer {
		l.onEmptyRoot(e, a, salt)
	}
	l.requestPages(e, a)
}

// sendToRoot routes a query to the root of a salt. A first try goes directly to a linked root, if
// the pointers on the way are of no use.
func (l *Locator) sendToRoot(e env.Env, a *lookup, salt int, query *wire.Routed) {
	direct := a.deferring || a.onlyRoots || (a.likelyAbsent && l.cfg.Trusting) // Otherwise the holder may have lied.
	if at := &a.roots[salt]; at.tries == 1 && !at.linked.IsZero() && direct {
		l.Router.RouteVia(e, query, at.linked)
	} else {
		l.Router.Route(e, query)
	}
}
