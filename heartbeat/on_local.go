package heartbeat

import (
	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// OnProbe asks a node whether it is alive and, with a use, whether this node may use it. Every
// candidate for a table has to pass this gate.
func (m *Monitor) OnProbe(e env.Env, p *env.Probe) {
	if p.Use != wire.Use_USE_NONE {
		if !m.makeRoom(e, p.Peer, p.Use, links.Ours) {
			e.Post(&env.Verdict{Peer: p.Peer, For: p.For, Alive: true, Refused: true})
			return
		}
		l := m.links.Open(p.Peer)
		l.Asked = max(l.Asked, p.Use)
	}
	w := m.watch(p.Peer)
	w.probes = append(w.probes, *p)
	if w.seq == 0 {
		w.tries = 0
	} else if p.Use == wire.Use_USE_NONE {
		return // the series under way will tell
	}
	m.sendBeacon(e, p.Peer, w)
}

// makeRoom makes room for a link. It closes one of lower worth if it has to.
func (m *Monitor) makeRoom(e env.Env, id idspace.ID, use wire.Use, by links.Side) bool {
	victim, ok := m.links.RoomFor(id, use, by)
	if victim != nil {
		e.Send(victim.ID, &wire.Unlink{})
		m.down(e, victim.ID, env.Down{Why: env.Unlinked})
	}
	return ok
}

// OnUse notes what membership uses a neighbor for from now on.
func (m *Monitor) OnUse(e env.Env, u *env.Use) {
	l := m.links.Link(u.Peer)
	if l == nil {
		return // it went down in the same step; membership has been told
	}
	was, restarted := l.Mine, l.Generation != u.Generation
	l.Mine, l.Asked, l.Protect, l.Generation = u.Use, wire.Use_USE_NONE, u.Protect, u.Generation
	switch {
	case was == wire.Use_USE_NONE && u.Use != wire.Use_USE_NONE:
		m.startWatching(e, u.Peer)
	case was != wire.Use_USE_NONE && u.Use == wire.Use_USE_NONE:
		l.Suspect = false
		e.StopTimer(routineTimer(u.Peer))
		e.Send(u.Peer, &wire.Beacon{Seq: e.Rand().Uint64() | 1, Use: wire.Use_USE_NONE})
	case restarted:
		m.greet(e, u.Peer)
	case was != u.Use:
		m.routineSoon(e, u.Peer)
	}
	m.useChanged(e, u.Peer)
}

// startWatching begins the routine beacons to a new neighbor.
func (m *Monitor) startWatching(e env.Env, id idspace.ID) {
	m.links.RemoveDeath(id)
	if !m.failures.watching {
		m.failures.watching, m.failures.since = true, e.Now()
	}
	if w := m.watch(id); w.toldUse == wire.Use_USE_NONE && w.toldLife > 0 { // see Warm
		w.toldUse, w.measured = m.use(id), e.Now()
	}
	m.planRoutine(e, id, env.Jitter(e, m.period))
}

// greet sends a beacon at once to a neighbor that has restarted, until it answers one. It knows
// nothing of this node, and may need to hear from it before it can be a member. Beacons of a series
// that is under way may have gone to its former run.
func (m *Monitor) greet(e env.Env, id idspace.ID) {
	w := m.watch(id)
	w.tries, w.toldLife, w.greeting = 0, 0, true
	m.sendBeacon(e, id, w)
}

// useChanged tells the host what a link is used for now, and closes a link that neither side uses.
func (m *Monitor) useChanged(e env.Env, id idspace.ID) {
	l := m.links.Link(id)
	if l == nil {
		return
	}
	if l.Worth() == wire.Use_USE_NONE {
		m.closeLink(e, id)
		m.forgetIdle(e, id)
		return
	}
	e.Emit(&env.LinkUsed{Peer: id, Mine: l.Mine, Theirs: l.Theirs, Protect: l.Protect})
}

// closeLink closes a link and tells the host.
func (m *Monitor) closeLink(e env.Env, id idspace.ID) {
	m.links.Close(id)
	e.Emit(&env.LinkUsed{Peer: id})
}

// OnHeard takes the acknowledgement of a routed message. It proves that the neighbor lives.
func (m *Monitor) OnHeard(e env.Env, h *env.Heard) {
	if m.links.Linked(h.Peer) {
		m.answered(h.Peer, h.RTT)
	}
	m.links.Answered(h.Peer, h.RTT, e.Now())
	w := m.watches.Find(h.Peer)
	if w != nil {
		w.measured = e.Now()
	}
	if w != nil && len(w.probes) == 0 && !w.greeting {
		m.alive(e, h.Peer, w)
		return
	}
	m.clearSuspicion(e, h.Peer)
}

// OnMissed suspects a neighbor that has not acknowledged a routed message, and probes it.
func (m *Monitor) OnMissed(e env.Env, x *env.Missed) {
	if !m.links.Suspect(x.Peer) {
		m.links.BackOff(x.Peer) // once: all messages that were under way were lost together
	}
	m.suspectAndProbe(e, x.Peer)
}

// OnUnheard probes a neighbor that has been silent for too long for package placement.
func (m *Monitor) OnUnheard(e env.Env, x *env.Unheard) {
	if l := m.links.Link(x.Peer); l != nil {
		m.probeNow(e, l)
	}
}

// OnLinkClosed suspects a neighbor whose connection has gone, and probes it.
func (m *Monitor) OnLinkClosed(e env.Env, x *env.LinkClosed) {
	if m.links.Linked(x.Peer) {
		m.watch(x.Peer).closed = true
		m.suspectAndProbe(e, x.Peer)
	}
}

// suspectAndProbe suspects a neighbor and probes it, unless a series is under way.
func (m *Monitor) suspectAndProbe(e env.Env, id idspace.ID) {
	if !m.links.Linked(id) {
		return
	}
	m.suspect(e, id)
	if w := m.watch(id); w.seq == 0 {
		w.tries = 1
		m.sendBeacon(e, id, w)
	}
}

// OnUnreachable counts a beacon that could not be sent as one that was not answered. That can be
// known at once, where a firewall refuses connections. Then the answers of helpers are waited for:
// they may reach the node.
func (m *Monitor) OnUnreachable(e env.Env, x *env.Unreachable) {
	w := m.watches.Find(x.Peer)
	if w == nil || w.seq == 0 {
		return
	}
	m.suspect(e, x.Peer)
	switch {
	case w.tries < m.seriesLength(x.Peer, w):
		e.SetTimer(silenceTimer(x.Peer), m.cfg.ProbeSpacing)
	case w.isReached() || w.doubt == nil || len(w.doubt.inquiry.asked) == 0:
		m.giveUp(e, x.Peer, w)
	default:
		e.SetTimer(silenceTimer(x.Peer), m.answerTimeout(w.doubt.inquiry.asked))
	}
}

// planSweep sets the time of the next sweep.
func (m *Monitor) planSweep(e env.Env) {
	m.activity.sweepDue = e.Now().Add(m.cfg.Fastest)
	e.SetTimer(env.TimerKey{Machine: env.Heartbeat, What: timerSweep}, m.cfg.Fastest)
}

// sweep adapts the period, and forgets backpointers that were not renewed.
func (m *Monitor) sweep(e env.Env) {
	m.planSweep(e)
	m.retune(e)
	for _, l := range m.links.Expired(e.Now()) {
		m.dropBackpointer(e, l)
	}
}
