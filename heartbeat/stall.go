package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// activity is when this node has run. It shows when it has not, because the machine slept or was
// overloaded.
type activity struct {
	lastStep mono.Time // zero before Start
	sweepDue mono.Time
	roused   mono.Time // when rouse was called last, 0 if never
}

const (
	// maxLate is by how much a sweep may be late. If it is later, this node has most likely not
	// run.
	maxLate = time.Second
	// rousePause is the least time between two calls of rouse because of late sweeps. A node that
	// is late because it is overloaded must not get more to do.
	rousePause = 10 * time.Second
	// rouseSpread is the time over which the beacons of rouse are spread.
	rouseSpread = time.Second
)

// Awake notes that this node runs. Package node calls it at the beginning of each step. Neighbors
// soon take a node for dead that does not run. So a node that was late sends beacons to its leaf
// set. After Config.Asleep it sends them to all neighbors, and posts that what it believes may be
// out of date.
func (m *Monitor) Awake(e env.Env) {
	now, a := e.Now(), &m.activity
	slept, late := now.Sub(a.lastStep), now.Sub(a.sweepDue)
	started := a.lastStep != 0
	a.lastStep = now
	switch {
	case !started || !m.open || m.cfg.Asleep < 0:
	case slept > m.cfg.Asleep:
		m.rouse(e, func(l *links.Link) bool { return l.Mine != wire.Use_USE_NONE })
		e.Post(&env.Stalled{For: slept})
	case late > maxLate && (a.roused == 0 || now.Sub(a.roused) > rousePause):
		m.rouse(e, func(l *links.Link) bool { return l.Mine == wire.Use_USE_LEAF })
	}
}

// rouse sends beacons to some neighbors soon, and begins all series again that are under way:
// answers may have come while this node did not run.
func (m *Monitor) rouse(e env.Env, whom func(*links.Link) bool) {
	m.activity.roused = e.Now()
	for _, l := range m.links.All() {
		w := m.watch(l.ID)
		if w.seq != 0 {
			w.tries = 0
			m.sendBeacon(e, l.ID, w)
		}
		if whom(l) {
			w.toldLife = 0 // the neighbor may have forgotten this node's use
			m.planRoutine(e, l.ID, time.Duration(e.Rand().Int64N(int64(rouseSpread))))
		}
	}
}
