package locate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// unpackReply decodes the body of r, the reply to a query that listed known. ok is false if r is a
// refusal or is malformed.
func unpackReply(e env.Env, r *wire.Routed, known knownReplicas) (m *wire.LocateReply, ok bool) {
	if r.Refusal != wire.Refusal_REFUSAL_NONE {
		return nil, false
	}
	m, err := wire.Unpack(r.Body, new(wire.LocateReply))
	if err == nil {
		err = known.restore(m)
	}
	if err != nil {
		e.Emit(&env.Dropped{Why: "locate: bad reply"})
		return nil, false
	}
	return m, true
}

// onOtherReply handles the reply to a query that was meant for one node, and not for a root.
func (ls *lookups) onOtherReply(e env.Env, q query, r *wire.Routed) {
	switch m, ok := unpackReply(e, r, q.known); {
	case q.lookup.Within > 0:
		ls.onNearbyReply(e, q.lookup, r, m, r.Refusal)
	case q.lookup.Goal == env.GoalPoll:
		ls.onPollReply(e, q.lookup, r, m)
	case ok:
		ls.onNeighborReply(e, q, r, m)
	case q.holder:
		ls.endDeferral(e, q.lookup)
	}
}

// addOtherReply adds the replicas and the trace of a reply to a query that was not for a root. See
// addReplicas for direct and empty.
func (ls *lookups) addOtherReply(e env.Env, a *lookup, r *wire.Routed, m *wire.LocateReply, direct bool) (empty bool) {
	empty, _ = ls.collector.addReplicas(e, a, m, via(r), direct)
	a.otherTraces = append(a.otherTraces, env.Way{Hops: r.Notes, Answered: e.Now()})
	return empty
}

// onRefusal handles a refusal or a malformed reply. Neither proves absence, so the root is queried
// again on timeout.
func (ls *lookups) onRefusal(e env.Env, q query, r *wire.Routed) {
	if r.Refusal == wire.Refusal_REFUSAL_UNSURE {
		ls.onUnsure(e, q, r, doubtIn(r))
	}
	ls.endDeferral(e, q.lookup)
}

// recordReply records who has replied for a root and by which path, and what the reply says about
// servers that it does not list.
func (ls *lookups) recordReply(e env.Env, q query, r *wire.Routed, m *wire.LocateReply) {
	a, at := q.lookup, &q.lookup.roots[q.salt]
	if trail := wire.IDs(r.Trail); len(trail) > 0 {
		at.by = trail[len(trail)-1]
	}
	at.trace = env.Way{Hops: r.Notes, Answered: e.Now()}
	at.isSelf, at.doubt = via(r) == nil, absence.Doubt(m.Doubt)
	at.unvouched = append(at.unvouched, ls.collector.unvouchedIn(m)...)
	at.unresponsive = ls.collector.unresponsiveIn(e, m)
	listed := ls.collector.serversIfFull(m)
	if listed != nil {
		at.listed = append(at.listed, listed...)
	} else {
		at.listed = nil
	}
	if a.Goal.IsPaged() {
		at.advanceList(m, listed, a.Fresh || at.rootOnly)
	}
}

// serversIfFull returns the servers listed in m if m has the maximum number of replicas, and so may
// have been truncated. Otherwise it returns nil.
func (c collector) serversIfFull(m *wire.LocateReply) (named []idspace.ID) {
	if len(m.Replicas) < wire.MaxFound {
		return nil
	}
	for _, f := range m.Replicas {
		if node, err := f.Server.Node(); err == nil {
			named = append(named, c.cfg.Space.Truncate(node.ID()))
		}
	}
	return named
}

// onUnsure records that a root refused a query because it cannot tell whether the object exists.
func (ls *lookups) onUnsure(e env.Env, q query, r *wire.Routed, why absence.Doubt) {
	at := &q.lookup.roots[q.salt]
	at.unsure, at.doubt, at.isSelf = true, why, via(r) == nil
	if ls.doubts.mustRepeat(e, q.lookup, why) {
		at.tries = 1 // The root responds, and is needed for the quorum, so it is not given up on.
	}
	if at.isSelf {
		at.unresponsive = ls.responder.lastUnresponsive(e, q.lookup.key)
	}
	ls.evaluate(e, q.lookup)
}

// hasLiveServer reports whether the lookup has found a server that no node has reported dead.
func (a *lookup) hasLiveServer() bool {
	return slices.ContainsFunc(a.found, func(r *replica) bool { return !r.reportedDead && !a.isBeyond(r) })
}

// via returns the path to the node that sent reply r, or nil if this node sent it.
func via(r *wire.Routed) []idspace.ID {
	if way := wire.IDs(r.Trail); len(way) > 1 {
		return way[1:]
	}
	return nil
}

func (ls *lookups) closeCalls(e env.Env, at *rootState) {
	for _, call := range at.calls {
		delete(ls.queries, call)
		stopTimer(e, timerRetry, call)
	}
	at.calls = nil
}

// onLost handles a query that could not be sent. The query is normally retried on timeout. The
// lookup ends instead if this node is not a member, or if congestion has blocked the queries to all
// roots. REFUSAL_UNSURE means that this node is the root but may not reply as root.
func (ls *lookups) onLost(e env.Env, q query, r *wire.Routed, why wire.Refusal) {
	a := q.lookup
	if a.Within > 0 {
		ls.onNearbyReply(e, a, r, nil, why)
	}
	if q.holder || !q.near {
		ls.endDeferral(e, a)
	}
	if q.near || a.phase == finished || len(a.found) > 0 {
		return
	}
	switch {
	case why == wire.Refusal_REFUSAL_NOT_JOINED:
		ls.end(e, a, env.NotJoined)
	case why == wire.Refusal_REFUSAL_BUSY && !ls.router.HasRoom(e):
		a.roots[q.salt].congested = true
		if a.congested() && !a.site.awaited {
			ls.end(e, a, env.Busy)
		}
	case why == wire.Refusal_REFUSAL_UNSURE:
		at := &a.roots[q.salt]
		at.unsure, at.isSelf = true, true
		ls.evaluate(e, a)
	}
}

// congested reports whether this node has refused the queries to all roots.
func (a *lookup) congested() bool {
	return !slices.ContainsFunc(a.roots, func(at rootState) bool { return !at.congested })
}
