package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// The monitor's timers.
const (
	timerRoutine    uint8 = iota // the next routine beacon to Peer is due
	timerSilence                 // the beacon to Peer was not answered in time
	timerSweep                   // look for backpointers that were not renewed, and retune
	timerAttributes              // tell neighbors what this node says about itself
)

// Monitor is the machine. It is not safe for concurrent use.
type Monitor struct {
	cfg     Config
	links   *links.Table
	watches idspace.Index[*watch] // one per link, and one per other node that is being probed
	// open: others may point at this node, from the moment when it begins to join until it says
	// goodbye. Its phase (surrogate.Phase) is Leaving before that, while it hands over.
	open   bool
	client bool // unless it is a client

	attributes attributes // of this node

	activity  activity
	trouble   trouble
	silence   mono.Time // when a neighbor last went silent, 0 if none has
	health    health
	failures  failures
	reported  reported
	inquiries map[uint64]idspace.ID // the node that each inquiry under way is about, see inquire
	period    time.Duration         // the mean time between beacons at present
	paced     time.Duration         // the longest period since retune last moved beacons forward
}

// watch is what this node knows of its exchange of beacons with another one.
type watch struct {
	id     idspace.ID // of the other node
	closed bool       // the connection has gone: beacons have to dial
	// greeting: it was started again, and has answered no beacon since.
	greeting bool
	probes   []env.Probe

	// The series under way.
	seq   uint64       // of its latest beacon, 0 if none is under way
	tries int          // how many beacons were sent
	since mono.Time    // when it began
	first sentBeacon   // the first beacon
	more  []sentBeacon // the others; a late answer proves life as well
	doubt *doubt       // what others say of the node; nil if nothing

	due      mono.Time     // of the next routine beacon
	toldUse  wire.Use      // this node's use of the link, as the latest beacon has said
	toldLife time.Duration // how long the other node remembers that use
	measured mono.Time     // when a round trip was measured last, 0 if never
	hinted   mono.Time     // when this node last probed it out of turn, 0 if never

	edition uint32    // of its attributes, as far as they are known here
	asks    bool      // it is asked for them
	news    mono.Time // when it told them last without being asked, 0 if never
}

// Key is the other node's identifier.
func (w *watch) Key() *idspace.ID { return &w.id }

// sentBeacon is a beacon that was sent.
type sentBeacon struct {
	seq uint64
	at  mono.Time
}

// sentAt returns when a beacon of the series under way was sent. ok is false if it is not of that
// series.
func (w *watch) sentAt(seq uint64) (at mono.Time, ok bool) {
	if w == nil || w.seq == 0 {
		return 0, false
	}
	if w.first.seq == seq {
		return w.first.at, true
	}
	i := slices.IndexFunc(w.more, func(b sentBeacon) bool { return b.seq == seq })
	if i < 0 {
		return 0, false
	}
	return w.more[i].at, true
}

// New returns a monitor that writes table. cfg must be valid.
func New(cfg Config, table *links.Table) *Monitor {
	return &Monitor{
		cfg: cfg, links: table, inquiries: make(map[uint64]idspace.ID),
		period: cfg.Fastest, paced: cfg.Fastest, health: health{most: max(cfg.Awareness, 0)},
	}
}

// Start sets the first timer, and this node's first network coordinate.
func (m *Monitor) Start(e env.Env) {
	m.links.Begin(e.Rand())
	m.activity.lastStep = e.Now()
	m.planSweep(e)
}

// OnJoin lets others point at this node from now on, unless it joins as a client. Nodes that
// pointed at it before it left were told that it went.
func (m *Monitor) OnJoin(e env.Env, j *env.JoinRequest) {
	m.open, m.client = true, j.Client
	for _, l := range slices.Clone(m.links.All()) {
		if l.Mine == wire.Use_USE_NONE && l.Asked == wire.Use_USE_NONE {
			m.closeLink(e, l.ID)
			m.forgetIdle(e, l.ID)
		}
	}
}

// OnDeparting stops beacons, and refuses to be pointed at from now on.
func (m *Monitor) OnDeparting() { m.open = false }

// Open reports whether others may point at this node.
func (m *Monitor) Open() bool { return m.open }

// OnTimer is called when a timer of this machine is due.
func (m *Monitor) OnTimer(e env.Env, k env.TimerKey) {
	switch k.What {
	case timerRoutine:
		m.onRoutine(e, k.Peer)
	case timerSilence:
		m.onSilence(e, k.Peer)
	case timerSweep:
		m.sweep(e)
	case timerAttributes:
		m.tellAttributes(e)
	}
}

// OnTraffic notes that a message has come from a node. It takes the place of a beacon.
func (m *Monitor) OnTraffic(e env.Env, from idspace.ID) {
	l := m.links.Link(from)
	if l == nil {
		return
	}
	l.Heard = e.Now()
	if l.Theirs != wire.Use_USE_NONE {
		l.Until = max(l.Until, e.Now().Add(l.Life))
	}
}

// watch returns the watch of a node, a new one if there was none.
func (m *Monitor) watch(id idspace.ID) *watch {
	w := m.watches.Find(id)
	if w == nil {
		w = &watch{id: id}
		m.watches.Set(w)
	}
	return w
}

// forgetIdle removes the watch of a node that has no link and is not being probed.
func (m *Monitor) forgetIdle(e env.Env, id idspace.ID) {
	w := m.watches.Find(id)
	if w == nil || len(w.probes) > 0 || m.links.Linked(id) {
		return
	}
	m.answerInquirers(e, w, wire.Finding_FINDING_UNKNOWN)
	m.watches.Delete(id)
	e.StopTimer(silenceTimer(id))
	e.StopTimer(routineTimer(id))
}

func silenceTimer(id idspace.ID) env.TimerKey {
	return env.TimerKey{Machine: env.Heartbeat, What: timerSilence, Peer: id}
}

func routineTimer(id idspace.ID) env.TimerKey {
	return env.TimerKey{Machine: env.Heartbeat, What: timerRoutine, Peer: id}
}
