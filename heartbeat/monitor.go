package heartbeat

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Timer kinds, used as TimerKey.What.
const (
	timerRoutine       uint8 = iota // next routine beacon to TimerKey.Peer
	timerBeaconTimeout              // timeout of the last beacon to TimerKey.Peer
	timerSweep                      // periodic expiry of backpointers and retuning of the period
	timerAttributes                 // announcement of this node's changed attributes
	timerTick                       // causes a step, so that a short pause shows; see tick
)

// Monitor is the failure detector's state machine. It is not safe for concurrent use.
type Monitor struct {
	cfg     Config
	links   *links.Table
	watches idspace.Index[*watch] // one entry per link or probed peer
	// open reports whether peers may add this node to their tables. It is true from the start of the
	// join until this node sends its Leave messages. It is thus still true while a leaving node
	// transfers its pointers (phase surrogate.Leaving).
	open   bool
	client bool // this node is a client, which peers must never add to their tables

	attributes attributes // this node's own attributes

	activity        activity
	firstSign       firstSign
	lastSuspicion   mono.Time // when a neighbor was last suspected; 0 if never
	health          health
	failures        failures
	reported        reported
	indirectTargets map[uint64]idspace.ID // target of each indirect probe in flight, by sequence number
	overdue         []overdueProbe        // the latest, oldest first
	hub             idspace.ID            // the last helper that has reached a peer that this node cannot
	searchedOnce    bool
	searchPause     time.Duration
	nextHubSearch   mono.Time
	left            []idspace.ID  // the latest neighbors that have left
	period          time.Duration // current beacon period
	paced           time.Duration // longest period since retune last moved beacons forward
}

// watch is the beacon state that this node keeps for one peer.
type watch struct {
	id     idspace.ID // the peer's ID
	closed bool       // the connection has closed, so beacons must dial
	// greeting is set when the peer has restarted, until it responds to a beacon.
	greeting bool
	// awaitsHelpers is set while the series waits only for the replies to an indirect probe.
	awaitsHelpers bool
	probes        []env.Probe

	// The following fields describe the current probe series: the beacons sent to the peer since its
	// last response.
	seq        uint64       // sequence number of the latest beacon; 0 if no series is in progress
	tries      int          // number of beacons sent
	since      mono.Time    // start of the series
	first      sentBeacon   // first beacon of the series
	more       []sentBeacon // later beacons; a response to any of them ends the series
	evidence   *evidence    // other nodes' reports and indirect probes; nil if none
	conn       env.Conn     // the state of the link at the latest beacon or timeout
	timeoutDue mono.Time    // when the latest beacon times out

	due             mono.Time     // time of the next routine beacon
	sentUse         wire.Use      // link use announced in the latest beacon
	sentTTL         time.Duration // backpointer TTL announced in the latest beacon
	measured        mono.Time     // time of the last RTT measurement; 0 if never
	inUseUntil      mono.Time     // see useInterval
	lastUnscheduled mono.Time     // time of the last unscheduled probe; 0 if never

	edition         uint32    // last known version of the peer's attributes
	wantsAttributes bool      // beacons request the peer's attributes
	lastPush        mono.Time // time of the peer's last unsolicited attribute update; 0 if never
}

// Key returns the peer's ID, for idspace.Index.
func (w *watch) Key() *idspace.ID { return &w.id }

// sentBeacon records the sequence number and send time of a beacon.
type sentBeacon struct {
	seq uint64
	at  mono.Time
}

// sentAt returns the send time of the beacon with sequence number seq. ok is false unless this node
// is still waiting for a response to that beacon.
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

// sentSince returns how many retries of the current series were sent at or after t.
func (w *watch) sentSince(t mono.Time) (n int) {
	for _, b := range w.more {
		if !b.at.Before(t) {
			n++
		}
	}
	return n
}

// New returns a Monitor that maintains the given link table. cfg must be valid.
func New(cfg Config, table *links.Table) *Monitor {
	return &Monitor{
		cfg: cfg, links: table, indirectTargets: make(map[uint64]idspace.ID),
		period: cfg.Fastest, paced: cfg.Fastest, health: health{maxScore: max(cfg.Awareness, 0)},
	}
}

// Start initializes this node's network coordinate and starts the sweep timer.
func (m *Monitor) Start(e env.Env) {
	m.links.Begin(e.Rand())
	m.activity.lastStep = e.Now()
	m.scheduleSweep(e)
}

// OnJoin is called when this node starts joining. From then on peers may add this node to their
// tables, unless it is a client. OnJoin also closes the links that only the peer uses. Such links
// remain from before this node last left the overlay, and their peers have been told that it left.
func (m *Monitor) OnJoin(e env.Env, j *env.JoinRequest) {
	resumes := m.open && m.client == j.Client
	m.open, m.client = true, j.Client
	if resumes {
		return
	}
	for _, l := range slices.Clone(m.links.All()) {
		if m.use(l.ID) == wire.Use_USE_NONE {
			m.closeLink(e, l.ID)
			m.forgetIdle(e, l.ID)
		}
	}
}

// OnDeparting is called when this node leaves the overlay. It stops routine beacons, and from then
// on peers may not add this node to their tables.
func (m *Monitor) OnDeparting() { m.open = false }

// Open reports whether this node has started joining and not yet departed. Only then can peers add
// it to their tables.
func (m *Monitor) Open() bool { return m.open }

// OnTimer handles the expiry of a timer that the Monitor set.
func (m *Monitor) OnTimer(e env.Env, k env.TimerKey) {
	switch k.What {
	case timerRoutine:
		m.onRoutine(e, k.Peer)
	case timerBeaconTimeout:
		m.onBeaconTimeout(e, k.Peer)
	case timerSweep:
		m.sweep(e)
	case timerAttributes:
		m.pushAttributes(e)
	}
}

// OnTraffic records that a message has arrived from a peer. Like a beacon, any message shows that
// the peer is alive and renews its backpointer. If this node has declared the peer dead, it stops
// reporting that death, because each report makes other nodes give up on the peer sooner.
func (m *Monitor) OnTraffic(e env.Env, from idspace.ID) {
	l := m.links.Link(from)
	if l == nil {
		m.links.RefuteDeath(from)
		return
	}
	l.Heard = e.Now()
	if l.UsedByPeer() {
		l.Until = max(l.Until, e.Now().Add(l.TTL))
	}
}

// watch returns the watch for peer id, creating it if necessary.
func (m *Monitor) watch(id idspace.ID) *watch {
	w := m.watches.Find(id)
	if w == nil {
		w = &watch{id: id}
		m.watches.Set(w)
	}
	return w
}

// forgetIdle deletes the watch for peer id if the peer has no link and is not being probed.
func (m *Monitor) forgetIdle(e env.Env, id idspace.ID) {
	w := m.watches.Find(id)
	if w == nil || len(w.probes) > 0 || m.links.Linked(id) {
		return
	}
	m.answerRequesters(e, w, wire.Finding_FINDING_UNKNOWN)
	m.watches.Delete(id)
	e.StopTimer(beaconTimer(id))
	e.StopTimer(routineTimer(id))
}

func beaconTimer(id idspace.ID) env.TimerKey {
	return env.TimerKey{Machine: env.Heartbeat, What: timerBeaconTimeout, Peer: id}
}

func routineTimer(id idspace.ID) env.TimerKey {
	return env.TimerKey{Machine: env.Heartbeat, What: timerRoutine, Peer: id}
}
