package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// gate holds the candidates that heartbeat probes for the tables, and those that wait for a
// probe.
type gate struct {
	probing    map[idspace.ID]wire.Use // candidates under probe, and what each is wanted for
	queue      []idspace.ID            // candidates that wait
	forWitness map[idspace.ID]bool     // candidates under probe whose verdict a witness waits for
}

// queueSize bounds the candidates that wait. More are dropped; exchanges name them again.
const queueSize = 256

// want says what a node would be good for, from its ID alone.
func (m *Member) want(id idspace.ID) wire.Use {
	switch {
	case id == m.tables.Self || m.tables.Client && (!m.seeksRouters || m.tables.Map.Has(id)):
		return wire.Use_USE_NONE
	case m.tables.Client:
		return wire.Use_USE_SOLE
	case m.wantsLeaf(id):
		return wire.Use_USE_LEAF
	case m.tables.Map.FillsHole(id):
		return wire.Use_USE_SOLE
	case m.wantsSlot(id, unknownRTT):
		return wire.Use_USE_SPARE
	}
	return wire.Use_USE_NONE
}

// consider sends a known node to the gate if a table has room for it.
func (m *Member) consider(e env.Env, id idspace.ID) {
	p := m.known.find(id)
	if p == nil || p.client || m.notWorthProbing(e, p, m.want(id)) || m.tables.Phase == surrogate.Idle || m.tables.Phase.IsLeaving() {
		return
	}
	if _, busy := m.gate.probing[id]; busy || m.want(id) == wire.Use_USE_NONE {
		return
	}
	if m.tables.Client {
		m.measureRouter(e, p)
		return
	}
	if m.enoughAtGate(id) || m.expectsLinkFrom(id) {
		return
	}
	if len(m.gate.probing) >= m.cfg.Probes {
		m.enqueue(id)
		return
	}
	use := m.want(id)
	if use == wire.Use_USE_SOLE && p.refusals > 0 && m.wouldBeWrongRoot(id) {
		use = wire.Use_USE_STARVED
	}
	m.probe(e, id, use)
}

// maxPerHole is how many candidates for one empty slot are at the gate at once: the first may be
// dead.
const maxPerHole = 2

// enoughAtGate reports whether the candidates at the gate already fill the room that id's slot
// has. All but the first would find the place taken. A candidate that is turned away here gets
// its turn if the others are dead (fillSlot), or when it is named again. Where this node would be
// a wrong root nobody is turned away, because requests wait for the gate.
func (m *Member) enoughAtGate(id idspace.ID) bool {
	want, room := m.want(id), 0
	switch want {
	case wire.Use_USE_SOLE:
		if !m.wouldBeWrongRoot(id) {
			room = maxPerHole
		}
	case wire.Use_USE_SPARE:
		room = m.tables.Map.Room(id)
	}
	if room == 0 {
		return false
	}
	for at, use := range m.gate.probing { // a count: order does not matter
		rival := use == want || want == wire.Use_USE_SOLE && use > want
		if rival && m.sameSlot(id, at) {
			if room--; room == 0 {
				return true
			}
		}
	}
	return false
}

// urgentFactor is how much sooner a node is asked again that refused, if this node would be a
// wrong root without it.
const urgentFactor = 15

// wouldBeWrongRoot reports whether this node, if it did not know id, would take itself for the
// root of keys whose root is id: whether every slot from id's digit up to this node's own is
// empty (docs/protocol.md §2.4). In any other case a missing node costs one hop, because the next
// slot's node knows better.
func (m *Member) wouldBeWrongRoot(id idspace.ID) bool {
	s := m.tables.Space
	level := s.CommonPrefix(m.tables.Self, id)
	own, mask := s.Digit(m.tables.Self, level), idspace.Digit(s.Radix()-1)
	for d := s.Digit(id, level); d != own; d = (d + 1) & mask {
		if len(m.tables.Map.Slot(level, d)) > 0 {
			return false
		}
	}
	return true
}

func (m *Member) enqueue(id idspace.ID) {
	if len(m.gate.queue) < queueSize && !slices.Contains(m.gate.queue, id) {
		m.gate.queue = append(m.gate.queue, id)
	}
}

func (m *Member) probe(e env.Env, id idspace.ID, use wire.Use) {
	if _, away := m.unreachable[id]; away {
		use = max(use, wire.Use_USE_SOLE) // so heartbeat asks others too: it may still be out of reach
	}
	m.gate.probing[id] = use
	m.known.retain(id) // its record is needed if it is admitted
	e.Post(&env.Probe{Peer: id, Use: use, For: env.Membership})
}

// sampleDue reports whether it is time to measure a random candidate. Each measurement of a node
// without a link costs a handshake, and finds little once the map is good. So the time between two
// of them grows sixfold, up to Resample, until the map changes again.
func (m *Member) sampleDue(e env.Env) bool {
	settled := m.lastSample.Sub(m.exchanges[rowList].changed)
	return m.lastSample == 0 || e.Now().Sub(m.lastSample) >= max(m.cfg.Sample, min(5*settled, m.cfg.Resample))
}

// sample measures a random candidate now and then for which there is room only if it is clearly
// nearer than a neighbor (Bamboo's far table). Coordinates have no say in the choice.
func (m *Member) sample(e env.Env, among []*knownNode) {
	if m.sampleDue(e) && m.measureOne(e, among) {
		m.lastSample = e.Now()
	}
}

// measureOne measures a random one of these nodes, if the gate has room and any is worth it.
func (m *Member) measureOne(e env.Env, among []*knownNode) bool {
	if len(m.gate.probing) >= m.cfg.Probes {
		return false
	}
	among = slices.DeleteFunc(among, func(p *knownNode) bool {
		_, busy := m.gate.probing[p.id]
		return busy || m.notWorthProbing(e, p, wire.Use_USE_NONE) || m.measuredLately(e, p)
	})
	if len(among) > 0 {
		m.probe(e, among[e.Rand().IntN(len(among))].id, wire.Use_USE_NONE)
	}
	return len(among) > 0
}

// OnVerdict admits a candidate, or leaves it alone for a while.
func (m *Member) OnVerdict(e env.Env, v *env.Verdict) {
	use, asked := m.gate.probing[v.Peer]
	delete(m.gate.probing, v.Peer)
	m.noteMeasured(e, v)
	if p := m.known.find(v.Peer); p != nil && v.Alive {
		p.heardAt = e.Now()
	}
	if asked && !m.isNeighbor(v.Peer) {
		m.known.release(v.Peer) // until it is admitted, if it is
	}
	switch {
	case !asked:
	case m.tables.Phase == surrogate.Idle:
		e.Post(&env.Use{Peer: v.Peer}) // this node has left, or given up joining, meanwhile
	case m.tables.Client:
		m.routerVerdict(e, v, use)
	case m.isSeed(v.Peer):
		m.join.seedAnswered = v.Alive
	case m.partition.verdict(e, v, use):
	case !v.Alive && !v.By.IsZero():
		m.markUnreachable(e, v.Peer, v.By)
	case !v.Alive && m.retryBeforeDeath(e, v.Peer): // it is tried again
	case !v.Alive:
		m.clearUnreachable(v.Peer)
		m.known.markGone(v.Peer, e.Now().Add(m.cfg.Forgotten))
		m.fillSlot(e, v.Peer)
	case v.Refused && m.tables.Map.FillsHole(v.Peer) && m.wouldBeWrongRoot(v.Peer):
		m.known.backOff(e, v.Peer, use, m.cfg.Refused/urgentFactor)
	case v.Refused:
		m.known.backOff(e, v.Peer, use, m.cfg.Refused)
	case use == wire.Use_USE_NONE:
		m.onMeasured(e, v)
	default:
		m.admit(e, v)
	}
	if asked {
		m.insertionVerdict(e, v)
		m.tellWitness(e, v)
	}
	m.nextAtGate(e)
	m.joinProgress(e)
}

// onMeasured sends a candidate through the gate again, for a place in its slot, if it turned out
// to be clearly nearer than a neighbor.
func (m *Member) onMeasured(e env.Env, v *env.Verdict) {
	if m.wantsSlot(v.Peer, roundRTT(v.RTT)) && !m.tables.Map.Has(v.Peer) {
		m.probe(e, v.Peer, wire.Use_USE_SPARE)
	}
}

// admit puts a candidate that passed the gate into the tables that want it.
func (m *Member) admit(e env.Env, v *env.Verdict) {
	p := m.known.find(v.Peer)
	if p == nil || p.client || !m.offerToTables(v.Peer, v.RTT) {
		e.Post(&env.Use{Peer: v.Peer}) // the place was taken meanwhile, or its record is unknown
		return
	}
	p.refusals = 0
	m.clearUnreachable(v.Peer)
	m.partition.admitted(e, v.Peer)
	e.Emit(&env.NeighborChanged{Peer: v.Peer, State: env.NeighborJoined})
	m.announceChanges(e, &env.Changed{Added: []idspace.ID{v.Peer}})
	m.reactToEntry(e, v.Peer)
}

// offerToTables offers a node to both tables and reports whether one of them has it now.
func (m *Member) offerToTables(id idspace.ID, rtt time.Duration) bool {
	m.updateGroup(id)
	m.enterLeaves(id)
	m.enterSlot(neighbormap.Neighbor{ID: id, RTT: roundRTT(rtt)})
	return m.tables.Map.Has(id) || m.tables.Leaves.Has(id)
}

// nextAtGate has waiting candidates probed while there is room at the gate.
func (m *Member) nextAtGate(e env.Env) {
	if len(m.gate.queue) == 0 || len(m.gate.probing) >= m.cfg.Probes {
		return
	}
	uses := make([]wire.Use, len(m.gate.queue)) // they stay the same: a probe changes no table
	for i, id := range m.gate.queue {
		uses[i] = m.want(id)
	}
	for len(m.gate.probing) < m.cfg.Probes {
		at := m.firstInQueue(e, uses)
		if at < 0 {
			m.gate.queue = nil
			return
		}
		id := m.gate.queue[at]
		m.gate.queue, uses = slices.Delete(m.gate.queue, at, at+1), slices.Delete(uses, at, at+1)
		m.consider(e, id)
	}
}

// roundRTT rounds a round trip so that noise does not reorder slots: routing gains nothing from a
// quarter of a millisecond.
func roundRTT(rtt time.Duration) time.Duration {
	return rtt.Round(250 * time.Microsecond)
}
