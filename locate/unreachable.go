package locate

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

// A failed probe shows only that this node cannot reach a server directly: a firewall may separate
// the two, or they may share no address family. So the lookup routes a query to the server's ID. If
// the server itself replies, it is returned unmeasured and last. Otherwise it counts as dead.

// isKnownUnreachable reports whether a direct probe of the server would only delay the lookup.
func (p *prober) isKnownUnreachable(r *replica) bool {
	return !r.isNeighbor && p.view.HasRelay(r.Server)
}

// onProbeFailed handles a server that has not responded. by is a node that reaches it, or zero.
func (p *prober) onProbeFailed(e env.Env, a *lookup, r *replica, by idspace.ID) {
	r.unreachable, r.dead = true, by.IsZero()
	if !r.dead || r.node.Client { // No route leads to the ID of a client.
		p.endProbe(e, a, r)
		return
	}
	if a.phase == measuring {
		timeout := probeTimeout
		if slices.ContainsFunc(a.found, func(o *replica) bool { return o.Measured }) {
			timeout = min(timeout, gatherTime+2*p.times.remote) // A better server is waiting.
		}
		p.limitProbes(e, a, timeout)
	}
	p.probeThroughOverlay(e, a, r)
	p.advance(e, a) // Other servers may have been put off for this one.
}

// limitProbes sets the time that a lookup still waits for its probes. A direct probe in flight
// keeps its full time.
func (p *prober) limitProbes(e env.Env, a *lookup, timeout time.Duration) {
	end := e.Now().Add(timeout)
	if slices.ContainsFunc(a.found, func(r *replica) bool { return r.probing && !r.unreachable }) {
		end = max(end, a.probes.end)
	}
	a.probes.end = min(end, a.Deadline)
	setTimer(e, timerProbe, a.Call, a.probes.end)
}

// A routedProbe is a query in flight to the ID of a server.
type routedProbe struct {
	lookup  *lookup
	replica *replica
}

// probeThroughOverlay routes a query to the ID of r's server. It is not retried. The lookup may
// have finished when probeThroughOverlay returns.
func (p *prober) probeThroughOverlay(e env.Env, a *lookup, r *replica) {
	if a.Within > 0 { // The route may leave the region.
		p.endProbe(e, a, r)
		return
	}
	call := newCall(e)
	a.probes.calls = append(a.probes.calls, call)
	p.routed[call] = routedProbe{a, r}
	request := &env.LocateRequest{GUID: a.GUID, App: a.App, Goal: env.GoalFirst, Limit: 1, Deadline: e.Now().Add(probeTimeout)}
	p.router.Route(e, p.router.newQuery(e, request, call, r.Server, &wire.Locate{Fresh: true}))
}

// onReply handles the reply to such a query, or the query itself if it could not be sent.
func (p *prober) onReply(e env.Env, q routedProbe, m *wire.Routed) {
	delete(p.routed, env.Call(m.Call))
	r, path := q.replica, via(m)
	if !r.probing {
		return
	}
	switch {
	case len(path) > 0 && path[len(path)-1] == r.Server:
		r.dead = false
	case m.Reply && (m.Refusal == wire.Refusal_REFUSAL_NONE || doubtIn(m) != absence.None):
		r.dead = true // Another node is the root of its ID.
	}
	p.endProbe(e, q.lookup, r)
}
