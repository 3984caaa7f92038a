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

// probeQueue tracks the candidates for the tables. A candidate is admitted only after it has
// responded to a probe, which package heartbeat sends.
type probeQueue struct {
	probing      map[idspace.ID]wire.Use // candidates being probed, with the intended use of each
	queue        []idspace.ID            // candidates waiting to be probed
	forHoleCheck map[idspace.ID]bool     // probed candidates whose result a hole check waits for
}

// maxQueued limits the candidates waiting to be probed. Further candidates are dropped; later
// exchanges will report them again.
const maxQueued = 256

// want returns the link use that node id would have if admitted, or USE_NONE if no table has room
// for it. The node's RTT is not considered.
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

// consider probes a known node, or queues it for a probe, if a table has room for it.
func (m *Member) consider(e env.Env, id idspace.ID) {
	p := m.known.find(id)
	if p == nil || p.client || m.notWorthProbing(e, p, m.want(id)) || m.tables.Phase == surrogate.Idle || m.tables.Phase.IsLeaving() {
		return
	}
	if _, busy := m.candidates.probing[id]; busy || m.want(id) == wire.Use_USE_NONE {
		return
	}
	if m.tables.Client {
		m.measureRouter(e, p)
		return
	}
	if m.enoughProbing(id) || m.expectsLinkFrom(id) {
		return
	}
	if len(m.candidates.probing) >= m.cfg.Probes {
		m.enqueue(id)
		return
	}
	use := m.want(id)
	if use == wire.Use_USE_SOLE && p.refusals > 0 && m.wouldBeWrongRoot(id) {
		use = wire.Use_USE_STARVED
	}
	m.probe(e, id, use)
}

// maxPerHole is the number of candidates probed concurrently for one empty slot. It is more than
// one because the first candidate may be dead.
const maxPerHole = 2

// enoughProbing reports whether the candidates already being probed would fill id's slot, which
// makes probing id pointless. A skipped candidate is reconsidered if the others are dead (see
// fillSlot) or a peer reports it again. There is no limit if this node would be a wrong root
// without id, because requests are then waiting for the probes.
func (m *Member) enoughProbing(id idspace.ID) bool {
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
	for at, use := range m.candidates.probing { // only counts, so iteration order does not matter
		rival := use == want || want == wire.Use_USE_SOLE && use > want
		if rival && m.sameSlot(id, at) {
			room--
			if room == 0 {
				return true
			}
		}
	}
	return false
}

// urgentFactor divides the backoff after a refusal if this node would be a wrong root without the
// refusing node.
const urgentFactor = 15

// wouldBeWrongRoot reports whether, without id in its map, this node would wrongly act as root for
// keys that belong to id. That is the case if all slots from id's digit up to this node's digit are
// empty (docs/protocol.md §2.4). Otherwise the missing entry costs only one extra hop, through the
// next nonempty slot.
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
	if len(m.candidates.queue) < maxQueued && !slices.Contains(m.candidates.queue, id) {
		m.candidates.queue = append(m.candidates.queue, id)
	}
}

func (m *Member) probe(e env.Env, id idspace.ID, use wire.Use) {
	if _, away := m.unreachable[id]; away {
		use = max(use, wire.Use_USE_SOLE) // makes heartbeat probe indirectly too; id may still be unreachable
	}
	m.candidates.probing[id] = use
	m.known.retain(id) // admission will need the record
	e.Post(&env.Probe{Peer: id, Use: use, For: env.Membership})
}

// explorationDue reports whether it is time for an exploration probe. Probing an unlinked node
// costs a handshake and rarely improves a good map, so the interval grows sixfold after each probe,
// up to Config.Resample. A change to the map resets the interval.
func (m *Member) explorationDue(e env.Env) bool {
	settled := m.lastExploration.Sub(m.exchanges[rowList].changed)
	return m.lastExploration == 0 || e.Now().Sub(m.lastExploration) >= max(m.cfg.Sample, min(5*settled, m.cfg.Resample))
}

// explore sends an exploration probe if one is due: it measures a random candidate, which replaces
// a neighbor if it is clearly closer (Bamboo's far table). The choice deliberately ignores network
// coordinates.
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
		return busy || m.notWorthProbing(e, p, wire.Use_USE_NONE) || m.measuredRecently(e, p)
	})
	if len(among) > 0 {
		m.probe(e, among[e.Rand().IntN(len(among))].id, wire.Use_USE_NONE)
	}
	return len(among) > 0
}

// OnVerdict handles the result of a probe that membership requested. Depending on the result, the
// candidate is admitted to the tables or ignored for a while.
func (m *Member) OnVerdict(e env.Env, v *env.Verdict) {
	use, asked := m.candidates.probing[v.Peer]
	delete(m.candidates.probing, v.Peer)
	m.noteMeasured(e, v)
	if p := m.known.find(v.Peer); p != nil && v.Alive {
		p.lastSeen = e.Now()
	}
	if asked && !m.isNeighbor(v.Peer) {
		m.known.release(v.Peer) // retained again if the candidate is admitted
	}
	if asked {
		m.applyProbeResult(e, v, use)
		m.continueInsertion(e, v)
		m.notifyHoleCheck(e, v)
	}
	m.probeQueued(e)
	m.joinProgress(e)
}

// applyProbeResult acts on the result of a probe that requested a link for the given use.
func (m *Member) applyProbeResult(e env.Env, v *env.Verdict, use wire.Use) {
	switch {
	case m.tables.Phase == surrogate.Idle:
		e.Post(&env.Use{Peer: v.Peer}) // release the link: this node has left or abandoned its join
		return
	case m.tables.Client:
		m.onRouterProbed(e, v, use)
		return
	case m.isSeed(v.Peer):
		m.join.seedAnswered = v.Alive
		return
	}
	if handled := m.partition.onProbeResult(e, v, use); handled {
		return
	}
	switch {
	case !v.Alive && !v.By.IsZero():
		m.markUnreachable(e, v.Peer, v.By)
	case !v.Alive:
		if m.retryBeforeDeath(e, v.Peer) {
			return
		}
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
}

// onMeasured handles the result of a measurement-only probe. If the candidate is clearly closer
// than a neighbor in its slot, onMeasured probes it again to request a link.
func (m *Member) onMeasured(e env.Env, v *env.Verdict) {
	if m.wantsSlot(v.Peer, roundRTT(v.RTT)) && !m.tables.Map.Has(v.Peer) {
		m.probe(e, v.Peer, wire.Use_USE_SPARE)
	}
}

// admit adds a candidate that responded to its probe to the tables that have room for it.
func (m *Member) admit(e env.Env, v *env.Verdict) {
	p := m.known.find(v.Peer)
	if p == nil || p.client || !m.offerToTables(v.Peer, v.RTT) {
		e.Post(&env.Use{Peer: v.Peer}) // release the link: no room is left, or the record is unknown
		return
	}
	p.refusals = 0
	m.clearUnreachable(v.Peer)
	m.partition.admitted(e, v.Peer)
	e.Emit(&env.NeighborChanged{Peer: v.Peer, State: env.NeighborJoined})
	m.announceChanges(e, &env.Changed{Added: []idspace.ID{v.Peer}})
	m.reactToEntry(e, v.Peer)
}

// offerToTables offers node id to both tables and reports whether either now contains it.
func (m *Member) offerToTables(id idspace.ID, rtt time.Duration) bool {
	m.updateGroup(id)
	m.enterLeaves(id)
	m.enterSlot(neighbormap.Neighbor{ID: id, RTT: roundRTT(rtt)})
	return m.tables.Map.Has(id) || m.tables.Leaves.Has(id)
}

// probeQueued starts probes for queued candidates, best first, up to the concurrency limit.
func (m *Member) probeQueued(e env.Env) {
	if len(m.candidates.queue) == 0 || len(m.candidates.probing) >= m.cfg.Probes {
		return
	}
	uses := make([]wire.Use, len(m.candidates.queue)) // computed once: starting a probe changes no table
	for i, id := range m.candidates.queue {
		uses[i] = m.want(id)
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

// roundRTT rounds rtt to 250 µs, so that jitter does not reorder slots. Smaller differences do not
// matter for routing.
func roundRTT(rtt time.Duration) time.Duration {
	return rtt.Round(250 * time.Microsecond)
}
