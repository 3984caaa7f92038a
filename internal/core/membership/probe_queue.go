package membership

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// probeQueue tracks the candidates: nodes that could enter the routing tables. A candidate enters
// only after it has responded to a probe, which package heartbeat sends.
type probeQueue struct {
	probing      map[idspace.ID]wire.Use // candidates being probed, and the link use requested
	queue        []idspace.ID            // candidates waiting to be probed
	forHoleCheck map[idspace.ID]bool     // candidates whose probe result package holecheck awaits
}

// maxQueued limits the number of candidates for the routing tables that wait to be probed. Further
// candidates are dropped; peers will report them again in later table exchanges.
const maxQueued = 256

// need is like want, but assumes that the probes in flight will succeed. It also returns the
// priority of a dial. An empty leaf set has room for any node, and a joiner would otherwise dial
// all that it hears of.
func (m *Member) need(e env.Env, id idspace.ID) (wire.Use, env.Priority) {
	use := m.neighbors.want(id)
	if use == wire.Use_USE_LEAF {
		switch rank := m.ringRank(id); {
		case rank < confirmers && m.tables.Phase == surrogate.Joining:
			return use, env.Awaited
		case rank >= m.tables.Leaves.PerSide() && e.Conn(id).State < env.Queued:
			use = m.neighbors.wantInMap(id)
		}
	}
	if use <= wire.Use_USE_SPARE {
		return use, env.Optional
	}
	return use, env.Required
}

// ringRank counts the ring neighbors and candidates between this node and id, on the side with
// fewer of them.
func (m *Member) ringRank(id idspace.ID) int {
	others := m.tables.Leaves.All()
	for other, use := range m.candidates.probing { // only counts, so iteration order does not matter
		if use == wire.Use_USE_LEAF && !m.tables.Leaves.Has(other) {
			others = append(others, other)
		}
	}
	before, arc := 0, idspace.Clockwise(m.tables.Self, id)
	for _, other := range others {
		if idspace.Compare(idspace.Clockwise(m.tables.Self, other), arc) < 0 {
			before++
		}
	}
	return min(before, len(others)-before)
}

// consider starts adding node id to the tables, if the node is known and a table has room for it.
// The first step is a probe, which is queued if too many probes are running.
func (m *Member) consider(e env.Env, id idspace.ID) {
	p := m.known.find(id)
	if p == nil || p.client || m.notWorthProbing(e, p, m.neighbors.want(id)) || m.tables.Phase == surrogate.Idle || m.tables.Phase.IsLeaving() {
		return
	}
	if _, busy := m.candidates.probing[id]; busy || m.neighbors.want(id) == wire.Use_USE_NONE {
		return
	}
	if m.tables.Client {
		m.measureRouter(e, p)
		return
	}
	need, priority := m.need(e, id)
	if need == wire.Use_USE_NONE || m.enoughProbing(id, need) || m.expectsLinkFrom(id) || priority == env.Optional && !affordable(e, id) {
		return
	}
	if len(m.candidates.probing) >= m.cfg.Probes && !m.mayExceedProbes(e, id, priority) {
		m.enqueue(id)
		return
	}
	use := m.neighbors.want(id)
	if use == wire.Use_USE_SOLE && p.refusals > 0 && m.neighbors.wouldBeWrongRoot(id) {
		use = wire.Use_USE_STARVED
	}
	m.startProbe(e, &env.Probe{Peer: id, Use: use, Priority: priority})
}

// mayExceedProbes reports whether a probe need not wait behind those whose dials are queued,
// because it needs no dial, or the join waits for it.
func (m *Member) mayExceedProbes(e env.Env, id idspace.ID, p env.Priority) bool {
	return len(m.candidates.probing) < 2*m.cfg.Probes && (p == env.Awaited && e.Congested() || e.Conn(id).State > env.Queued)
}

// maxPerHole is the number of nodes that are probed concurrently to fill one empty slot. It is more
// than one because the first node may be dead.
const maxPerHole = 2

// enoughProbing reports whether probing id is unnecessary because enough other nodes are already
// being probed for the same slot. id gets another chance if those nodes are dead (see fillSlot) or
// a peer reports id again. The result is always false if this node would wrongly act as root for
// id's keys, because requests are then waiting for the slot to be filled.
func (m *Member) enoughProbing(id idspace.ID, want wire.Use) bool {
	room := 0
	switch want {
	case wire.Use_USE_SOLE:
		if !m.neighbors.wouldBeWrongRoot(id) {
			room = maxPerHole
		}
	case wire.Use_USE_SPARE:
		room = m.tables.Map.Room(id)
	}
	if room == 0 {
		return false
	}
	for at, use := range m.candidates.probing { // only counts, so iteration order does not matter
		rival := use == want || want == wire.Use_USE_SOLE && use > want
		if rival && m.neighbors.sameSlot(id, at) {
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

func (m *Member) enqueue(id idspace.ID) {
	if len(m.candidates.queue) < maxQueued && !slices.Contains(m.candidates.queue, id) {
		m.candidates.queue = append(m.candidates.queue, id)
	}
}

func (m *Member) probe(e env.Env, id idspace.ID, use wire.Use) {
	m.startProbe(e, &env.Probe{Peer: id, Use: use, Priority: env.Required})
}

// measure probes a node on which nothing depends. It must be affordable.
func (m *Member) measure(e env.Env, id idspace.ID) {
	m.startProbe(e, &env.Probe{Peer: id, Priority: env.Optional})
}

// affordable reports whether an optional probe of id needs no dial, or fits the budget for dials.
func affordable(e env.Env, id idspace.ID) bool { return e.Conn(id).State != env.Unaffordable }

func (m *Member) startProbe(e env.Env, p *env.Probe) {
	if m.unreachable.has(p.Peer) {
		p.Use = max(p.Use, wire.Use_USE_SOLE) // requests indirect probes too, as it may still be unreachable
	}
	p.For = env.Membership
	m.candidates.probing[p.Peer] = p.Use
	m.known.retain(p.Peer) // the record is needed to add the node to the tables
	e.Post(p)
}

// explorationDue reports whether it is time to measure another random non-neighbor (see explore).
// Such a probe costs a handshake and rarely improves a good neighbor map. While the map is
// unchanged, the interval therefore grows sixfold after each probe, up to MeasurementTTL. A change
// to the map resets the interval.
func (m *Member) explorationDue(e env.Env) bool {
	settled := m.lastExploration.Sub(m.neighbors.changed[rowList])
	return m.lastExploration == 0 || e.Now().Sub(m.lastExploration) >= max(m.cfg.Sample, min(5*settled, MeasurementTTL))
}

// explore measures the RTT to a random node of among, if such a probe is due. The node replaces a
// neighbor if it turns out to be clearly closer (Bamboo's far table). The random choice
// deliberately ignores network coordinates, which may be false.
func (m *Member) explore(e env.Env, among []*knownNode) {
	if m.explorationDue(e) && m.measureOne(e, among) {
		m.lastExploration = e.Now()
	}
}

// measureOne probes a random node of among that is worth measuring, unless the concurrency limit is
// reached. It reports whether it started a probe.
func (m *Member) measureOne(e env.Env, among []*knownNode) bool {
	if len(m.candidates.probing) >= m.cfg.Probes {
		return false
	}
	among = slices.DeleteFunc(among, func(p *knownNode) bool {
		_, busy := m.candidates.probing[p.id]
		return busy || m.notWorthProbing(e, p, wire.Use_USE_NONE) || p.measuredRecently(e.Now())
	})
	if len(among) == 0 {
		return false
	}
	id := among[e.Rand().IntN(len(among))].id
	if !affordable(e, id) {
		return false
	}
	m.measure(e, id)
	return true
}

// onMeasured handles the result of a probe that only measured a node's RTT. If the node is clearly
// closer than a neighbor in its slot, a second probe requests a link, so that the node can replace
// that neighbor.
func (m *Member) onMeasured(e env.Env, v *env.Verdict) {
	if m.neighbors.wantsSlot(v.Peer, roundRTT(v.RTT)) && !m.tables.Map.Has(v.Peer) {
		m.probe(e, v.Peer, wire.Use_USE_SPARE)
	}
}

// probeQueued starts probes for the queued candidates for the tables, best first, until the limit
// on concurrent probes is reached.
func (m *Member) probeQueued(e env.Env) {
	if len(m.candidates.queue) == 0 || len(m.candidates.probing) >= m.cfg.Probes {
		return
	}
	uses := make([]wire.Use, len(m.candidates.queue)) // computed once: starting a probe changes no table
	for i, id := range m.candidates.queue {
		uses[i] = m.neighbors.want(id)
	}
	for len(m.candidates.probing) < m.cfg.Probes {
		at := m.firstInQueue(e, uses)
		if at < 0 {
			m.candidates.queue = nil
			return
		}
		id := m.candidates.queue[at]
		m.candidates.queue, uses = slices.Delete(m.candidates.queue, at, at+1), slices.Delete(uses, at, at+1)
		m.consider(e, id)
	}
}

// fillSlot probes the known nodes that could take the place of node dead, if its slot is now empty.
func (m *Member) fillSlot(e env.Env, dead idspace.ID) {
	for _, p := range m.known.order {
		if p.id != dead && m.tables.Map.FillsHole(p.id) && m.neighbors.sameSlot(p.id, dead) {
			m.consider(e, p.id)
		}
	}
}
