package heartbeat

import (
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// activity records when this node last ran, to detect stalls caused by a suspended or overloaded
// host.
type activity struct {
	lastStep    mono.Time // time of the last step; zero before Start
	sweepDue    mono.Time
	tickDue     mono.Time
	lastReprobe mono.Time // time of the last call to reprobe; 0 if never
	lastLag     mono.Time // when the timeout of a beacon last fired late; 0 if never
}

const (
	// minPause is about the shortest pause in which a close neighbor can declare this node dead.
	minPause = time.Second
	// tickInterval is the longest time between two steps of a member with at most maxTickLinks links.
	tickInterval = minPause / 2
	maxTickLinks = 16
	// maxSweepDelay is how late the sweep timer may fire before this node assumes that it stalled.
	maxSweepDelay = time.Second
	// minReprobeInterval is the minimum interval between two rounds of extra beacons caused by a late
	// sweep timer. It keeps an overloaded node from getting even more work.
	minReprobeInterval = 10 * time.Second
	// reprobeSpread is the interval over which reprobe spreads its beacons.
	reprobeSpread = time.Second
	// maxTimerLag is how late a beacon's timeout may fire before this node assumes that it is short
	// of CPU.
	maxTimerLag = 50 * time.Millisecond
	// lagRecovery is the grace period after a late timer. During it, this node assumes that responses
	// may still be waiting unread in its socket.
	lagRecovery = time.Second
	// maxLaggedSeries limits how long late timers can delay declaring a peer dead, counted from the
	// first unanswered beacon.
	maxLaggedSeries = 10 * time.Second
)

// Awake detects stalls of this node's process. Package node calls it at the start of each step.
//
// Neighbors soon declare a stalled node dead, so after a short stall the Monitor sends beacons to
// the leaf set. After a stall longer than Config.Asleep, it sends beacons to all neighbors and
// posts Stalled, because the tables may be out of date.
func (m *Monitor) Awake(e env.Env) {
	now, a := e.Now(), &m.activity
	slept, late := now.Sub(a.lastStep), now.Sub(a.sweepDue)
	started := a.lastStep != 0
	a.lastStep = now
	m.tick(e)
	switch {
	case !started || !m.open || m.cfg.Asleep < 0:
	case slept > m.cfg.Asleep:
		m.reprobe(e, (*links.Link).UsedByUs)
		e.Post(&env.Stalled{For: slept})
	case late > maxSweepDelay && (a.lastReprobe == 0 || now.Sub(a.lastReprobe) > minReprobeInterval):
		m.reprobe(e, func(l *links.Link) bool { return l.Mine == wire.Use_USE_LEAF })
	}
}

// tick keeps a timer running in a small overlay, so that Paused misses no pause. Only there can one
// node be a majority of an object's roots. Other steps postpone the timer, which saves wakeups.
func (m *Monitor) tick(e env.Env) {
	if m.activity.tickDue.Sub(e.Now()) < tickInterval*2/3 && m.detectsPauses() && m.links.Count() <= maxTickLinks {
		m.activity.tickDue = e.Now().Add(tickInterval)
		e.SetTimer(env.TimerKey{Machine: env.Heartbeat, What: timerTick}, tickInterval)
	}
}

// detectsPauses reports whether other nodes could take over this node's keys during a pause.
func (m *Monitor) detectsPauses() bool {
	return m.open && !m.client && m.cfg.Asleep >= 0 && m.links.Count() > 0
}

// Paused returns the time since the last step if the process has been paused since then, and
// otherwise 0. A busy node is not paused: its timers may be late, but it keeps taking steps.
func (m *Monitor) Paused(now mono.Time) time.Duration {
	a := &m.activity
	slept := now.Sub(a.lastStep)
	missedTimer := a.tickDue > a.lastStep || now.Sub(a.sweepDue) > maxSweepDelay
	if slept > minPause && missedTimer && m.detectsPauses() {
		return slept
	}
	return 0
}

// reprobe contacts neighbors after this node's process has stalled. It schedules a beacon within
// reprobeSpread on each selected link. For peers that were already being probed, it restarts the
// count of unanswered beacons, because their responses may have been missed during the stall.
func (m *Monitor) reprobe(e env.Env, selected func(*links.Link) bool) {
	m.activity.lastReprobe = e.Now()
	for _, l := range m.links.All() {
		w := m.watch(l.ID)
		if w.seq != 0 {
			w.tries = 0
			m.sendBeacon(e, w)
		}
		if selected(l) {
			w.sentTTL = 0 // force a beacon: the backpointer may have expired
			m.scheduleRoutine(e, l.ID, time.Duration(e.Rand().Int64N(int64(reprobeSpread))))
		}
	}
}

// noteLag raises the local health score if the timeout of a beacon fired late, which shows that
// this node is short of CPU. Late responses raise the score too, but that is not enough: an
// overloaded node could declare its neighbors dead before reading any response. One pause raises
// the score only once, however many timeouts it delayed.
func (m *Monitor) noteLag(e env.Env, w *watch) {
	if m.cfg.Awareness > 0 && e.Now().Sub(w.timeoutDue) > maxTimerLag && m.activity.lastLag < w.timeoutDue {
		m.activity.lastLag = e.Now()
		m.suspected()
	}
}

// isLagging reports whether it is too early to declare w's peer dead because this node was just
// short of CPU. The peer's response may be waiting unread in this node's socket.
func (m *Monitor) isLagging(e env.Env, w *watch) bool {
	lag := m.activity.lastLag
	return w.since < lag && e.Now().Sub(lag) < lagRecovery && e.Now().Sub(w.since) < maxLaggedSeries
}
