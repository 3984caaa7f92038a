package locate

import (
	"bytes"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// A lookup with Within asks no root, and so never says "absent". Publish paths prefer near hops, so
// they lead toward the nearby node that is closest to each salted key. The lookup's queries take
// the same way (routing/nearby.go). In a small region, where paths leave at once, it asks all
// nodes. A client has links only to its routers, so one of them asks on its behalf.

const (
	// maxNearbyQueries is the number of neighbors that a lookup asks, apart from near nodes.
	maxNearbyQueries = 8
	// maxDetour is the highest estimate of a nearby server's RTT, as a multiple of the bound.
	maxDetour = 5
)

// nearbyState is the state of a lookup with Within.
type nearbyState struct {
	awaited int  // queries without a reply
	busy    bool // one has been refused for lack of capacity

	// The rest is for a lookup on behalf of a client.
	client      *wire.Routed // its request
	reply       *wire.LocateReply
	needsProofs bool // it does not trust the responders
}

// nearbyKeys returns the keys toward which a lookup sends queries, each through another neighbor.
func (pl planner) nearbyKeys(a *lookup) (keys []idspace.ID) {
	salted := func(i int) idspace.ID { return pl.cfg.saltedKey(a.GUID, i%pl.cfg.Roots) }
	if pl.view.IsClient() {
		return []idspace.ID{salted(nearSalt)}
	}
	unasked := pl.view.Nearby(a.Within)
	all := append(slices.Clone(unasked), pl.cfg.Self)
	ask := func(id, key idspace.ID) {
		if i := slices.Index(unasked, id); i >= 0 {
			keys, unasked = append(keys, key), slices.Delete(unasked, i, i+1)
		}
	}
	for salt := range pl.cfg.Roots {
		ask(surrogate.Root(pl.cfg.Space, all, salted(salt)), salted(salt))
	}
	for i := 0; len(unasked) > 0 && len(keys) < maxNearbyQueries; i++ {
		next := surrogate.Root(pl.cfg.Space, unasked, salted(i))
		ask(next, next) // It would only forward a query for the salted key to a node that has one.
	}
	for _, near := range pl.router.Near(salted(nearSalt)) {
		ask(near, near)
	}
	return keys
}

// askNearby sends all queries of a lookup. Their hops are retried, but they are not.
func (ls *lookups) askNearby(e env.Env, a *lookup) {
	switch {
	case a.phase == finished:
		return
	case ls.view.IsOutside():
		ls.end(e, a, env.NotJoined)
		return
	}
	keys, router := ls.planner.nearbyKeys(a), ls.router
	router.trusting = router.trusting && !a.nearby.needsProofs
	a.nearby.awaited = len(keys)
	setTimer(e, timerNearby, a.Call, e.Now().Add(probeTimeout+maxDetour*a.Within))
	for _, key := range keys {
		if a.phase == finished {
			return
		}
		call := newCall(e)
		a.near = append(a.near, call)
		ls.queries[call] = query{lookup: a, near: true}
		r := router.newQuery(e, &a.LocateRequest, call, key, &wire.Locate{Here: true, AskNearby: ls.view.IsClient()})
		r.WithinUs, r.SpentUs = uint64(a.Within.Microseconds()), a.nearby.client.GetSpentUs()
		router.Route(e, r)
	}
	ls.evaluate(e, a)
}

// onNearbyHop is onHop for such a query. The first node that knows a nearby server replies.
func (ls *lookups) onNearbyHop(e env.Env, r *wire.Routed, at routing.At) routing.Verdict {
	if at.From == ls.cfg.Self && !at.Root {
		return routing.Continue
	}
	rs := ls.responder
	m, ok := rs.unpackRequest(e, r, at.From)
	if !ok {
		return routing.Consumed
	}
	ls.placement.Sought(e, objectOf(m))
	live := rs.nearest(e, objectOf(m), requesterOf(r, m), int(min(max(m.Limit, 1), wire.MaxFound)))
	if noLiveServer(live) && !at.Root && !m.AskNearby {
		return routing.Continue
	}
	rs.notifyAsked(e, live)
	reply := newReply(live, env.Call(r.Call), m, e.Now())
	if m.AskNearby && !ls.view.IsClient() && objectOf(m).Valid() {
		ls.askForClient(e, r, m, reply)
	} else {
		rs.answer(e, r, reply)
	}
	return routing.Consumed
}

// askForClient starts a lookup that adds to reply, and sends it. The client verifies the servers.
func (ls *lookups) askForClient(e env.Env, r *wire.Routed, m *wire.Locate, reply *wire.LocateReply) {
	if ls.running() >= ls.cfg.Asks/2 { // The rest is for this node's own lookups.
		ls.router.Answer(e, r, nil, wire.Refusal_REFUSAL_BUSY)
		return
	}
	a := ls.startLookup(e, &env.LocateRequest{
		Call: newCall(e), GUID: wire.ID(m.Guid), App: m.App, Goal: env.GoalList, Limit: int(min(m.Limit, wire.MaxFound)),
		Zone: m.Zone, Local: m.Local, Within: r.Within(), Deadline: e.Now().Add(probeTimeout),
	})
	a.nearby = nearbyState{client: r, reply: reply, needsProofs: !m.Trusting}
	ls.askNearby(e, a)
}

// addForClient adds servers to the reply for a client, each once and with its lowest estimate.
func addForClient(reply *wire.LocateReply, found []*wire.FoundReplica) {
	for _, f := range found {
		isSame := func(o *wire.FoundReplica) bool { return bytes.Equal(o.Server.GetPayload(), f.Server.GetPayload()) }
		if i := slices.IndexFunc(reply.Replicas, isSame); i >= 0 {
			reply.Replicas[i].RttUs = min(reply.Replicas[i].RttUs, f.RttUs)
		} else if len(reply.Replicas) < wire.MaxFound {
			reply.Replicas = append(reply.Replicas, f)
		}
	}
}

// answerClient ends the part of a router in its client's lookup.
func (ls *lookups) answerClient(e env.Env, a *lookup, status env.Status) {
	if status == env.Busy && len(a.nearby.reply.Replicas) == 0 {
		ls.router.Answer(e, a.nearby.client, nil, wire.Refusal_REFUSAL_BUSY)
		return
	}
	ls.responder.answer(e, a.nearby.client, a.nearby.reply)
}

// onNearbyReply handles the end of the query r. m is nil if it was refused or could not be sent.
func (ls *lookups) onNearbyReply(e env.Env, a *lookup, r *wire.Routed, m *wire.LocateReply, why wire.Refusal) {
	delete(ls.queries, env.Call(r.Call))
	a.nearby.awaited--
	a.nearby.busy = a.nearby.busy || why == wire.Refusal_REFUSAL_BUSY
	switch reply := a.nearby.reply; {
	case m == nil:
	case reply != nil:
		addForClient(reply, m.Replicas)
	default:
		ls.addOtherReply(e, a, r, m, true)
		ls.onReplicas(e, a)
	}
	if a.phase != finished && a.nearby.awaited > 0 && a.nearby.awaited == (len(a.near)-1)/2 {
		setTimer(e, timerNearby, a.Call, a.started.Add(ls.nearbyPatience(a, e.Now())))
	}
	ls.evaluate(e, a)
}

// nearbyPatience returns how long a lookup lasts if most of its queries have ended by now. That
// suffices for three hops. A node that has just crashed would cost a whole timeout, and others have
// the same pointers.
func (ls *lookups) nearbyPatience(a *lookup, now mono.Time) time.Duration {
	slowest := now.Sub(a.started)
	for _, id := range ls.view.Nearby(a.Within) {
		rtt, _ := ls.view.SmoothedRTT(id)
		slowest = max(slowest, rtt)
	}
	return max(3*slowest, 2*links.SiteRTT)
}

// nearbyRTT is estimateRTT for a requester with Within, which probes the server unless the result
// is within its bound. ok is false if the server is too far from this node.
//
// The latency of a pointer omits the links that were not measured, so coordinates must confirm it.
func (rs *responder) nearbyRTT(p *pointers.Pointer, server wire.Coord, by requester) (_ time.Duration, ok bool) {
	path := rs.latency(p)
	if _, measured := rs.links.RTT(p.Server.ID); measured || p.Server.ID == rs.cfg.Self {
		return by.spent + path, path <= by.within || rs.view.InSite(p.Server.ID)
	}
	apart, converged := links.Apart(wire.CoordIn(rs.links.Coord()), server)
	switch {
	case !converged:
		return by.spent + path + by.within, 0 < path && path <= by.within
	case path == 0:
		return by.spent + apart, apart <= by.within
	}
	return by.spent + max(path, apart), path <= by.within && apart <= 2*by.within
}

// isBeyond reports whether r may not be returned. An estimate is the RTT of a detour, so a probe
// may yet change the result.
func (a *lookup) isBeyond(r *replica) bool { return a.Within > 0 && r.RTT > a.Within }

// limitFarProbes shortens the wait if all probes are for servers that seem too far. One that is
// near after all responds before a probe at the bound is overdue.
func (p *prober) limitFarProbes(e env.Env, a *lookup) {
	if a.Within > 0 && !slices.ContainsFunc(a.found, func(r *replica) bool { return r.probing && !a.isBeyond(r) }) {
		a.probes.end = min(a.probes.end, e.Now().Add(gatherTime+overdueRTTs*a.Within))
		setTimer(e, timerProbe, a.Call, a.probes.end)
	}
}

// dropBeyond removes the servers that are too far. A nearby node has listed them, so this node's
// distance may stem from a load that has passed. Repeated lookups refresh it.
func (ls *lookups) dropBeyond(e env.Env, a *lookup) {
	a.found = slices.DeleteFunc(a.found, func(r *replica) bool {
		if a.isBeyond(r) && ls.view.IsStale(r.Server, e.Now()) {
			e.Post(&env.Ranked{Peer: r.Server})
		}
		return a.isBeyond(r)
	})
}

// afterNearbyReply is afterReply for a lookup with Within.
func (s situation) afterNearbyReply() step {
	isDoubtful := func(r *replica) bool { return r.reportedDead || r.RTT > s.request.Within }
	switch {
	case s.nearby.awaited > 0:
		return wait
	case s.request.Goal.IsMeasured() || slices.ContainsFunc(s.found, isDoubtful):
		return measure
	}
	return conclude
}

// withoutNearbyServer is withoutServer for a lookup with Within.
func (s situation) withoutNearbyServer() step {
	switch {
	case s.nearby.awaited > 0 && !s.expired:
		return wait
	case s.nearby.busy:
		return answerBusy
	}
	return answerNotNearby
}
