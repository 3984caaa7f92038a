package membership

import (
	"cmp"
	"maps"
	"slices"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// probeQueue tracks the candidates: nodes that could enter the routing tables. A candidate enters
// only after it has responded to a probe, which package heartbeat sends.
//
// Invariants: consider starts no probe while 2×limit are in flight; queue holds each node once, and
// at most maxQueued nodes.
type probeQueue struct {
	nodeState
	limit       int // Config.Probes
	neighbors   *neighborTables
	unreachable *unreachableSet
	sampler     *peerSampler
	incoming    *incomingLinks

	probing      map[idspace.ID]wire.Use // candidates being probed, and the link use requested
	outdated     map[idspace.ID]wire.Use // those of them whose probes precede an Unlink; see joiner.abandon
	queue        []idspace.ID            // candidates waiting to be probed
	forHoleCheck map[idspace.ID]bool     // candidates whose probe result package holecheck awaits

	hubDeclinedUntil mono.Time // a peer has named a hub, but this node has too many links to rely on one
	hubPauses        hubPauses
}

// maxQueued limits the number of candidates for the routing tables that wait to be probed. Further
// candidates are dropped; peers will report them again in later table exchanges.
const maxQueued = 256

func (q *probeQueue) isProbing(id idspace.ID) bool {
	_, ok := q.probing[id]
	return ok
}

func (q *probeQueue) inFlight() int { return len(q.probing) }

func (q *probeQueue) isFull() bool { return len(q.probing) >= q.limit }

// addPendingTo inserts the candidates that are being probed, queued or expected to dial into set.
func (q *probeQueue) addPendingTo(set *leafset.Set) {
	for id := range q.probing { // builds a set, so iteration order does not matter
		set.Insert(id)
	}
	for _, id := range q.queue {
		set.Insert(id)
	}
	for _, id := range q.incoming.expected {
		set.Insert(id)
	}
}

// undecided implements Member.Candidates.
func (q *probeQueue) undecided() []idspace.ID {
	ids := slices.AppendSeq(slices.Clone(q.queue), maps.Keys(q.probing))
	ids = slices.DeleteFunc(ids, func(id idspace.ID) bool { return !q.tables.Map.FillsHole(id) || q.unreachable.has(id) })
	slices.SortFunc(ids, idspace.Compare)
	return ids
}

// need is like want, but assumes that the probes in flight will succeed. It also returns the
// priority of a dial. An empty leaf set has room for any node, and a joiner would otherwise dial
// all that it hears of.
func (q *probeQueue) need(e env.Env, id idspace.ID) (wire.Use, env.Priority) {
	use := q.neighbors.want(id)
	if use == wire.Use_USE_LEAF {
		switch rank := q.ringRank(id); {
		case rank < confirmers && q.isJoining():
			return use, env.Awaited
		case rank >= q.tables.Leaves.PerSide() && e.Conn(id).State < env.Queued:
			use = q.neighbors.wantInMap(id)
		}
	}
	if use <= wire.Use_USE_SPARE {
		return use, env.Optional
	}
	return use, env.Required
}

// ringRank counts the ring neighbors and candidates between this node and id, on the side with
// fewer of them.
func (q *probeQueue) ringRank(id idspace.ID) int {
	others := q.tables.Leaves.All()
	for other, use := range q.probing { // only counts, so iteration order does not matter
		if use == wire.Use_USE_LEAF && !q.tables.Leaves.Has(other) {
			others = append(others, other)
		}
	}
	before, arc := 0, idspace.Clockwise(q.tables.Self, id)
	for _, other := range others {
		if idspace.Compare(idspace.Clockwise(q.tables.Self, other), arc) < 0 {
			before++
		}
	}
	return min(before, len(others)-before)
}

// consider starts adding node id to the tables, if the node is known and a table has room for it.
// The first step is a probe, which is queued if too many probes are running.
func (q *probeQueue) consider(e env.Env, id idspace.ID) {
	p := q.known.find(id)
	if p == nil || p.client || q.notWorthProbing(e, p, q.neighbors.want(id)) || q.tables.Phase == surrogate.Idle || q.tables.Phase.IsLeaving() {
		return
	}
	if q.isProbing(id) || q.neighbors.want(id) == wire.Use_USE_NONE {
		return
	}
	if q.tables.Client {
		q.measureRouter(e, p)
		return
	}
	need, priority := q.need(e, id)
	redundant := need == wire.Use_USE_NONE || q.enoughProbing(id, need) || q.incoming.expectsLinkFrom(id)
	if redundant || (priority == env.Optional && !affordable(e, id)) {
		return
	}
	if q.isFull() && !q.mayExceedProbes(e, id, priority) {
		q.enqueue(id)
		return
	}
	use := q.neighbors.want(id)
	if use == wire.Use_USE_SOLE && p.refusals > 0 && q.neighbors.wouldBeWrongRoot(id) {
		use = wire.Use_USE_STARVED
	}
	q.startProbe(e, &env.Probe{Peer: id, Use: use, Priority: priority})
}

// mayExceedProbes reports whether a probe need not wait behind those whose dials are queued,
// because it needs no dial, or the join waits for it.
func (q *probeQueue) mayExceedProbes(e env.Env, id idspace.ID, p env.Priority) bool {
	if len(q.probing) >= 2*q.limit {
		return false
	}
	delaysJoin := p == env.Awaited && e.Congested()
	return delaysJoin || e.Conn(id).State > env.Queued
}

// maxPerHole is the number of nodes that are probed concurrently to fill one empty slot. It is more
// than one because the first node may be dead.
const maxPerHole = 2

// enoughProbing reports whether probing id is unnecessary because enough other nodes are already
// being probed for the same slot. id gets another chance if those nodes are dead (see fillSlot) or
// a peer reports id again. The result is always false if this node would wrongly act as root for
// id's keys, because requests are then waiting for the slot to be filled.
func (q *probeQueue) enoughProbing(id idspace.ID, want wire.Use) bool {
	room := 0
	switch want {
	case wire.Use_USE_SOLE:
		if !q.neighbors.wouldBeWrongRoot(id) {
			room = maxPerHole
		}
	case wire.Use_USE_SPARE:
		room = q.tables.Map.Room(id)
	}
	if room == 0 {
		return false
	}
	for at, use := range q.probing { // only counts, so iteration order does not matter
		rival := use == want || (want == wire.Use_USE_SOLE && use > want)
		if rival && q.sameSlot(id, at) {
			room--
			if room == 0 {
				return true
			}
		}
	}
	return false
}

// urgentFactor is the factor by which the backoff after a refused link is shortened if the link is
// urgent. It is urgent if this node would otherwise wrongly act as root for the other node's keys.
const urgentFactor = 15

func (q *probeQueue) enqueue(id idspace.ID) {
	if len(q.queue) < maxQueued && !slices.Contains(q.queue, id) {
		q.queue = append(q.queue, id)
	}
}

func (q *probeQueue) probe(e env.Env, id idspace.ID, use wire.Use) {
	q.startProbe(e, &env.Probe{Peer: id, Use: use, Priority: env.Required})
}

// measure probes a node on which nothing depends. It must be affordable.
func (q *probeQueue) measure(e env.Env, id idspace.ID) {
	q.startProbe(e, &env.Probe{Peer: id, Priority: env.Optional})
}

// affordable reports whether an optional probe of id needs no dial, or fits the budget for dials.
func affordable(e env.Env, id idspace.ID) bool { return e.Conn(id).State != env.Unaffordable }

func (q *probeQueue) startProbe(e env.Env, p *env.Probe) {
	if q.unreachable.has(p.Peer) {
		p.Use = max(p.Use, wire.Use_USE_SOLE) // requests indirect probes too, as it may still be unreachable
		p.Helper = q.unreachable.relay(p.Peer)
	}
	if k := q.known.find(p.Peer); k != nil && p.Use >= wire.Use_USE_SOLE {
		hub := q.neighbors.hub
		otherRelay := k.hubAsked && k.listedBy != nil // The hub has not reached it, but another may.
		k.hubAsked = (hub.proven || k.recheck) && !otherRelay && hub.id != p.Peer && q.links.Linked(hub.id)
		if k.hubAsked {
			p.Helper = cmp.Or(p.Helper, hub.id)
		}
		if k.listedBy != nil && q.links.MayHaveHub() { // It may be the only neighbor that reaches the node.
			p.Helper = cmp.Or(p.Helper, *k.listedBy)
		}
		if k.recheck {
			k.lateRechecks = lateRechecks
		} else if k.lateRechecks > 0 {
			k.lateRechecks--
		}
		k.listedBy, k.recheck = nil, false
	}
	p.For = env.Membership
	q.probing[p.Peer] = p.Use
	q.known.retain(p.Peer) // the record is needed to add the node to the tables
	e.Post(p)
}

// finishProbe records the result of a probe. It returns the link use that the probe requested, and
// whether this queue started it.
func (q *probeQueue) finishProbe(e env.Env, v *env.Verdict) (wire.Use, bool) {
	use, asked := q.probing[v.Peer]
	delete(q.probing, v.Peer)
	q.known.noteMeasured(e, v)
	if p := q.known.find(v.Peer); p != nil && v.Alive {
		p.lastSeen = e.Now()
	}
	if asked && !q.neighbors.isReported(v.Peer) {
		q.known.release(v.Peer) // retained again if the node enters the tables
	}
	return use, asked
}

// onMeasured handles the result of a probe that only measured a node's RTT. If the node is clearly
// closer than a neighbor in its slot, a second probe requests a link, so that the node can replace
// that neighbor.
func (q *probeQueue) onMeasured(e env.Env, v *env.Verdict) {
	if q.neighbors.wantsSlot(v.Peer, q.neighbors.metric(v.Peer, v.RTT)) && !q.tables.Map.Has(v.Peer) {
		q.probe(e, v.Peer, wire.Use_USE_SPARE)
	}
}

// probeQueued starts probes for the queued candidates for the tables, best first, until the limit
// on concurrent probes is reached.
func (q *probeQueue) probeQueued(e env.Env) {
	if len(q.queue) == 0 || q.isFull() {
		return
	}
	uses := make([]wire.Use, len(q.queue)) // computed once: starting a probe changes no table
	for i, id := range q.queue {
		uses[i] = q.neighbors.want(id)
	}
	for !q.isFull() {
		at := q.firstInQueue(e, uses)
		if at < 0 {
			q.queue = nil
			return
		}
		id := q.queue[at]
		q.queue, uses = slices.Delete(q.queue, at, at+1), slices.Delete(uses, at, at+1)
		q.consider(e, id)
	}
}

// fillSlot probes the known nodes that could take the place of node dead, if its slot is now empty.
func (q *probeQueue) fillSlot(e env.Env, dead idspace.ID) {
	for _, p := range q.known.order {
		if p.id != dead && q.tables.Map.FillsHole(p.id) && q.sameSlot(p.id, dead) {
			q.consider(e, p.id)
		}
	}
}

// considerAll considers every known node, best first.
func (q *probeQueue) considerAll(e env.Env) {
	known := slices.Clone(q.known.order)
	q.rank(e, known)
	for _, p := range known {
		q.consider(e, p.id)
	}
}

// considerKnown looks for new table entries among the nodes that this node already knows:
//   - For any free position, it tries the peers that have this node in their tables, because their
//     links already exist.
//   - For empty slots and the leaf set, it tries every known node. A node that once refused a link
//     may have capacity now, and no peer may ever report it again.
//
// It returns true if some node that could fill an empty slot or enter the leaf set is worth
// probing.
func (q *probeQueue) considerKnown(e env.Env) (lacking bool) {
	for _, l := range q.links.All() {
		if !l.UsedByUs() && l.UsedByPeer() {
			q.consider(e, l.ID)
		}
	}
	for _, p := range q.known.order {
		if use := q.neighbors.want(p.id); use >= wire.Use_USE_SOLE {
			lacking = lacking || !q.notWorthProbing(e, p, use)
			q.consider(e, p.id)
		}
	}
	return lacking
}

// retryUnreachable probes the unreachable nodes whose pauses have ended. considerKnown does that
// too, but may not run for over a minute.
func (q *probeQueue) retryUnreachable(e env.Env) {
	for _, id := range q.tables.Away {
		if q.neighbors.want(id) >= wire.Use_USE_SOLE {
			q.consider(e, id)
		}
	}
}

// measureRouter probes a router candidate to measure its RTT.
func (q *probeQueue) measureRouter(e env.Env, p *knownNode) {
	if q.inFlight() < maxRouterProbes && (q.tables.Map.Len() < routers || !p.measuredRecently(e.Now())) && affordable(e, p.id) {
		q.measure(e, p.id)
	}
}

// onNamed is called by package holecheck when a witness has named a node that belongs in one of
// this node's empty slots. onNamed finds out whether the node is alive and posts the answer as
// Judged. Unless the answer is already known, it probes the node, even if the tables have no room
// for it.
func (q *probeQueue) onNamed(e env.Env, n *env.HoleCandidate) {
	id, err := q.note(e, n.Record)
	probed := q.isProbing(id)
	switch {
	case err != nil:
		e.Emit(&env.Dropped{Why: "node record: " + err.Error()})
	case q.tables.Has(id):
		e.Post(&env.HoleCandidateResult{Peer: id, Alive: true})
	case q.known.foundDeadRecently(e, id) || !q.isActive():
		e.Post(&env.HoleCandidateResult{Peer: id})
	case q.unreachable.freshRelay(e, id) != idspace.ID{}:
		e.Post(&env.HoleCandidateResult{Peer: id, Alive: true, By: q.unreachable.freshRelay(e, id)})
	case q.unreachable.isConfirmed(id): // requests do not wait for the retry, which takes seconds
		e.Post(&env.HoleCandidateResult{Peer: id, Alive: true, By: q.unreachable.relay(id)})
		if !probed {
			q.probe(e, id, wire.Use_USE_STARVED)
		}
	case probed && e.Conn(id).State != env.Queued:
		q.forHoleCheck[id] = true
	default:
		q.forHoleCheck[id] = true
		q.probe(e, id, wire.Use_USE_STARVED)
	}
}

// notifyHoleCheck posts the probe result to package holecheck if a hole check is waiting for it.
func (q *probeQueue) notifyHoleCheck(e env.Env, v *env.Verdict) {
	if q.forHoleCheck[v.Peer] {
		delete(q.forHoleCheck, v.Peer)
		by := cmp.Or(v.By, q.unreachable.freshRelay(e, v.Peer))
		e.Post(&env.HoleCandidateResult{Peer: v.Peer, Alive: v.Alive || !by.IsZero(), By: by})
	}
}
