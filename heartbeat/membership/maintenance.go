package membership

import (
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Table maintenance involves several parts. This file has the order in which they act on a probe
// result, on the loss of a neighbor, and in each period.

// OnVerdict handles the result (a Verdict) of a probe that this package requested. Depending on
// the result, the probed node enters the tables or is ignored for a while.
func (m *Member) OnVerdict(e env.Env, v *env.Verdict) {
	if use, asked := m.candidates.finishProbe(e, v); asked {
		m.applyProbeResult(e, v, use)
		m.inserter.continueInsertion(e, v)
		m.candidates.notifyHoleCheck(e, v)
	}
	m.candidates.probeQueued(e)
	m.joiner.drainIfReady(e)
}

// applyProbeResult acts on the result of a probe that requested a link for the given use.
func (m *Member) applyProbeResult(e env.Env, v *env.Verdict, use wire.Use) {
	_, outdated := m.candidates.outdated[v.Peer]
	delete(m.candidates.outdated, v.Peer)
	switch {
	case m.tables.Phase == surrogate.Idle:
		e.Post(&env.Use{Peer: v.Peer}) // release the link: this node has left or abandoned its join
		return
	case m.tables.Client:
		m.onRouterProbed(e, v, use, outdated)
		return
	case m.joiner.isSeed(v.Peer):
		m.joiner.onSeedProbed(v)
		return
	}
	if outdated && v.Alive && !m.tables.Has(v.Peer) { // The peer has closed the link since.
		e.Post(&env.Use{Peer: v.Peer})
		m.candidates.consider(e, v.Peer)
		return
	}
	if handled := m.partition.onProbeResult(e, v, use); handled {
		return
	}
	switch {
	case !v.Alive && !v.By.IsZero():
		m.unreachable.add(e, v.Peer, v.By)
		m.candidates.recheckDead(e)
	case !v.Alive && use < wire.Use_USE_SOLE && m.neighbors.want(v.Peer) >= wire.Use_USE_SOLE && !m.neighbors.isEmpty():
		m.candidates.consider(e, v.Peer) // no helper was asked, so the node may only be unreachable
	case !v.Alive:
		if !v.Left && m.unreachable.retryBeforeDeath(e, v.Peer) {
			return
		}
		if last, ok := m.unreachable.nodes[v.Peer]; ok && !v.Left && m.isActive() && !m.absence.IsMissing(v.Peer) {
			m.absence.OnLost(e.Now(), v.Peer, last.confirmedAt)
		}
		if p := m.known.find(v.Peer); p != nil && len(m.tables.Away) == 0 {
			p.recheck = true
		}
		m.unreachable.remove(v.Peer)
		m.known.markGone(v.Peer, e.Now().Add(deadRetryDelay))
		m.candidates.fillSlot(e, v.Peer)
	case v.Refused && m.tables.Map.FillsHole(v.Peer) && m.neighbors.wouldBeWrongRoot(v.Peer):
		m.known.backOff(e, v.Peer, use, refusedRetryDelay/urgentFactor)
	case v.Refused:
		m.known.backOff(e, v.Peer, use, refusedRetryDelay)
	case use == wire.Use_USE_NONE:
		m.candidates.onMeasured(e, v)
	default:
		m.admit(e, v)
	}
}

// admit adds node v.Peer, which has responded to its probe, to each table that has room for it.
func (m *Member) admit(e env.Env, v *env.Verdict) {
	p := m.known.find(v.Peer)
	if p == nil || p.client || !m.neighbors.offer(v.Peer, v.RTT) {
		e.Post(&env.Use{Peer: v.Peer}) // release the link: no room is left, or the record is unknown
		return
	}
	p.refusals = 0
	m.unreachable.remove(v.Peer)
	m.partition.admitted(e, v.Peer)
	e.Emit(&env.NeighborChanged{Peer: v.Peer, State: env.NeighborJoined})
	m.neighbors.announceChanges(e, &env.Changed{Added: []idspace.ID{v.Peer}})
	m.exchanger.reactToEntry(e, v.Peer)
	if hub := m.neighbors.hub; hub.id == v.Peer && !hub.proven {
		m.candidates.onHubLinked(e)
	}
}

// OnMet handles a probe result that this package was not waiting for: another state machine
// requested the probe, or the response came late. If a node that was considered dead or unreachable
// has responded, it may enter the tables again. If only a neighbor has reached it, it is not dead.
func (m *Member) OnMet(e env.Env, v *env.Verdict) {
	p := m.known.find(v.Peer)
	switch {
	case p == nil || (!p.gone && !m.unreachable.has(v.Peer)):
	case v.Alive:
		m.known.ignoreUntil(v.Peer, 0)
		m.candidates.consider(e, v.Peer)
	case v.For == env.Heartbeat && !v.By.IsZero() && !p.left && !m.tables.Client && m.tables.Phase != surrogate.Idle:
		m.unreachable.add(e, v.Peer, v.By)
		m.candidates.recheckDead(e)
	}
}

// OnPointed is called when a peer has added this node to its tables. The peer becomes a candidate
// for this node's tables in turn, because using it needs no additional link.
func (m *Member) OnPointed(e env.Env, p *env.BackpointerAdded) {
	m.known.ignoreUntil(p.Peer, 0)
	m.known.noteReported(e, p.Peer)
	m.candidates.consider(e, p.Peer)
	m.joiner.drainIfReady(e)
}

// OnDown removes a neighbor from the tables. The backups in its slot take over immediately.
func (m *Member) OnDown(e env.Env, d *env.Down) {
	c := &env.Changed{}
	switch d.Why {
	case env.CutOff:
		m.unreachable.add(e, d.Peer, d.By)
	case env.Dead:
		if m.unreachable.retryBeforeDeath(e, d.Peer) {
			d = &env.Down{Peer: d.Peer, Why: env.CutOff}
		}
	}
	if !stillAlive(d) {
		c.Dead = []idspace.ID{d.Peer}
	}
	inMap, inLeaves := m.neighbors.remove(d)
	if inMap || inLeaves {
		c.Removed = []idspace.ID{d.Peer}
		m.inserter.forgetInsertion(e, d.Peer) // if the peer rejoins, it must be inserted again
	}
	if d.Why == env.Unlinked {
		m.known.ignoreForUse(d.Peer, max(m.neighbors.want(d.Peer), wire.Use_USE_SPARE), e.Now().Add(env.Jitter(e, refusedRetryDelay)))
	}
	m.neighbors.announceChanges(e, c)
	m.partition.onDown(e, d)
	if inMap && m.tables.Phase == surrogate.Client {
		m.findRouters(e)
	} else if inMap && m.tables.Map.FillsHole(d.Peer) {
		m.exchanger.refill(e, d.Peer)
	}
	m.exchanger.handleRefs(e, d.Peer, d.Heirs, nil)
	m.exchanger.reactToLoss(e, loss{of: d.Peer, inMap: inMap, inLeaves: inLeaves})
	m.candidates.recheckDead(e)
}

// maintainMap performs the periodic maintenance of the neighbor map. It re-sorts the slots by the
// latest RTTs and probes nodes that might improve the map. It then exchanges one row of the map
// with a random neighbor.
func (m *Member) maintainMap(e env.Env) {
	if m.tables.Phase == surrogate.Client {
		m.findRouters(e)
		return
	}
	m.adjustSlotSize(e)
	m.neighbors.remeasure(e)
	m.exchanger.forgetDigests()
	if m.candidates.considerKnown(e) {
		m.neighbors.markUnstable(e.Now()) // exchange often while a table has a gap to fill
	}
	m.exchanger.schedule(e, timerRow, m.cfg.RowPeriod)
	if m.neighbors.mapIsStable(e) {
		m.explorer.exploreKnown(e)
	}
	m.explorer.improve(e)
	m.exchanger.exchangeRow(e)
}
