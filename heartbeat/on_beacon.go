package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// maxBackpointerTTL limits the backpointer lifetime that a peer's beacon can request.
const maxBackpointerTTL = 10 * time.Minute

// OnBeacon responds to a peer's beacon. If the beacon says that the peer has this node in its
// tables, this node records or renews that fact (the backpointer), or refuses the link.
func (m *Monitor) OnBeacon(e env.Env, from idspace.ID, b *wire.Beacon) {
	refused := !m.accept(e, from, b)
	// Trust the Suspected flag only from neighbors in this node's tables.
	if l := m.links.Link(from); b.Suspected && l != nil && l.UsedByUs() {
		m.suspected()
	}
	m.links.SetCoord(from, wire.CoordIn(b.Coord))
	a := &wire.BeaconAck{
		Seq: b.Seq, Refused: refused, Coord: m.links.Coord(), DeadRefs: m.links.Hints(from, e.Now()), AttributesEdition: m.attributes.edition,
	}
	a.Full = refused && b.Client && !m.links.TakesClient(from)
	if b.AsksAttributes {
		a.Attributes = m.attributes.pairs
	}
	e.Send(from, a)
	m.links.HintsSent(from)
}

// accept records how the sender of beacon b uses its link to this node, and for how long that
// record (the backpointer) is valid. It returns false if this node refuses the link.
func (m *Monitor) accept(e env.Env, from idspace.ID, b *wire.Beacon) bool {
	use := b.Use
	if b.Client {
		use = min(use, wire.Use_USE_SPARE) // a client cannot claim a higher priority
	}
	if use == wire.Use_USE_NONE {
		if l := m.links.Link(from); l != nil && l.UsedByPeer() {
			m.dropBackpointer(e, l)
		}
		return true
	}
	switch {
	case !m.open || m.client:
		return false
	case b.Client && !m.links.TakesClient(from):
		return false
	case !b.Client && !m.makeRoom(e, from, use, links.Theirs):
		return false
	}
	l := m.links.Open(from)
	before, pointed := l.Theirs, l.UsedByPeer() && !l.Client
	roleChanged := l.Client != b.Client
	l.Theirs, l.Client = use, b.Client
	l.TTL = min(time.Duration(b.TtlS)*time.Second, maxBackpointerTTL)
	l.Until = e.Now().Add(l.TTL)
	l.Heard = e.Now()
	if before != use || roleChanged {
		m.useChanged(e, from)
	}
	switch {
	case !b.Client && !pointed:
		m.left = slices.DeleteFunc(m.left, func(id idspace.ID) bool { return id == from })
		m.retuneNewcomer(e)
		e.Post(&env.BackpointerAdded{Peer: from})
	case b.Client && before == wire.Use_USE_NONE:
		// Probe the new client, for two reasons: messages are sent only to peers with a measured RTT, and
		// this node may have declared the client dead earlier.
		m.OnProbe(e, &env.Probe{Peer: from, For: env.Placement})
	}
	return true
}

// dropBackpointer records that the peer no longer has this node in its tables.
func (m *Monitor) dropBackpointer(e env.Env, l *links.Link) {
	l.Theirs, l.Client = wire.Use_USE_NONE, false
	m.useChanged(e, l.ID)
}

// OnLinkOpened handles a new connection. If a beacon was waiting for the connection, its send time
// and timeout are reset. Otherwise the RTT sample would include the two round trips of the
// handshake.
func (m *Monitor) OnLinkOpened(e env.Env, x *env.LinkOpened) {
	if w := m.watches.Find(x.Peer); w != nil && w.seq != 0 {
		w.first = sentBeacon{w.seq, e.Now()}
		if c := e.Conn(x.Peer); c.Holds(w.conn) {
			w.conn = c
		}
		w.setTimeout(e, m.beaconTimeout(w))
	}
}

// OnBeaconAck handles the response to a beacon, which shows that the peer is alive and ends the
// retries. Each beacon has a unique sequence number, so even a late response is matched to the
// right send time. A message with sequence number 0 is not a response, but an alarm or an attribute
// update.
func (m *Monitor) OnBeaconAck(e env.Env, from idspace.ID, a *wire.BeaconAck) {
	switch {
	case a.Seq == 0 && a.Alarm:
		m.onAlarm(e, from)
		return
	case a.Seq == 0:
		m.onAttributePush(e, from, a)
		return
	}
	w := m.watches.Find(from)
	sent, ok := w.sentAt(a.Seq)
	if !ok {
		// This node has stopped waiting for this response, and may have declared the peer dead. Tell the
		// other state machines that the peer is alive.
		e.Post(&env.Verdict{Peer: from, For: env.Heartbeat, Alive: true})
		return
	}
	m.onDeadHints(e, from, a.DeadRefs)
	rtt := e.Now().Sub(sent)
	// Take RTT samples only from the first beacon and the latest retry. The responses to the retries
	// in between were delayed by the same queue and add no information.
	if a.Seq == w.seq || a.Seq == w.first.seq {
		m.answered(from, rtt)
		m.links.Answered(from, rtt, e.Now())
	}
	distance := rtt
	if known, ok := m.links.Distance(from, e.Now()); ok {
		distance = min(distance, known)
	}
	w.measured, w.greeting = e.Now(), false
	coord := wire.CoordIn(a.Coord)
	m.links.SetCoord(from, coord)
	m.links.Observe(coord, distance)
	e.Emit(&env.Measured{Peer: from, RTT: rtt})
	m.alive(e, w)
	if a.Refused {
		m.refused(e, w)
		return
	}
	m.answerProbes(e, w, env.Verdict{Alive: true, RTT: distance, Coord: coord})
	m.noteAttributes(e, w, a)
	m.forgetIdle(e, from)
}

// refused handles a peer's refusal of the link that this node requested.
func (m *Monitor) refused(e env.Env, w *watch) {
	if l := m.links.Link(w.id); l != nil {
		used := l.UsedByUs()
		l.Mine, l.Asked, l.Suspect = wire.Use_USE_NONE, wire.Use_USE_NONE, false
		m.useChanged(e, w.id)
		if used {
			e.Post(&env.Down{Peer: w.id, Why: env.Unlinked})
		}
	}
	m.answerProbes(e, w, env.Verdict{Alive: true, Refused: true})
	m.forgetIdle(e, w.id)
}

// OnUnlink handles an Unlink message, with which a peer closes the link in both directions.
func (m *Monitor) OnUnlink(e env.Env, from idspace.ID) {
	switch {
	case !m.open:
		e.Post(&env.LeaveAcked{Peer: from}) // the Unlink acknowledges this node's Leave
	case m.links.Linked(from):
		m.down(e, from, env.Down{Why: env.Unlinked})
	}
}

// OnLeave acknowledges a neighbor's graceful leave and closes the link.
func (m *Monitor) OnLeave(e env.Env, from idspace.ID, l *wire.Leave) {
	e.Send(from, &wire.Unlink{})
	m.noteLeft(from)
	m.down(e, from, env.Down{Why: env.Left, Heirs: l.Refs})
}
