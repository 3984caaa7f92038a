package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// maxLife bounds how long a peer may ask to be kept as a backpointer.
const maxLife = 10 * time.Minute

// OnBeacon answers a beacon, and renews or refuses the backpointer that it asks for.
func (m *Monitor) OnBeacon(e env.Env, from idspace.ID, b *wire.Beacon) {
	refused := !m.accept(e, from, b)
	// Only neighbors that this node uses are believed.
	if l := m.links.Link(from); b.Suspected && l != nil && l.Mine != wire.Use_USE_NONE {
		m.suspected()
	}
	m.links.SetCoord(from, wire.CoordIn(b.Coord))
	a := &wire.BeaconAck{
		Seq: b.Seq, Refused: refused, Coord: m.links.Coord(), DeadRefs: m.links.Hints(from, e.Now()), AttributesEdition: m.attributes.edition,
	}
	if b.AsksAttributes {
		a.Attributes = m.attributes.pairs
	}
	e.Send(from, a)
	m.links.HintsSent(from)
}

// accept notes what another node uses this one for. It returns false if there is no room for that.
func (m *Monitor) accept(e env.Env, from idspace.ID, b *wire.Beacon) bool {
	use := b.Use
	if b.Client {
		use = min(use, wire.Use_USE_SPARE) // links with clients give way first
	}
	if use == wire.Use_USE_NONE {
		if l := m.links.Link(from); l != nil && l.Theirs != wire.Use_USE_NONE {
			m.dropBackpointer(e, l)
		}
		return true
	}
	if !m.open || m.client || b.Client && !m.links.TakesClient(from) || !m.makeRoom(e, from, use, links.Theirs) {
		return false
	}
	l := m.links.Open(from)
	before, pointed := l.Theirs, l.Theirs != wire.Use_USE_NONE && !l.Client
	l.Theirs, l.Client = use, b.Client
	l.Life = min(time.Duration(b.LifeS)*time.Second, maxLife)
	l.Until = e.Now().Add(l.Life)
	l.Heard = e.Now()
	if before != use {
		m.useChanged(e, from)
	}
	switch {
	case !b.Client && !pointed:
		m.retuneNewcomer(e)
		e.Post(&env.Pointed{Peer: from})
	case b.Client && before == wire.Use_USE_NONE:
		// Messages go only to measured nodes, and the client may have been found dead.
		m.OnProbe(e, &env.Probe{Peer: from, For: env.Placement})
	}
	return true
}

// dropBackpointer notes that a neighbor no longer uses this node.
func (m *Monitor) dropBackpointer(e env.Env, l *links.Link) {
	l.Theirs, l.Client = wire.Use_USE_NONE, false
	m.useChanged(e, l.ID)
}

// OnLinkOpened notes that a beacon which has waited for a dial leaves only now. So its answer
// measures one round trip, not three.
func (m *Monitor) OnLinkOpened(e env.Env, x *env.LinkOpened) {
	if w := m.watches.Find(x.Peer); w != nil && w.seq != 0 {
		w.first = sentBeacon{w.seq, e.Now()}
		e.SetTimer(silenceTimer(x.Peer), m.beaconTimeout(x.Peer, w))
	}
}

// OnBeaconAck ends the series that the beacon belongs to. Every beacon has its own number, so a
// late answer is not taken for that of a later beacon.
func (m *Monitor) OnBeaconAck(e env.Env, from idspace.ID, a *wire.BeaconAck) {
	switch {
	case a.Seq == 0 && a.Alarm:
		m.onAlarm(e, from)
		return
	case a.Seq == 0:
		m.onNews(e, from, a)
		return
	}
	w := m.watches.Find(from)
	sent, ok := w.sentAt(a.Seq)
	if !ok {
		// Too late for its series. The node may have been given up meanwhile, but it lives.
		e.Post(&env.Verdict{Peer: from, For: env.Heartbeat, Alive: true})
		return
	}
	m.onDeadHints(e, from, a.DeadRefs)
	rtt := e.Now().Sub(sent)
	// Answers to the beacons between these have waited in the same queue, and say nothing new.
	if a.Seq == w.seq || a.Seq == w.first.seq {
		m.answered(from, rtt)
		m.links.Answered(from, rtt, e.Now())
	}
	w.measured, w.greeting = e.Now(), false
	coord := wire.CoordIn(a.Coord)
	m.links.ObserveAnswer(from, coord, rtt)
	e.Emit(&env.Measured{Peer: from, RTT: rtt})
	m.alive(e, from, w)
	if a.Refused {
		m.refused(e, from, w)
		return
	}
	m.answerProbes(e, from, w, env.Verdict{Alive: true, RTT: rtt, Coord: coord})
	m.noteAttributes(e, from, w, a)
	m.forgetIdle(e, from)
}

// refused notes that a neighbor has no room for this node.
func (m *Monitor) refused(e env.Env, id idspace.ID, w *watch) {
	if l := m.links.Link(id); l != nil {
		used := l.Mine != wire.Use_USE_NONE
		l.Mine, l.Asked, l.Suspect = wire.Use_USE_NONE, wire.Use_USE_NONE, false
		m.useChanged(e, id)
		if used {
			e.Post(&env.Down{Peer: id, Why: env.Unlinked})
		}
	}
	m.answerProbes(e, id, w, env.Verdict{Alive: true, Refused: true})
	m.forgetIdle(e, id)
}

// OnUnlink notes that a neighbor has closed the link for both sides.
func (m *Monitor) OnUnlink(e env.Env, from idspace.ID) {
	switch {
	case !m.open:
		e.Post(&env.Released{Peer: from}) // it answers this node's goodbye
	case m.links.Linked(from):
		m.down(e, from, env.Down{Why: env.Unlinked})
	}
}

// OnLeave takes a neighbor's goodbye, and acknowledges it.
func (m *Monitor) OnLeave(e env.Env, from idspace.ID, l *wire.Leave) {
	e.Send(from, &wire.Unlink{})
	m.down(e, from, env.Down{Why: env.Left, Heirs: l.Refs})
}
