package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// OnProbe handles another state machine's request to check whether p.Peer is alive. If p.Use is
// set, it also requests a link for that use. The result is posted as a Verdict. Every node is
// probed this way before it enters the routing tables.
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
	if w.seq == 0 || e.Conn(p.Peer).State == env.Queued { // No beacon has left this node.
		w.tries = 0
	} else if p.Use == wire.Use_USE_NONE {
		return // a beacon is already in flight, and will produce the result
	} else if w.tries >= m.seriesLength(w)-1 {
		// This beacon is the last of the series. Helpers that were asked before may have a link by now.
		m.probeIndirectly(e, w)
	}
	m.sendBeacon(e, w)
}

// makeRoom reports whether a link to peer id fits within the link limit. If necessary, it closes a
// less important link to make room.
func (m *Monitor) makeRoom(e env.Env, id idspace.ID, use wire.Use, by links.Side) bool {
	victim, ok := m.links.RoomFor(id, use, by)
	if victim != nil {
		e.Send(victim.ID, &wire.Unlink{})
		m.down(e, victim.ID, env.Down{Why: env.Unlinked})
	}
	return ok
}

// OnUse is called when package membership has changed a neighbor's role in the tables, and records
// the role as the link's use. USE_NONE means that the neighbor has left the tables.
func (m *Monitor) OnUse(e env.Env, u *env.Use) {
	l := m.links.Link(u.Peer)
	if l == nil {
		return // the link closed in this step, and Down was already posted
	}
	if u.Unlinked {
		l.Theirs, l.Client = wire.Use_USE_NONE, false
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

// startWatching starts the routine beacons to a new neighbor.
func (m *Monitor) startWatching(e env.Env, id idspace.ID) {
	m.links.RemoveDeath(id)
	if !m.failures.watching {
		m.failures.watching, m.failures.since = true, e.Now()
	}
	if w := m.watch(id); w.sentUse == wire.Use_USE_NONE && w.sentTTL > 0 { // opened by WarmLink
		w.sentUse, w.measured = m.use(id), e.Now()
	}
	m.scheduleRoutine(e, id, env.Jitter(e, m.period))
}

// greet sends beacons to a neighbor that has restarted, until the neighbor responds to one. The
// neighbor has forgotten that it is in this node's tables, and may need to know that to complete
// its join. Only beacons carry this information, so other traffic does not stop the retries.
// Earlier beacons do not count, because they may have gone to the old process.
func (m *Monitor) greet(e env.Env, id idspace.ID) {
	w := m.watch(id)
	w.tries, w.sentTTL, w.greeting = 0, 0, true
	m.sendBeacon(e, w)
}

// useChanged reports a link's current use to the host, or closes the link if neither side uses it.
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
	// A client whose connection is closed only dials again.
	e.Emit(&env.LinkUsed{Peer: id, Mine: l.Mine, Theirs: l.Theirs, Protect: l.Protect || l.Client})
}

// closeLink removes a link from the table and notifies the host.
func (m *Monitor) closeLink(e env.Env, id idspace.ID) {
	m.links.Close(id)
	e.Emit(&env.LinkUsed{Peer: id})
}

// OnHeard handles the acknowledgement of a routed message, which proves that the neighbor is alive
// and provides an RTT sample.
func (m *Monitor) OnHeard(e env.Env, h *env.Heard) {
	if m.links.Linked(h.Peer) {
		m.answered(h.Peer, h.RTT)
	}
	m.links.Acked(h.Peer, h.RTT, e.Now())
	w := m.watches.Find(h.Peer)
	if w != nil {
		w.measured = e.Now()
	}
	if w != nil && len(w.probes) == 0 && !w.greeting {
		m.alive(e, w)
		return
	}
	m.clearSuspicion(e, h.Peer)
}

// OnMissed suspects and probes a neighbor that did not acknowledge a routed message in time.
func (m *Monitor) OnMissed(e env.Env, x *env.Missed) {
	if !m.links.Suspect(x.Peer) {
		m.links.BackOff(x.Peer) // back off only once for a burst of lost messages
	}
	m.suspectAndProbe(e, x.Peer)
}

// OnUnheard probes a neighbor from which package placement has received nothing for too long.
func (m *Monitor) OnUnheard(e env.Env, x *env.Unheard) {
	if l := m.links.Link(x.Peer); l != nil {
		m.probeNow(e, l)
	}
}

// OnLinkClosed suspects and probes a neighbor whose connection has closed. A trimmed connection
// ends the link instead, because the peer is alive and a new one would be trimmed too.
func (m *Monitor) OnLinkClosed(e env.Env, x *env.LinkClosed) {
	l := m.links.Link(x.Peer)
	if l == nil {
		return
	}
	if x.Trimmed {
		m.down(e, x.Peer, env.Down{Why: env.Unlinked})
		return
	}
	if l.UsedByUs() || l.Client || e.Now().Sub(l.Heard) < idleTimeout {
		m.watch(x.Peer).closed = true
	}
	m.suspectAndProbe(e, x.Peer)
}

// idleTimeout is the silence after which a transport gives up a connection. A peer that has been
// silent for so long is dialed only if this node uses it. Otherwise that is up to the peer.
const idleTimeout = 30 * time.Second

// suspectAndProbe suspects a neighbor and starts a series, unless one is already in progress.
func (m *Monitor) suspectAndProbe(e env.Env, id idspace.ID) {
	if !m.links.Linked(id) {
		return
	}
	m.suspect(e, id)
	if w := m.watch(id); w.seq == 0 {
		w.tries = 1
		m.sendBeacon(e, w)
	}
}

// OnUnreachable handles a failed dial, which counts as an unanswered beacon. A dial can fail
// immediately, for example if a firewall rejects it. So after the last attempt, the Monitor still
// waits for pending indirect probes, which may reach the peer.
func (m *Monitor) OnUnreachable(e env.Env, x *env.Unreachable) {
	w := m.watches.Find(x.Peer)
	if w == nil || w.seq == 0 {
		return
	}
	m.suspect(e, x.Peer)
	if w.tries < m.seriesLength(w) {
		w.setTimeout(e, m.cfg.ProbeSpacing)
	} else if !w.awaitHelpers(e) {
		m.giveUp(e, w)
	}
}

// scheduleSweep sets the timer for the next call to sweep.
func (m *Monitor) scheduleSweep(e env.Env) {
	m.activity.sweepDue = e.Now().Add(m.cfg.Fastest)
	e.SetTimer(env.TimerKey{Machine: env.Heartbeat, What: timerSweep}, m.cfg.Fastest)
}

// sweep runs periodically. It adapts the beacon period to the failure rate, drops expired
// backpointers, and samples the links whose distances are in doubt.
func (m *Monitor) sweep(e env.Env) {
	m.scheduleSweep(e)
	m.retune(e)
	for _, l := range m.links.Expired(e.Now()) {
		m.dropBackpointer(e, l)
	}
	m.sampleWatched(e)
}
