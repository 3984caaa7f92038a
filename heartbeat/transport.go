package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// maxSlowSeries limits how long a peer's packets can keep it from being declared dead, because its
// transport may work while the node or one direction of the path does not.
const maxSlowSeries = 10 * time.Second

// dialPriority returns the priority of a dial for the beacons of w.
func (w *watch) dialPriority() env.Priority {
	priority := env.Optional
	if w.closed {
		priority = env.Required
	}
	for _, p := range w.probes {
		switch p.For {
		case env.Locate, env.Messages, env.Routing:
			return env.Awaited
		case env.Membership:
			priority = max(priority, p.Priority)
		default:
			priority = env.Required
		}
	}
	return priority
}

// awaitTransport extends the timeout of a beacon, and reports true, if the transport explains the
// missing response: the dial has been waiting for its turn, or the peer's packets still arrive.
func (m *Monitor) awaitTransport(e env.Env, w *watch) bool {
	c := e.Conn(w.id)
	if !c.Holds(w.conn) {
		return false
	}
	timeout := m.beaconTimeout(w)
	switch {
	case w.conn.State == env.Queued:
	case c.Packets > w.conn.Packets && e.Now().Sub(w.since) < maxSlowSeries:
		timeout = max(timeout, min(e.Now().Sub(w.since), maxSpacing)) // Retransmissions back off too.
	default:
		return false
	}
	w.conn = c
	w.setTimeout(e, timeout)
	return true
}

// retry continues a series after a timeout. While the link holds an earlier beacon, it only counts
// the attempt. The last beacon is sent regardless, because the response to the first may have been
// lost with the peer's stream, and because it tells the peer that it is suspected.
func (m *Monitor) retry(e env.Env, w *watch) {
	c := e.Conn(w.id)
	if !c.Holds(w.conn) || (c.State == env.Open && w.tries == m.seriesLength(w)-1) {
		m.sendBeacon(e, w)
		return
	}
	w.tries++
	w.more = append(w.more, sentBeacon{w.seq, e.Now()})
	w.setTimeout(e, m.beaconTimeout(w)+m.helperTimeout(w))
}
