package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Alarms speed up the detection of correlated failures, such as a rack losing power. A node that
// has recently suspected one neighbor becomes cautious: before it sends a message to an object's
// server, it checks that the server is alive (links.Table.Doubtful). But beacons are rare in a
// stable overlay, so most nodes would take seconds to suspect any neighbor. The first nodes to
// notice the failure therefore send their neighbors an alarm (docs/design/failures.md#alarms).

const (
	// stableAfter is how long a node must have gone without suspecting a neighbor before it may raise
	// a mass-failure alarm. If failures are more frequent than this, two of them often coincide by
	// chance.
	stableAfter = 10 * time.Minute
	// alarmWindow is the maximum time between two signs of failure for them to raise an alarm.
	alarmWindow = 3 * time.Second
	// alarmProbeSpread is the time over which a node spreads the beacons that check its neighbors
	// after an alarm.
	alarmProbeSpread = 15 * time.Second
)

// firstSign is the first sign of a possible mass failure after a stable period: a suspected
// neighbor, or an alarm from a peer. A second sign soon afterwards makes this node raise an alarm.
type firstSign struct {
	at      mono.Time  // time of the sign; 0 if there is none or no alarm is needed
	suspect idspace.ID // the suspected neighbor; zero if the sign was an alarm
}

// noteSuspicion records that neighbor id has become a suspect. If this closely follows another
// suspicion or a peer's alarm, many nodes may have failed together, and this node sends an alarm to
// its other neighbors. An alarm thus spreads only through nodes that observe a failure themselves.
func (m *Monitor) noteSuspicion(e env.Env, id idspace.ID) {
	if m.isStable(e) && !m.links.Alarmed(e.Now()) {
		m.firstSign = firstSign{e.Now(), id}
	} else if m.isSecondSign(e, id) {
		m.firstSign = firstSign{}
		for _, l := range m.links.All() {
			if !l.Suspect && l.Used() {
				e.Send(l.ID, &wire.BeaconAck{Alarm: true})
			}
		}
		m.enterAlarm(e)
	}
	m.lastSuspicion = e.Now()
	m.links.NoteSilence(e.Now())
}

func (m *Monitor) isStable(e env.Env) bool {
	return m.lastSuspicion == 0 || e.Now().Sub(m.lastSuspicion) >= stableAfter
}

// isSecondSign reports whether suspecting neighbor id is the second sign of a mass failure within
// alarmWindow, so that this node should raise an alarm. It returns false if the first suspect has
// recovered, or if this node is slow itself.
func (m *Monitor) isSecondSign(e env.Env, id idspace.ID) bool {
	t := m.firstSign
	first := m.links.Link(t.suspect)
	return t.at != 0 && e.Now().Sub(t.at) < alarmWindow && t.suspect != id &&
		(first == nil || first.Suspect) && m.health.score == 0
}

// onAlarm handles a neighbor's warning that many nodes may have failed together. If this is the
// second such alarm within a minute, enough nodes are already spreading it, so this node will not
// raise one of its own.
func (m *Monitor) onAlarm(e env.Env, from idspace.ID) {
	switch {
	case !m.links.Linked(from):
	case m.links.Alarmed(e.Now()):
		m.firstSign = firstSign{}
	case m.isStable(e):
		m.firstSign = firstSign{at: e.Now()}
		m.enterAlarm(e)
	default:
		m.enterAlarm(e)
	}
}

// enterAlarm reacts to a possible mass failure. Every neighbor counts as possibly dead until its
// next message arrives, and beacons are sent early to find the dead neighbors quickly.
func (m *Monitor) enterAlarm(e env.Env) {
	if !m.links.Alarmed(e.Now()) {
		m.links.NoteAlarm(e.Now())
		m.moveForward(e, alarmProbeSpread)
	}
}
