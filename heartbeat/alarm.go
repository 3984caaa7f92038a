package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// Alarms speed up the detection of correlated failures, such as a rack losing power. A node that
// has recently suspected a neighbor probes a server before sending it a message
// (links.Table.Doubtful). But beacons are rare in a stable overlay, so most nodes would notice the
// failure only after seconds. The first nodes to notice therefore alert their neighbors
// (docs/adr/0040-alarm.md).

const (
	// stableAfter is how long a node must have had no suspect before it may raise an alarm. With more
	// frequent failures, two suspicions often coincide by chance.
	stableAfter = 10 * time.Minute
	// alarmWindow is how soon the second sign of failure must follow the first to raise an alarm.
	alarmWindow = 3 * time.Second
	// alarmProbeSpread is the interval over which the beacons after an alarm are spread.
	alarmProbeSpread = 15 * time.Second
)

// firstSign is the first sign of failure after a stable period: a suspected neighbor, or an alarm
// from a peer.
type firstSign struct {
	at      mono.Time  // time of the sign; 0 if there is none or no alarm is needed
	suspect idspace.ID // the suspected neighbor; zero if the sign was an alarm
}

// noteSuspicion records a newly suspected neighbor. If this is the second sign of failure, it sends
// an alarm to all other neighbors. A received alarm is thus forwarded only by nodes that observe a
// failure themselves.
func (m *Monitor) noteSuspicion(e env.Env, id idspace.ID) {
	if m.isStable(e) && !m.links.Alarmed(e.Now()) {
		m.firstSign = firstSign{e.Now(), id}
	} else if m.isSecondSign(e, id) {
		m.firstSign = firstSign{}
		for _, l := range m.links.All() {
			if !l.Suspect && l.Mutual() != wire.Use_USE_NONE {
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

// isSecondSign reports whether suspecting neighbor id should raise an alarm. It should not if the
// first suspect has recovered, or if this node is slow itself.
func (m *Monitor) isSecondSign(e env.Env, id idspace.ID) bool {
	t := m.firstSign
	first := m.links.Link(t.suspect)
	return t.at != 0 && e.Now().Sub(t.at) < alarmWindow && t.suspect != id &&
		(first == nil || first.Suspect) && m.health.score == 0
}

// onAlarm handles a neighbor's alarm. A second alarm within a minute shows that enough nodes are
// raising one, so this node will not raise its own.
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

// enterAlarm marks all neighbors as unverified until they next send a message, and moves their
// beacons forward to find the dead ones quickly.
func (m *Monitor) enterAlarm(e env.Env) {
	if !m.links.Alarmed(e.Now()) {
		m.links.NoteAlarm(e.Now())
		m.moveForward(e, alarmProbeSpread)
	}
}
