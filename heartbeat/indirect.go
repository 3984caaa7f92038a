package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Connectivity is not transitive: a peer that does not respond to this node may be alive and
// respond to others. If such a peer is in the leaf set or is the only node of a slot, declaring it
// dead would make the wrong node act as root for its keys. So together with the last beacon to the
// peer, this node asks some neighbors, the helpers, to probe the peer too (SWIM's indirect probes;
// docs/protocol/membership.md §5.12).

// indirectProbe is this node's request to some neighbors, the helpers, to probe an unresponsive
// peer on its behalf.
type indirectProbe struct {
	seq       uint64       // sequence number of the request; 0 if there is none
	pending   []idspace.ID // helpers that have not replied yet
	reachedBy idspace.ID   // a helper that reached the peer; zero if none has
	searches  bool         // all neighbors are helpers; see startHubSearch
	left      bool         // the helper that a probe has named has seen the peer leave
	deadline  mono.Time    // when the replies are overdue; see awaitHelpers
}

// probeIndirectly asks some neighbors to probe w's unresponsive peer on this node's behalf. It does
// so only if correct routing depends on the peer, and no other node has yet reached it. If another
// has reported it dead, only a hub could know better.
func (m *Monitor) probeIndirectly(e env.Env, w *watch) {
	if !m.isEssential(w) || w.isReached() {
		return
	}
	reportedDead := w.evidence != nil && len(w.evidence.confirmed) > 0
	hasHub := m.hasHub() && m.hub != w.id
	hasHelper := slices.ContainsFunc(w.probes, func(p env.Probe) bool { return !p.Helper.IsZero() })
	searches := !hasHelper && (hasHub || m.startHubSearch(e, w.id))
	var helpers []idspace.ID
	if searches || !reportedDead {
		helpers = m.helpers(w.id, searches)
	}
	if hasHub && !slices.Contains(helpers, m.hub) {
		helpers = append(helpers, m.hub)
	}
	for _, p := range w.probes {
		if !p.Helper.IsZero() && !slices.Contains(helpers, p.Helper) {
			helpers = append(helpers, p.Helper)
		}
	}
	if len(helpers) == 0 {
		return
	}
	d := w.ensureEvidence()
	delete(m.indirectTargets, d.seq)
	d.indirectProbe = indirectProbe{seq: e.Rand().Uint64() | 1, pending: helpers, searches: searches}
	m.indirectTargets[d.seq] = w.id
	for _, h := range helpers {
		// A helper's way to the peer is at most as long as the detour through this node.
		rtt, _ := m.links.SmoothedRTT(h)
		d.deadline = max(d.deadline, e.Now().Add(m.probeTimeout(h)+rtt+m.beaconTimeout(w)))
		e.Send(h, &wire.IndirectProbe{Seq: d.seq, Target: w.id[:]})
	}
}

// isReached reports whether an indirect probe through a neighbor has found w's peer alive.
func (w *watch) isReached() bool { return w.evidence != nil && !w.evidence.reachedBy.IsZero() }

// isEssential reports whether routing correctness depends on w's peer: it is in the leaf set, is
// the only node of a slot, or is a candidate for one of these roles.
func (m *Monitor) isEssential(w *watch) bool {
	if l := m.links.Link(w.id); l != nil && l.Mine >= wire.Use_USE_SOLE {
		return true
	}
	return slices.ContainsFunc(w.probes, func(p env.Probe) bool { return p.Use >= wire.Use_USE_SOLE })
}

// fewNeighbors is the size of a default leaf set. Below it, every neighbor is a helper.
const fewNeighbors = 16

// helpers chooses the neighbors that will probe peer id on this node's behalf. It picks those
// closest to id on the ring, which are the most likely to have a link to id. Under high churn one
// helper is enough, because nearly all unresponsive peers are then dead.
//
// A node with few neighbors asks them all. In a small overlay, the position on the ring says
// nothing about links, and a single hub may be the only node that reaches id.
func (m *Monitor) helpers(id idspace.ID, all bool) (ids []idspace.ID) {
	limit := m.cfg.Helpers
	if m.links.ShortLived() {
		limit = min(limit, 1)
	}
	if limit <= 0 {
		return nil
	}
	usable := slices.DeleteFunc(slices.Clone(m.links.All()), func(l *links.Link) bool {
		return l.ID == id || l.Client || !l.Used()
	})
	if all || len(usable) < fewNeighbors {
		limit = len(usable)
	}
	// Suspects count above, so that a mass failure does not multiply the probes.
	usable = slices.DeleteFunc(usable, func(l *links.Link) bool { return l.Suspect })
	slices.SortStableFunc(usable, func(a, b *links.Link) int {
		return idspace.Compare(idspace.RingDistance(a.ID, id), idspace.RingDistance(b.ID, id))
	})
	for _, l := range usable[:min(limit, len(usable))] {
		ids = append(ids, l.ID)
	}
	return ids
}

// helperTimeout returns the time to add to a beacon's timeout while indirect probes are pending, to
// allow for their extra hop. It returns 0 for a candidate for the routing tables, whose timeout is
// already long.
func (m *Monitor) helperTimeout(w *watch) (longest time.Duration) {
	if w.evidence == nil || len(w.probes) > 0 {
		return 0
	}
	for _, h := range w.evidence.pending {
		longest = max(longest, m.probeTimeout(h))
	}
	return longest
}

// awaitHelpers prolongs a series whose last beacon has failed, and reports true, if a helper may
// yet reach the peer. The helpers need the same time however soon this node's own dial fails.
func (w *watch) awaitHelpers(e env.Env) bool {
	d := w.evidence
	if d == nil || w.isReached() || len(d.pending) == 0 || d.deadline <= e.Now() {
		return false
	}
	w.setTimeout(e, d.deadline.Sub(e.Now()))
	w.awaitsHelpers = true
	return true
}

// An overdueProbe is an indirect probe whose target was declared dead before all helpers replied.
type overdueProbe struct {
	seq    uint64
	target idspace.ID
}

// maxOverdue is the number of those whose replies are still accepted.
const maxOverdue = 64

// giveUp stops probing w's peer, which has responded to no beacon. It posts Down with the reason
// CutOff if an indirect probe reached the peer, and with the reason Dead otherwise.
func (m *Monitor) giveUp(e env.Env, w *watch) {
	if w.isReached() {
		m.hub = w.evidence.reachedBy
		m.down(e, w.id, env.Down{Why: env.CutOff, By: w.evidence.reachedBy})
		return
	}
	if d := w.evidence; d != nil && len(d.pending) > 0 {
		m.overdue = append(slices.Delete(m.overdue, 0, max(len(m.overdue)+1-maxOverdue, 0)), overdueProbe{d.seq, w.id})
	}
	m.down(e, w.id, env.Down{Why: env.Dead})
}

// OnIndirectAck handles the reply of a neighbor that this node asked to probe an unresponsive peer.
func (m *Monitor) OnIndirectAck(e env.Env, from idspace.ID, a *wire.IndirectAck) {
	id, open := m.indirectTargets[a.Seq]
	if !open {
		m.onOverdueAck(e, from, a)
		return
	}
	w := m.watches.Find(id)
	d := w.evidence
	at := slices.Index(d.pending, from)
	if at < 0 {
		return
	}
	d.pending = slices.Delete(d.pending, at, at+1)
	d.left = d.left || (a.Left && slices.ContainsFunc(w.probes, func(p env.Probe) bool { return p.Helper == from }))
	switch a.Finding {
	case wire.Finding_FINDING_ALIVE:
		d.reachedBy = from
	case wire.Finding_FINDING_DEAD:
		m.confirm(id, from)
		awaitsHub := slices.Contains(d.pending, m.hub) || (d.searches && len(d.pending) > 0)
		if !w.isReached() && !awaitsHub && m.mayGiveUp(e, w) {
			m.giveUp(e, w)
			return
		}
	}
	if w.awaitsHelpers && (w.isReached() || len(d.pending) == 0) {
		w.setTimeout(e, 0)
	}
}

// onOverdueAck revokes a death if a helper has reached the peer after all. No timeout can rule that
// out, because this node cannot measure the helper's link to the peer.
func (m *Monitor) onOverdueAck(e env.Env, from idspace.ID, a *wire.IndirectAck) {
	i := slices.IndexFunc(m.overdue, func(p overdueProbe) bool { return p.seq == a.Seq })
	if i < 0 || a.Finding != wire.Finding_FINDING_ALIVE {
		return
	}
	id := m.overdue[i].target
	m.overdue, m.hub = slices.Delete(m.overdue, i, i+1), from
	m.links.RefuteDeath(id)
	e.Post(&env.Verdict{Peer: id, For: env.Heartbeat, By: from})
}

// requester is a peer that has asked this node for an indirect probe.
type requester struct {
	id  idspace.ID
	seq uint64
}

// maxRequesters limits the pending indirect probe requests for one target.
const maxRequesters = 64

// OnIndirectProbe handles a peer's request to probe p.Target on the peer's behalf. This node never
// dials the target. If it has no link to the target, it replies immediately: "dead" if it recently
// found the target dead, and "unknown" otherwise.
func (m *Monitor) OnIndirectProbe(e env.Env, from idspace.ID, p *wire.IndirectProbe) {
	id, answer := wire.ID(p.Target), wire.Finding_FINDING_UNKNOWN
	if l := m.links.Link(id); l != nil && l.Used() && id != from && m.links.Linked(from) {
		w := m.watch(id)
		if d := w.ensureEvidence(); len(d.requesters) < maxRequesters {
			d.requesters = append(d.requesters, requester{from, p.Seq})
			if w.seq == 0 {
				w.tries = 0
				m.sendBeacon(e, w)
			}
			return
		}
	} else if m.links.FoundDead(id, e.Now()) {
		answer = wire.Finding_FINDING_DEAD
	}
	e.Send(from, &wire.IndirectAck{Seq: p.Seq, Finding: answer, Left: slices.Contains(m.left, id)})
}

// answerRequesters sends found, the outcome of probing w's peer, to the nodes that asked this node
// for an indirect probe of that peer. It then clears w.evidence.
func (m *Monitor) answerRequesters(e env.Env, w *watch, found wire.Finding) {
	if w.evidence == nil {
		return
	}
	requesters := w.evidence.requesters
	delete(m.indirectTargets, w.evidence.seq)
	w.evidence = nil
	for _, x := range requesters {
		e.Send(x.id, &wire.IndirectAck{Seq: x.seq, Finding: found})
	}
}
