package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A node whose neighbor has gone silent asks other servers whether they live before it hands them a
// message (links.Table.Doubtful). But where all was calm, beacons are rare, and a node may need
// seconds to notice that a rack has lost its power. So the first who notice raise an alarm
// (docs/adr/0040-alarm.md).

const (
	// calmFor is how long no neighbor must have gone silent before trouble is worth an alarm. Where
	// that happens more often, two silences also come together by chance.
	calmFor = 10 * time.Minute
	// alarmWithin is how soon a second sign of trouble must follow the first one to raise an alarm.
	alarmWithin = 3 * time.Second
	// checkWithin is the time over which the beacons after an alarm are spread.
	checkWithin = 15 * time.Second
)

// trouble is the first sign of trouble after a calm time: a silent neighbor, or another's alarm.
type trouble struct {
	began  mono.Time  // 0: there was none, or no alarm is to be raised any more
	silent idspace.ID // the neighbor, zero if it was an alarm
}

// noteSilence notes that a neighbor has gone silent. If that is the second sign of trouble, all
// other neighbors are told. So nobody passes an alarm on who has seen nothing.
func (m *Monitor) noteSilence(e env.Env, id idspace.ID) {
	if m.isCalm(e) && !m.links.Alarmed(e.Now()) {
		m.trouble = trouble{e.Now(), id}
	} else if m.isSecondSign(e, id) {
		m.trouble = trouble{}
		for _, l := range m.links.All() {
			if !l.Suspect && l.Mutual() != wire.Use_USE_NONE {
				e.Send(l.ID, &wire.BeaconAck{Alarm: true})
			}
		}
		m.beAlarmed(e)
	}
	m.silence = e.Now()
	m.links.NoteSilence(e.Now())
}

func (m *Monitor) isCalm(e env.Env) bool { return m.silence == 0 || e.Now().Sub(m.silence) >= calmFor }

// isSecondSign reports whether the silence of a neighbor is worth an alarm. It is not if the first
// one has answered meanwhile, or if this node is slow itself.
func (m *Monitor) isSecondSign(e env.Env, id idspace.ID) bool {
	t := m.trouble
	first := m.links.Link(t.silent)
	return t.began != 0 && e.Now().Sub(t.began) < alarmWithin && t.silent != id &&
		(first == nil || first.Suspect) && m.health.score == 0
}

// onAlarm takes a neighbor's alarm. A second one within a minute shows that enough nodes have
// raised one, so this node need not.
func (m *Monitor) onAlarm(e env.Env, from idspace.ID) {
	switch {
	case !m.links.Linked(from):
	case m.links.Alarmed(e.Now()):
		m.trouble = trouble{}
	case m.isCalm(e):
		m.trouble = trouble{began: e.Now()}
		m.beAlarmed(e)
	default:
		m.beAlarmed(e)
	}
}

// beAlarmed has this node doubt all neighbors until it hears them, and look for the dead ones soon.
func (m *Monitor) beAlarmed(e env.Env) {
	if !m.links.Alarmed(e.Now()) {
		m.links.NoteAlarm(e.Now())
		m.moveForward(e, checkWithin)
	}
}
