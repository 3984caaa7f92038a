package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// attributes are the key-value pairs that a node advertises about itself. Changes are pushed to the
// peers that have the node in their tables. Every beacon response also carries the edition, a
// version number of the pairs, so that a peer that is new or missed a push knows to request them.
// Nodes without attributes cause no extra traffic.
type attributes struct {
	edition     uint32   // random version, renewed on each change; 0 if there are no pairs
	pairs       []string // alternating keys and values
	pushPending bool     // a push is scheduled
	lastPush    mono.Time
}

const (
	attributePushDelay    = time.Second // changes within this delay are pushed together
	attributePushInterval = time.Minute // minimum interval between pushes
)

// OnAttributes replaces this node's attributes and schedules a push to its neighbors.
func (m *Monitor) OnAttributes(e env.Env, x *env.Attributes) {
	a := &m.attributes
	a.pairs, a.edition = x.Pairs, 0
	if len(x.Pairs) > 0 {
		a.edition = e.Rand().Uint32() | 1
	}
	if a.pushPending {
		return
	}
	a.pushPending = true
	wait := attributePushDelay
	if a.lastPush != 0 {
		wait = max(wait, attributePushInterval-e.Now().Sub(a.lastPush))
	}
	e.SetTimer(env.TimerKey{Machine: env.Heartbeat, What: timerAttributes}, wait)
}

// pushAttributes sends this node's attributes to every peer that has this node in its tables.
func (m *Monitor) pushAttributes(e env.Env) {
	a := &m.attributes
	a.pushPending, a.lastPush = false, e.Now()
	for _, l := range m.links.All() {
		if l.UsedByPeer() {
			e.Send(l.ID, &wire.BeaconAck{AttributesEdition: a.edition, Attributes: a.pairs})
		}
	}
}

// onAttributePush handles attributes that a neighbor has sent unasked. Updates are rate-limited per
// neighbor, so that one neighbor cannot flood the event stream. If an update is dropped, the next
// beacon response reveals the change, and this node requests the attributes then.
func (m *Monitor) onAttributePush(e env.Env, from idspace.ID, a *wire.BeaconAck) {
	w := m.watches.Find(from)
	if w == nil || m.use(from) == wire.Use_USE_NONE {
		return
	}
	tooSoon := w.lastPush != 0 && e.Now().Sub(w.lastPush) < attributePushInterval/2
	if tooSoon {
		return
	}
	w.lastPush = e.Now()
	storeAttributes(e, w, a)
}

func storeAttributes(e env.Env, w *watch, a *wire.BeaconAck) {
	w.edition = a.AttributesEdition
	e.Emit(&env.AttributesChanged{Peer: w.id, Pairs: a.Attributes})
}

// noteAttributes handles the attribute fields of a neighbor's beacon response. If this node had
// requested the attributes, it stores them. Otherwise, if their edition (version) has changed, it
// sends another beacon to request them. A neighbor that always reports a new edition thus causes at
// most one extra beacon per routine beacon.
func (m *Monitor) noteAttributes(e env.Env, w *watch, a *wire.BeaconAck) {
	switch {
	case w.wantsAttributes:
		w.wantsAttributes = false
		storeAttributes(e, w, a)
	case w.edition != a.AttributesEdition && w.seq == 0 && m.use(w.id) != wire.Use_USE_NONE:
		w.wantsAttributes, w.tries = true, 0
		m.sendBeacon(e, w)
	}
}
