package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A series is a number of beacons to one node. It ends with the first answer, or with death when
// enough beacons were not answered. A routine beacon is a series of one that goes on only if it is
// not answered.

// tellAfter is the beacon of a series from which on the receiver is told that it is suspected. One
// beacon may be lost, two hardly ever are.
const tellAfter = 3

// onRoutine begins a series with a routine beacon, unless one is under way or other traffic makes
// it unnecessary.
func (m *Monitor) onRoutine(e env.Env, id idspace.ID) {
	l := m.links.Link(id)
	if l == nil || l.Mine == wire.Use_USE_NONE || !m.open {
		return
	}
	w := m.watch(id)
	if d := m.unneededFor(e, l, w); d > 0 {
		m.planRoutine(e, id, d)
		return
	}
	m.planRoutine(e, id, env.Jitter(e, m.interval(l)))
	if w.seq == 0 {
		w.tries = 0
		m.sendBeacon(e, id, w)
	}
}

// interval is the mean time between routine beacons to a neighbor.
//
// A neighbor that is only in the map may be dead unnoticed for long: a message that is routed by
// it finds out, and takes another way. A dead member of the leaf set makes a wrong root. And only
// its neighbors' beacons notice a node that has joined and died at once. A client is quicker: a
// router that has given it up cannot call it, and brings it nothing until it hears from it.
func (m *Monitor) interval(l *links.Link) time.Duration {
	switch {
	case m.client:
		return 2 * m.cfg.Fastest
	case l.Mine != wire.Use_USE_LEAF:
		return 2 * m.period
	}
	return m.period * 3 / 4
}

// sendBeacon sends the next beacon of a series, and sets the time by which it must be answered.
func (m *Monitor) sendBeacon(e env.Env, id idspace.ID, w *watch) {
	if w.seq == 0 {
		w.since, w.first, w.more = e.Now(), sentBeacon{}, nil
	}
	w.seq = e.Rand().Uint64() | 1
	if w.tries++; w.tries == 1 {
		w.first = sentBeacon{w.seq, e.Now()}
	} else {
		w.more = append(w.more, sentBeacon{w.seq, e.Now()})
	}
	w.toldUse, w.toldLife = m.use(id), lifePeriods*m.period
	b := &wire.Beacon{
		Seq: w.seq, Use: w.toldUse, LifeS: uint32((w.toldLife + time.Second - 1) / time.Second),
		Suspected: w.tries >= tellAfter && len(w.probes) == 0 && !m.cfg.Untold,
		Client:    m.client && w.toldUse != wire.Use_USE_NONE, AsksAttributes: w.asks,
	}
	if w.tries == 1 {
		b.Coord = m.links.Coord() // later beacons go to nodes that are most likely dead
	}
	if w.closed || len(w.probes) > 0 {
		e.SendDial(id, b)
	} else {
		e.Send(id, b)
	}
	e.SetTimer(silenceTimer(id), m.beaconTimeout(id, w)+m.helperTimeout(w))
}

// use returns what this node uses a link for, or asks to use it for.
func (m *Monitor) use(id idspace.ID) wire.Use {
	if l := m.links.Link(id); l != nil {
		return max(l.Mine, l.Asked)
	}
	return wire.Use_USE_NONE
}

// beaconTimeout is how long the latest beacon of a series waits for its answer.
func (m *Monitor) beaconTimeout(id idspace.ID, w *watch) time.Duration {
	if _, known := m.links.RTT(id); !known && len(w.probes) > 0 {
		return m.dialTimeout()
	}
	return m.links.Stretched(m.beaconSpacing(id, w))
}

// These bound how far the beacons of a series are apart: first if another node or machine waits
// for the verdict, then if none does. One late answer on a slow uplink raises a neighbor's timeout
// to seconds for minutes.
const (
	maxAwaited = time.Second
	maxSpacing = 2 * time.Second
)

// beaconSpacing is beaconTimeout for a node that keeps up.
//
// The verdict on some neighbors is not urgent: those that are not alone in their slot, unless
// another node or machine has asked about them. The beacons to them get ever rarer, so that a
// second in the queue of their uplink does not make them dead. So do the extra beacons to
// neighbors that are still heard.
func (m *Monitor) beaconSpacing(id idspace.ID, w *watch) time.Duration {
	timeout := m.probeTimeout(id)
	if w.tries > 1 {
		timeout = min(timeout, maxAwaited)
	}
	awaited := len(w.probes) > 0 || w.doubt != nil && len(w.doubt.inquirers) > 0
	doublings := w.tries - 1
	if l := m.links.Link(id); l == nil || l.Mine >= wire.Use_USE_SOLE || awaited {
		doublings = w.tries - m.seriesLength(id, w)
	}
	return max(timeout, min(timeout<<max(doublings, 0), maxSpacing))
}

// minKnown is how many round trips must be known to estimate how far unknown nodes may be.
const minKnown = 8

// dialTimeout is how long an unknown node may take to be dialed and to answer: three round trips
// to the farther ones of the known neighbors, and longer if this node is slow itself. Requests may
// wait for the verdict, since without the other node this one could be a wrong root.
func (m *Monitor) dialTimeout() time.Duration {
	known := make([]time.Duration, 0, m.links.Count())
	for _, l := range m.links.All() {
		if rtt, ok := l.RTT(); ok {
			known = append(known, rtt)
		}
	}
	if len(known) < minKnown {
		return m.cfg.GateSpacing
	}
	slices.Sort(known)
	return min(m.links.Stretched(max(3*known[len(known)*9/10], m.cfg.GateSpacing/3)), m.cfg.GateSpacing)
}

// probeTimeout is how long a node that keeps up waits for an answer from a neighbor.
func (m *Monitor) probeTimeout(id idspace.ID) time.Duration {
	return max(m.links.ProbeTimeout(id), m.cfg.ProbeSpacing)
}

// onSilence goes on with a series whose latest beacon was not answered in time: with another
// beacon, or with its end if there were enough.
func (m *Monitor) onSilence(e env.Env, id idspace.ID) {
	w := m.watches.Find(id)
	if w == nil || w.seq == 0 {
		return
	}
	m.suspect(e, id)
	length := m.seriesLength(id, w)
	if w.tries >= length && !m.isHeard(e, id, w) {
		m.giveUp(e, id, w)
		return
	}
	if w.tries == length-1 {
		m.inquire(e, id, w)
	}
	m.sendBeacon(e, id, w)
}

const (
	// heardWithin is how long ago a message must have come from a node that does not answer, so
	// that it is not dead. That is longer than a message can be under way that it sent before its
	// death.
	heardWithin = 4 * time.Second
	// maxTries is how many beacons it may leave unanswered nevertheless. Then its link loses what
	// goes there.
	maxTries = 10
)

// isHeard reports whether messages still come from a node that does not answer. It is late, not
// dead.
func (m *Monitor) isHeard(e env.Env, id idspace.ID, w *watch) bool {
	l := m.links.Link(id)
	return l != nil && len(w.probes) == 0 && w.tries < maxTries && w.since.Before(l.Heard) && e.Now().Sub(l.Heard) < heardWithin
}

// seriesLength is how many unanswered beacons end a series. For a neighbor that is one more than
// DeathProbes, for the routine beacon that has raised the suspicion. A candidate that another node
// reaches gets one more than others.
func (m *Monitor) seriesLength(id idspace.ID, w *watch) int {
	if l := m.links.Link(id); l != nil && l.Mutual() != wire.Use_USE_NONE {
		return m.shortened(m.cfg.DeathProbes+1, w)
	}
	if w.isReached() {
		return m.cfg.GateProbes + 1
	}
	return m.cfg.GateProbes
}

// suspect suspects a neighbor that this node uses.
func (m *Monitor) suspect(e env.Env, id idspace.ID) {
	l := m.links.Link(id)
	if l == nil || l.Suspect || l.Mine == wire.Use_USE_NONE {
		return
	}
	l.Suspect = true
	m.noteSilence(e, id)
	e.Emit(&env.NeighborChanged{Peer: id, State: env.NeighborSuspected})
	e.Post(&env.Suspect{Peer: id})
}

// alive ends a series because the node lives.
func (m *Monitor) alive(e env.Env, id idspace.ID, w *watch) {
	w.seq, w.tries, w.closed = 0, 0, false
	m.answerInquirers(e, w, wire.Finding_FINDING_ALIVE)
	e.StopTimer(silenceTimer(id))
	m.clearSuspicion(e, id)
}

// clearSuspicion ends the suspicion of a neighbor, if there is one.
func (m *Monitor) clearSuspicion(e env.Env, id idspace.ID) {
	if l := m.links.Link(id); l != nil && l.Suspect {
		l.Suspect = false
		e.Emit(&env.NeighborChanged{Peer: id, State: env.NeighborAlive})
		e.Post(&env.Up{Peer: id})
	}
}

// down ends the relation with a node that has died, left or been let go: the link is closed, and
// all that asked about the node are answered.
func (m *Monitor) down(e env.Env, id idspace.ID, how env.Down) {
	w := m.watches.Find(id)
	known := false
	silent := how.Why == env.Dead || how.Why == env.CutOff
	if l := m.links.Link(id); l != nil && silent && m.isUnproven(l, w) {
		m.endUnproven(e, l, w)
		how.Why = env.Unlinked
	} else if l != nil {
		known = (l.Mine | l.Theirs) != wire.Use_USE_NONE
		watched := l.Mine != wire.Use_USE_NONE
		m.closeLink(e, id)
		if watched && how.Why == env.Dead {
			m.noteDeath(e, l)
		}
	}
	if known {
		e.Emit(&env.NeighborChanged{Peer: id, State: how.Why.State()})
		how.Peer = id
		e.Post(&how)
	}
	if w == nil {
		return
	}
	w.seq, w.greeting = 0, false
	finding := wire.Finding_FINDING_UNKNOWN
	if how.Why == env.Dead {
		finding = wire.Finding_FINDING_DEAD
	}
	m.answerInquirers(e, w, finding)
	m.answerProbes(e, id, w, env.Verdict{By: how.By})
	m.forgetIdle(e, id)
}

// isUnproven reports whether the silence of a node that this one does not use proves nothing.
// Packets may pass in one direction only. That is so if the node still sends, or if it has a
// connection and no other node was asked about it.
func (m *Monitor) isUnproven(l *links.Link, w *watch) bool {
	return l.Mine == wire.Use_USE_NONE && (stillSends(l, w) || !w.closed && !m.isEssential(l.ID, w))
}

// endUnproven ends the series to such a node. If it still sends, it stays a backpointer. Otherwise
// the link is closed, and its next beacon opens a new one.
func (m *Monitor) endUnproven(e env.Env, l *links.Link, w *watch) {
	if stillSends(l, w) {
		l.Asked = wire.Use_USE_NONE
		return
	}
	m.closeLink(e, l.ID)
}

// stillSends reports whether a node that points at this one was heard since the series began.
func stillSends(l *links.Link, w *watch) bool {
	return l.Theirs != wire.Use_USE_NONE && !l.Heard.Before(w.since)
}

// noteDeath takes the death of a neighbor into account.
func (m *Monitor) noteDeath(e env.Env, l *links.Link) {
	m.links.AddDeath(l, e.Now())
	sudden := m.failures.sudden(e.Now(), m.links.Lifetime(), m.links.Count())
	m.failures.add(e.Now())
	m.retune(e)
	if sudden && m.period > m.cfg.Slowest*3/4 {
		m.probeSample(e)
	}
}

// answerProbes gives the verdict on a node to the machines that have asked about it.
func (m *Monitor) answerProbes(e env.Env, id idspace.ID, w *watch, v env.Verdict) {
	probes := w.probes
	w.probes = nil
	for _, p := range probes {
		answer := v
		answer.Peer, answer.For = id, p.For
		if p.Use == wire.Use_USE_NONE {
			answer.Refused = false
		}
		e.Post(&answer)
	}
}
