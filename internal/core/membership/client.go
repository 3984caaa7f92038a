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

// A client is a node that others cannot dial, or that comes and goes (docs/protocol/membership.md
// §5.13). It is in nobody's tables. Its own map holds a few members, its routers: it sends
// everything through one of them, and others reach it through them
// (docs/adr/0029-clients-are-servers-of-their-own.md). A router is probed like any candidate and
// may refuse.

const (
	// routers is how many a client has. If one dies, objects are found through the other.
	routers = 2
	// maxRouterProbes is how many candidates a client measures at once. Each has to be dialed.
	maxRouterProbes = 3
)

// becomeClient ends the join of a client that has found its first router.
func (m *Member) becomeClient(e env.Env) {
	m.finishJoin(e, surrogate.Client)
	m.findRouters(e)
}

// findRouters looks for routers if this client has too few, or has joined lately and may have
// distant ones. It considers the nodes that it knows and asks one of its routers, or the seeds if
// it has none. A client without routers was probably cut off, and nobody can reach it: it tries
// all known nodes again, and sooner.
func (m *Member) findRouters(e env.Env) {
	m.schedule(e, timerRow, m.cfg.RowPeriod)
	if m.partition.hasNoNeighbors() {
		m.known.clearAllGone(e.Now())
		again := m.cfg.RowPeriod
		if e.Now() < m.partition.eagerUntil {
			again = m.partition.cfg.Eager
		}
		e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerRow}, env.Jitter(e, again))
	}
	m.seeksRouters = m.tables.Map.Len() < routers || e.Now().Sub(m.activated) < m.cfg.EagerFor
	if !m.seeksRouters {
		return
	}
	known := slices.Clone(m.known.order)
	m.rank(e, known)
	for _, p := range known {
		m.consider(e, p.id)
	}
	if to, ok := m.randomOf(e, m.tables.Map.All()); ok {
		m.askAround(e, to)
		return
	}
	for _, seed := range m.partition.seeds {
		if _, busy := m.gate.probing[seed]; !busy && len(m.gate.probing) < maxRouterProbes {
			m.probe(e, seed, wire.Use_USE_SOLE)
		}
	}
}

// askAround asks a member for nodes that it knows. Its first row names nodes near it; its leaf
// set names a node even in the smallest overlay.
func (m *Member) askAround(e env.Env, to idspace.ID) {
	m.sendRow(e, to, rowToSend{ask: true})
	m.sendLeaves(e, to, asking)
}

// measureRouter measures a candidate for a router.
func (m *Member) measureRouter(e env.Env, p *knownNode) {
	if len(m.gate.probing) < maxRouterProbes && (m.tables.Map.Len() < routers || !m.measuredLately(e, p)) {
		m.probe(e, p.id, wire.Use_USE_NONE)
	}
}

// routerVerdict takes heartbeat's verdict on a candidate for a router.
func (m *Member) routerVerdict(e env.Env, v *env.Verdict, use wire.Use) {
	switch {
	case !v.Alive:
		m.known.markGone(v.Peer, e.Now().Add(m.cfg.Forgotten))
	case v.Refused:
		m.known.backOff(e, v.Peer, use, m.cfg.Refused)
		m.askAround(e, v.Peer)
	case use != wire.Use_USE_NONE:
		m.admit(e, v)
		m.dropExtraRouter(e)
		if m.tables.Phase == surrogate.Joining && m.tables.Map.Len() > 0 {
			m.becomeClient(e)
		}
	case m.nearerRouter(v.RTT):
		m.probe(e, v.Peer, wire.Use_USE_SOLE)
	}
}

// nearerRouter reports whether a member at this distance should become a router: there is room,
// or it is nearer than the farthest router by a third. To change a router costs a message for
// every object.
func (m *Member) nearerRouter(rtt time.Duration) bool {
	return m.tables.Map.Len() < routers || rtt < m.farthest().RTT*2/3
}

// farthest is the router that is dropped first.
func (m *Member) farthest() neighbormap.Neighbor {
	return slices.MaxFunc(m.tables.Map.All(), func(a, b neighbormap.Neighbor) int { return int(a.RTT - b.RTT) })
}

// nameRouters puts the routers into this client's record, so that others can send to it.
func (m *Member) nameRouters(e env.Env) {
	ids := m.partition.neighbors()
	if len(ids) <= routers && !slices.Equal(ids, m.namedRouters) { // else one is about to be dropped
		m.namedRouters = ids
		e.Emit(&env.Routers{IDs: ids})
	}
}

// dropExtraRouter drops the farthest router if there is one too many.
func (m *Member) dropExtraRouter(e env.Env) {
	if m.tables.Map.Len() > routers {
		m.tables.Map.Remove(m.farthest().ID)
		m.announceChanges(e, new(env.Changed))
	}
}
