package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A series is a sequence of beacons to one peer. It ends at the first response, or with the peer
// declared dead after enough timeouts. Every routine beacon starts a series, which continues only
// if that beacon times out.

// firstSuspectedBeacon is the position, among consecutive beacons without a response, of the first
// beacon that tells the peer that it is suspected. Packet loss may explain one missed response, but
// rarely two.
const firstSuspectedBeacon = 3

// onRoutine sends the periodic beacon to neighbor id. It skips the beacon if an earlier one is
// still unanswered, or if recent traffic has shown that the neighbor is alive.
func (m *Monitor) onRoutine(e env.Env, id idspace.ID) {
	l := m.links.Link(id)
	if l == nil || !l.UsedByUs() || !m.open {
		return
	}
	w := m.watch(id)
	if d := m.postponement(e, l, w); d > 0 {
		m.scheduleRoutine(e, id, d)
		return
	}
	m.scheduleRoutine(e, id, env.Jitter(e, m.interval(l)))
	if w.seq == 0 {
		w.tries = 0
		m.sendBeacon(e, w)
	}
}

// interval returns the mean interval between routine beacons on link l. There are three cases:
//   - A neighbor that is only in the neighbor map gets few beacons. If it is dead, the next message
//     routed through it detects the failure and takes another route.
//   - A leaf set member gets more beacons. A dead one makes routing choose the wrong root, and only
//     beacons can detect a node that died right after joining.
//   - A client sends beacons at a short fixed interval. A router that has declared the client dead
//     cannot dial it, and relays nothing for it until the next beacon.
func (m *Monitor) interval(l *links.Link) time.Duration {
	switch {
	case m.client:
		return 2 * m.cfg.Fastest
	case l.Mine != wire.Use_USE_LEAF:
		return 2 * m.period
	}
	return m.period * 3 / 4
}

// sendBeacon sends a beacon to w's peer, either a first one or a retry, and starts its timeout.
func (m *Monitor) sendBeacon(e env.Env, w *watch) {
	if w.seq == 0 {
		w.since, w.first, w.more = e.Now(), sentBeacon{}, nil
	}
	w.seq = e.Rand().Uint64() | 1
	w.tries++
	if w.tries == 1 {
		w.first = sentBeacon{w.seq, e.Now()}
	} else {
		w.more = append(w.more, sentBeacon{w.seq, e.Now()})
	}
	w.sentUse, w.sentTTL = m.use(w.id), ttlPeriods*m.period
	b := &wire.Beacon{
		Seq: w.seq, Use: w.sentUse, TtlS: uint32((w.sentTTL + time.Second - 1) / time.Second),
		Suspected: w.tries >= firstSuspectedBeacon && len(w.probes) == 0 && !m.cfg.Untold,
		Client:    m.client && w.sentUse != wire.Use_USE_NONE, AsksAttributes: w.wantsAttributes,
		DeadRef: m.links.DeadRef(w.id, e.Now()),
	}
	if w.tries == 1 {
		b.Coord = m.links.Coord() // omitted from retries, whose target is probably dead
	}
	if w.closed || len(w.probes) > 0 {
		e.SendDial(w.id, b, w.dialPriority())
	} else {
		e.Send(w.id, b)
	}
	w.conn = e.Conn(w.id)
	w.setTimeout(e, m.beaconTimeout(w)+m.helperTimeout(w))
}

// setTimeout sets the time after which the latest beacon counts as unanswered.
func (w *watch) setTimeout(e env.Env, timeout time.Duration) {
	w.awaitsHelpers = false
	w.timeoutDue = e.Now().Add(timeout)
	e.SetTimer(beaconTimer(w.id), timeout)
}

// use returns this node's current or requested use of the link to peer id, whichever is higher.
func (m *Monitor) use(id idspace.ID) wire.Use {
	if l := m.links.Link(id); l != nil {
		return max(l.Mine, l.Asked)
	}
	return wire.Use_USE_NONE
}

// beaconTimeout returns how long to wait for w's peer to respond to the latest beacon.
func (m *Monitor) beaconTimeout(w *watch) time.Duration {
	if _, known := m.links.RTT(w.id); !known && len(w.probes) > 0 {
		return m.dialTimeout()
	}
	return m.links.Stretched(m.beaconSpacing(w))
}

// maxRetryTimeout limits the timeout of a retried beacon before exponential backoff, and maxSpacing
// limits it after backoff. Without these limits, one late response on a slow uplink could slow down
// failure detection for minutes, by raising the neighbor's timeout to several seconds.
const (
	maxRetryTimeout = time.Second
	maxSpacing      = 2 * time.Second
)

// beaconSpacing returns the timeout of the latest beacon to w's peer, before scaling by the local
// health score.
//
// Normally the timeout doubles with each retry, so that a one-second queue on the peer's uplink
// does not get the peer declared dead. The timeout stays constant if the result is urgent: the peer
// is in the leaf set or is the only node of a slot, or another node or state machine is waiting for
// the result. Even then it doubles for retries beyond seriesLength, such as those to a peer that is
// still sending other messages.
func (m *Monitor) beaconSpacing(w *watch) time.Duration {
	timeout := m.probeTimeout(w.id)
	if w.tries > 1 {
		timeout = min(timeout, maxRetryTimeout)
	}
	awaited := len(w.probes) > 0 || (w.evidence != nil && len(w.evidence.requesters) > 0)
	doublings := w.tries - 1
	if l := m.links.Link(w.id); l == nil || l.Mine >= wire.Use_USE_SOLE || awaited {
		doublings = w.tries - m.seriesLength(w)
	}
	return max(timeout, min(timeout<<max(doublings, 0), maxSpacing))
}

// minRTTSamples is the number of measured neighbors needed to estimate the RTT of an unknown node.
const minRTTSamples = 8

// dialTimeout returns how long to wait for a node with an unknown RTT to be dialed and to respond.
// The timeout is three times the 90th percentile of the neighbors' RTTs, scaled by the local health
// score. It is kept short because requests may be on hold until this node knows whether it is their
// root.
func (m *Monitor) dialTimeout() time.Duration {
	known := make([]time.Duration, 0, m.links.Count())
	for _, l := range m.links.All() {
		if rtt, ok := m.links.SmoothedRTT(l.ID); ok && !l.Client {
			known = append(known, rtt)
		}
	}
	if len(known) < minRTTSamples {
		return m.cfg.CandidateSpacing
	}
	slices.Sort(known)
	return min(m.links.Stretched(max(3*known[len(known)*9/10], m.cfg.CandidateSpacing/3)), m.cfg.CandidateSpacing)
}

// probeTimeout returns the base response timeout for neighbor id, before scaling by local health.
func (m *Monitor) probeTimeout(id idspace.ID) time.Duration {
	return max(m.links.ProbeTimeout(id), m.cfg.ProbeSpacing)
}

// onBeaconTimeout handles an unanswered beacon. It sends another beacon, or gives up on the peer if
// enough beacons have timed out.
func (m *Monitor) onBeaconTimeout(e env.Env, id idspace.ID) {
	w := m.watches.Find(id)
	if w == nil || w.seq == 0 {
		return
	}
	m.noteLag(e, w)
	m.suspect(e, id)
	if m.awaitTransport(e, w) {
		return
	}
	if m.mayGiveUp(e, w) {
		if !w.awaitHelpers(e) {
			m.giveUp(e, w)
		}
		return
	}
	if w.tries == m.seriesLength(w)-1 {
		m.probeIndirectly(e, w)
	}
	m.retry(e, w)
}

// mayGiveUp reports whether w's peer has left enough beacons unanswered, and nothing suggests that
// the responses are merely delayed.
func (m *Monitor) mayGiveUp(e env.Env, w *watch) bool {
	return w.tries >= m.seriesLength(w) && !m.isLate(e, w) && !m.isLagging(e, w)
}

const (
	// lateWindow separates slow peers from dead ones. A peer that does not respond to beacons counts
	// as slow while its latest other message is younger than this.
	lateWindow = 4 * time.Second
	// maxTries limits the number of beacons to a peer that does not respond but still sends other
	// messages. After this many, the link is assumed to drop all packets towards the peer.
	maxTries = 10
)

// isLate reports whether a peer that has not responded to beacons is still sending other messages.
// Such a peer gets more beacons before it is declared dead. Its silence counts only after minProbes
// beacons, because a slow node's timeout for a single beacon can be longer than lateWindow.
func (m *Monitor) isLate(e env.Env, w *watch) bool {
	l := m.links.Link(w.id)
	if l == nil || len(w.probes) > 0 || w.tries >= maxTries || !w.since.Before(l.Heard) {
		return false
	}
	return e.Now().Sub(l.Heard) < lateWindow || w.sentSince(l.Heard) < minProbes
}

// seriesLength returns the number of unanswered beacons after which this node gives up on w's
// peer.
//
// For a neighbor, it is DeathProbes plus the one beacon that raised the suspicion; reports from
// other nodes that it is dead reduce it. For a candidate for the routing tables, it is
// CandidateProbes, plus one if an indirect probe has reached the candidate.
func (m *Monitor) seriesLength(w *watch) int {
	if l := m.links.Link(w.id); l != nil && l.Used() {
		return m.shortened(m.cfg.DeathProbes+1, w)
	}
	if w.isReached() {
		return m.cfg.CandidateProbes + 1
	}
	return m.cfg.CandidateProbes
}

// suspect marks peer id as suspect, if it is in this node's tables, and notifies the other state
// machines.
func (m *Monitor) suspect(e env.Env, id idspace.ID) {
	l := m.links.Link(id)
	if l == nil || l.Suspect || !l.UsedByUs() {
		return
	}
	l.Suspect = true
	m.noteSuspicion(e, id)
	e.Emit(&env.NeighborChanged{Peer: id, State: env.NeighborSuspected})
	e.Post(&env.Suspect{Peer: id})
}

// alive stops probing w's peer, which has responded, and clears any suspicion of it.
func (m *Monitor) alive(e env.Env, w *watch) {
	w.seq, w.tries, w.closed = 0, 0, false
	m.answerRequesters(e, w, wire.Finding_FINDING_ALIVE)
	e.StopTimer(beaconTimer(w.id))
	m.clearSuspicion(e, w.id)
}

// clearSuspicion removes a neighbor's suspect mark, if it has one, and posts Up.
func (m *Monitor) clearSuspicion(e env.Env, id idspace.ID) {
	if l := m.links.Link(id); l != nil && l.Suspect {
		l.Suspect = false
		e.Emit(&env.NeighborChanged{Peer: id, State: env.NeighborAlive})
		e.Post(&env.Up{Peer: id})
	}
}

// down handles a peer that has died, left or closed its link. It closes the link and posts Down. It
// also sends the result to all nodes and state machines that are waiting for a probe of the peer.
func (m *Monitor) down(e env.Env, id idspace.ID, how env.Down) {
	w := m.watches.Find(id)
	known := false
	unresponsive := how.Why == env.Dead || how.Why == env.CutOff
	if l := m.links.Link(id); l != nil && unresponsive && m.isUnproven(l, w) {
		m.endUnproven(e, l, w)
		how.Why = env.Unlinked
	} else if l != nil {
		known = l.UsedByUs() || l.UsedByPeer()
		m.closeLink(e, id)
		if l.UsedByUs() && how.Why == env.Dead {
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
	if how.Why == env.Unlinked && !unresponsive { // Placement would hide the pointers of a live server.
		w.probes = slices.DeleteFunc(w.probes, func(p env.Probe) bool { return p.For == env.Placement })
	}
	left := w.evidence != nil && w.evidence.left
	m.answerRequesters(e, w, finding)
	m.answerProbes(e, w, env.Verdict{By: how.By, Left: left})
	m.forgetIdle(e, id)
}

// isUnproven reports whether the peer of link l may be alive although it responded to no beacon,
// because the link may work in only one direction. This applies only to a peer outside this node's
// tables, in two cases: the peer is still sending messages, or it is still connected and was not
// probed indirectly.
func (m *Monitor) isUnproven(l *links.Link, w *watch) bool {
	if l.UsedByUs() {
		return false
	}
	connectedAndUnprobed := !w.closed && !m.isEssential(w)
	return stillSends(l, w) || connectedAndUnprobed
}

// endUnproven gives up on a peer that responded to no beacon but may be alive, without declaring it
// dead. If the peer is still sending messages, its link stays open. Otherwise the link is closed
// until the peer's next beacon.
func (m *Monitor) endUnproven(e env.Env, l *links.Link, w *watch) {
	if stillSends(l, w) {
		l.Asked = wire.Use_USE_NONE
		return
	}
	m.closeLink(e, l.ID)
}

// stillSends reports whether the peer of link l has this node in its tables and has sent any
// message since this node began probing it.
func stillSends(l *links.Link, w *watch) bool {
	return l.UsedByPeer() && !l.Heard.Before(w.since)
}

// noteDeath records a neighbor's death and retunes the beacon period. If the death suggests a
// correlated failure in a stable overlay, it probes a sample of the other neighbors.
func (m *Monitor) noteDeath(e env.Env, l *links.Link) {
	m.links.AddDeath(l, e.Now())
	sudden := m.failures.sudden(e.Now(), m.links.Lifetime(), m.links.Members())
	m.failures.add(e.Now())
	m.retune(e)
	if sudden && m.period > m.cfg.Slowest*3/4 {
		m.probeSample(e)
	}
}

// answerProbes posts the probe result v to every state machine that is waiting for w's peer.
func (m *Monitor) answerProbes(e env.Env, w *watch, v env.Verdict) {
	probes := w.probes
	w.probes = nil
	for _, p := range probes {
		answer := v
		answer.Peer, answer.For = w.id, p.For
		if p.Use == wire.Use_USE_NONE {
			answer.Refused = false
		}
		e.Post(&answer)
	}
}
