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

// alarmWithin is how soon a second sign of trouble must follow the first one to raise an alarm.
const alarmWithin = 3 * time.Second

// trouble is the first sign of trouble after a calm minute: a silent neighbor, or another's alarm.
type trouble struct {
	began  mono.Time  // 0: there was none, or this node has raised its alarm
	silent idspace.ID // the neighbor, zero if it was an alarm
}

// noteSilence notes that a neighbor has gone silent. If that is the second sign of trouble, all
// other neighbors are told. So nobody passes an alarm on who has seen nothing.
func (m *Monitor) noteSilence(e env.Env, id idspace.ID) {
	switch t := m.trouble; {
	case !m.links.Wary(e.Now()):
		m.trouble = trouble{e.Now(), id}
	case t.began != 0 && t.silent != id && e.Now().Sub(t.began) < alarmWithin:
		m.trouble = trouble{}
		m.links.NoteAlarm(e.Now())
		for _, l := range m.links.All() {
			if !l.Suspect && l.Mutual() != wire.Use_USE_NONE {
				e.Send(l.ID, &wire.BeaconAck{Alarm: true})
			}
		}
	}
	m.links.NoteSilence(e.Now())
}

// onAlarm takes a neighbor's alarm. One that comes within a minute of the last says nothing new.
func (m *Monitor) onAlarm(e env.Env, from idspace.ID) {
	if !m.links.Linked(from) || m.links.Alarmed(e.Now()) {
		return
	}
	if !m.links.Wary(e.Now()) {
		m.trouble = trouble{began: e.Now()}
	}
	m.links.NoteAlarm(e.Now())
}
