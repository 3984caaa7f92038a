package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Links are not transitive: a node that does not answer this one may answer others, and is not
// dead then. That matters where the wrong verdict makes a wrong root: for members of the leaf set,
// and for the only node of a slot. Along with the last beacon to such a node, this one asks some
// neighbors to probe it (SWIM's indirect probes; docs/protocol/membership.md §5.12).

// inquiry is the question to other nodes about one that does not answer.
type inquiry struct {
	seq     uint64       // names the question, 0 if there is none
	asked   []idspace.ID // nodes that have not answered yet
	reaches idspace.ID   // a node that says that the other one lives, zero if none has
}

// inquire asks others about a node that this one must not miss, unless its death is confirmed.
func (m *Monitor) inquire(e env.Env, id idspace.ID, w *watch) {
	if !m.isEssential(id, w) || w.isReached() || w.doubt != nil && len(w.doubt.confirmed) > 0 {
		return
	}
	helpers := m.helpers(id)
	if len(helpers) == 0 {
		return
	}
	d := w.getDoubt()
	m.closeInquiry(d)
	d.inquiry = inquiry{seq: e.Rand().Uint64() | 1, asked: helpers}
	m.inquiries[d.inquiry.seq] = id
	for _, h := range helpers {
		e.Send(h, &wire.IndirectProbe{Seq: d.inquiry.seq, Target: id[:]})
	}
}

// isReached reports whether a node that was asked says that the other one lives.
func (w *watch) isReached() bool { return w.doubt != nil && !w.doubt.reaches.IsZero() }

// isEssential reports whether this node must not miss another one: it is in the leaf set or the
// only node of a slot, or a candidate for that.
func (m *Monitor) isEssential(id idspace.ID, w *watch) bool {
	if l := m.links.Link(id); l != nil && l.Mine >= wire.Use_USE_SOLE {
		return true
	}
	return slices.ContainsFunc(w.probes, func(p env.Probe) bool { return p.Use >= wire.Use_USE_SOLE })
}

// helpers returns the neighbors that are nearest to a node on the ring: they most likely have a
// link to it. One is enough where neighbors do not live long, since nearly all silent nodes are
// dead there.
func (m *Monitor) helpers(id idspace.ID) (ids []idspace.ID) {
	most := m.cfg.Helpers
	if m.links.ShortLived() {
		most = min(most, 1)
	}
	if most <= 0 {
		return nil
	}
	var distances []idspace.ID // of ids
	for _, l := range m.links.All() {
		if l.ID == id || l.Suspect || l.Client || l.Mutual() == wire.Use_USE_NONE {
			continue
		}
		far := idspace.RingDistance(l.ID, id)
		at := len(distances)
		for at > 0 && idspace.Compare(far, distances[at-1]) < 0 {
			at--
		}
		if at < most {
			keep := min(len(distances), most-1)
			distances, ids = slices.Insert(distances[:keep], at, far), slices.Insert(ids[:keep], at, l.ID)
		}
	}
	return ids
}

// helperTimeout is how much longer the last beacon of a series waits, for the answers of helpers:
// they come over two links. A candidate at the gate has long enough as it is.
func (m *Monitor) helperTimeout(w *watch) time.Duration {
	if w.doubt == nil || len(w.probes) > 0 {
		return 0
	}
	return m.answerTimeout(w.doubt.inquiry.asked)
}

// answerTimeout is how long the slowest of some helpers may take to answer.
func (m *Monitor) answerTimeout(helpers []idspace.ID) (longest time.Duration) {
	for _, h := range helpers {
		longest = max(longest, m.probeTimeout(h))
	}
	return longest
}

// giveUp ends a series without an answer: the node is dead, or only others reach it.
func (m *Monitor) giveUp(e env.Env, id idspace.ID, w *watch) {
	if w.isReached() {
		m.down(e, id, env.Down{Why: env.CutOff, By: w.doubt.reaches})
		return
	}
	m.down(e, id, env.Down{Why: env.Dead})
}

// OnIndirectAck takes the answer of a helper.
func (m *Monitor) OnIndirectAck(e env.Env, from idspace.ID, a *wire.IndirectAck) {
	id, open := m.inquiries[a.Seq]
	if !open {
		return // it comes too late
	}
	w := m.watches.Find(id)
	d := w.doubt
	at := slices.Index(d.asked, from)
	if at < 0 {
		return
	}
	d.asked = slices.Delete(d.asked, at, at+1)
	switch a.Finding {
	case wire.Finding_FINDING_ALIVE:
		d.reaches = from
	case wire.Finding_FINDING_DEAD:
		m.confirm(id, from)
		if !w.isReached() && w.tries >= m.seriesLength(id, w) {
			m.giveUp(e, id, w)
		}
	}
}

func (m *Monitor) closeInquiry(d *doubt) {
	if d.inquiry.seq != 0 {
		delete(m.inquiries, d.inquiry.seq)
	}
}

// inquirer is a node that has asked this one about another.
type inquirer struct {
	id  idspace.ID
	seq uint64
}

// maxInquirers bounds how many wait for the verdict on one node.
const maxInquirers = 16

// OnIndirectProbe probes a neighbor for another node. If there is no link to it, this node does
// not dial it.
func (m *Monitor) OnIndirectProbe(e env.Env, from idspace.ID, p *wire.IndirectProbe) {
	id, answer := wire.ID(p.Target), wire.Finding_FINDING_UNKNOWN
	if l := m.links.Link(id); l != nil && l.Mutual() != wire.Use_USE_NONE && id != from && m.links.Linked(from) {
		w := m.watch(id)
		if d := w.getDoubt(); len(d.inquirers) < maxInquirers {
			d.inquirers = append(d.inquirers, inquirer{from, p.Seq})
			if w.seq == 0 {
				w.tries = 0
				m.sendBeacon(e, id, w)
			}
			return
		}
	} else if m.links.FoundDead(id, e.Now()) {
		answer = wire.Finding_FINDING_DEAD
	}
	e.Send(from, &wire.IndirectAck{Seq: p.Seq, Finding: answer})
}

// answerInquirers tells the nodes that have asked about another one what was found, and forgets
// the doubt.
func (m *Monitor) answerInquirers(e env.Env, w *watch, found wire.Finding) {
	if w.doubt == nil {
		return
	}
	inquirers := w.doubt.inquirers
	m.closeInquiry(w.doubt)
	w.doubt = nil
	for _, x := range inquirers {
		e.Send(x.id, &wire.IndirectAck{Seq: x.seq, Finding: found})
	}
}
