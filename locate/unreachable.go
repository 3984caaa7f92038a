package locate

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A failed probe shows only that this node cannot reach a server directly: a firewall may separate
// the two, or they may share no address family. So the lookup routes a query to the server's ID. If
// the server itself replies, it is returned unmeasured and last. Otherwise it counts as dead.

// isKnownUnreachable reports whether a direct probe of the server would only delay the lookup.
func (l *Locator) isKnownUnreachable(r *replica) bool {
	return !r.isNeighbor && l.View.HasRelay(r.Server)
}

// onProbeFailed handles a server that has not responded. by is a node that reaches it, or zero.
func (l *Locator) onProbeFailed(e env.Env, a *lookup, r *replica, by idspace.ID) {
	r.unreachable, r.dead = true, by.IsZero()
	if !r.dead || r.node.Client { // No route leads to the ID of a client.
		l.endProbe(e, a, r)
		return
	}
	if a.phase == measuring {
		timeout := l.cfg.Probe
		if slices.ContainsFunc(a.found, func(o *replica) bool { return o.Measured }) {
			timeout = min(timeout, l.cfg.Gather+2*l.remoteReplyTime) // A better server is waiting.
		}
		l.limitProbes(e, a, timeout)
	}
	l.probeThroughOverlay(e, a, r)
}

// limitProbes sets the time that a lookup still waits for its probes. A direct probe in flight
// keeps its full time.
func (l *Locator) limitProbes(e env.Env, a *lookup, timeout time.Duration) {
	end := e.Now().Add(timeout)
	if slices.ContainsFunc(a.found, func(r *replica) bool { return r.probing && !r.unreachable }) {
		end = max(end, a.probesEnd)
	}
	a.probesEnd = min(end, a.Deadline)
	l.setTimer(e, timerProbe, a.Call, a.probesEnd)
}

// probeThroughOverlay routes a query to the ID of r's server. It is not retried. The lookup may
// have finished when probeThroughOverlay returns.
func (l *Locator) probeThroughOverlay(e env.Env, a *lookup, r *replica) {
	call := env.Call(e.Rand().Uint64())
	a.near = append(a.near, call)
	l.queries[call] = query{lookup: a, near: true, probed: r}
	request := &env.LocateRequest{GUID: a.GUID, App: a.App, First: true, Limit: 1, Deadline: e.Now().Add(l.cfg.Probe)}
	l.Router.Route(e, l.newQuery(e, request, call, r.Server, &wire.Locate{Fresh: true}))
}

// onProbeReply handles the reply to such a query, or the query itself if it could not be sent.
func (l *Locator) onProbeReply(e env.Env, q query, m *wire.Routed) {
	delete(l.queries, env.Call(m.Call))
	r, path := q.probed, via(m)
	if !r.probing {
		return
	}
	switch {
	case len(path) > 0 && path[len(path)-1] == r.Server:
		r.dead = false
	case m.Reply && (m.Refusal == wire.Refusal_REFUSAL_NONE || doubtIn(m) != absence.None):
		r.dead = true // Another node is the root of its ID.
	}
	l.endProbe(e, q.lookup, r)
}
