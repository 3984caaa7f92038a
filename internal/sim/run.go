package sim

import (
	"fmt"
	"runtime"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/membership"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/sim/hostile"
	"github.com/tapestry-dolr/tapestry/internal/sim/report"
	"github.com/tapestry-dolr/tapestry/internal/sim/topology"
	"github.com/tapestry-dolr/tapestry/internal/sim/world"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// run is the state of one simulation.
type run struct {
	cfg    Config
	world  *world.World
	places *topology.Placement
	people population

	operations map[env.Call]operation
	calls      uint64

	litter   litter
	objects  []*object
	ended    map[[2]idspace.ID]mono.Time // when a withdrawal was acknowledged, by object and server
	guids    int
	searched int

	sessions []topology.Session
	byTrace  map[int]*member // by a node's number in the churn trace: its latest run

	loading bool            // requests are still made, and nodes still join
	parted  bool            // a partition is in force
	dropped map[[2]int]drop // when a host last dropped a living neighbor, by both numbers
	began   mono.Time       // when the measured part begins; set when the warm-up begins
	stats   *stats          // counts new requests; a request keeps the stats with which it began
	kinds   traffic         // since the start of the simulation
	// Counts of the network: measured at the end of the measured part, the others during it.
	measured              traffic
	packets, bytes, dials uint64

	audit   *auditor   // nil without --check
	history *historian // nil without --check

	follower *follower     // nil without --reconcile
	band     *hostile.Band // nil without --hostile
}

// Run simulates a scenario and returns its report.
func Run(cfg Config) (report.Report, error) {
	if err := cfg.Validate(); err != nil {
		return report.Report{}, err
	}
	r, err := prepare(cfg)
	if err != nil {
		return report.Report{}, err
	}
	before := heap()
	out, err := r.play()
	if err == nil && r.people.live > 0 {
		grown := max(0, heap()-before) // r is used below, so the overlay is still reachable
		out.State.HeapBytesPerNode = grown / float64(r.people.live)
	}
	return out, err
}

// prepare reads the files that the scenario names, and builds a network without nodes.
func prepare(cfg Config) (*run, error) {
	r := &run{
		cfg: cfg, operations: make(map[env.Call]operation),
		dropped: make(map[[2]int]drop), ended: make(map[[2]idspace.ID]mono.Time), byTrace: make(map[int]*member), stats: newStats(cfg.Duration),
	}
	places := 2*cfg.Nodes + 64
	for _, j := range cfg.Join {
		places += int(j.Share * float64(cfg.Nodes))
	}
	if cfg.JoinEvery > 0 {
		places += int((cfg.Warmup + cfg.Duration) / cfg.JoinEvery)
	}
	delays, err := r.delays(places)
	if err == nil && cfg.ChurnTrace != "" {
		r.sessions, err = loadSessions(cfg)
	}
	if err != nil {
		return nil, &FileError{err}
	}
	r.places = topology.Place(delays, places, cfg.Seed)
	r.world = world.New(r.network())
	r.world.Hooks = world.Hooks{
		Event: r.event, Outcome: r.outcome, Upcall: r.upcall,
		Sent: r.sent, Dialed: r.dialed,
	}
	if cfg.Deny+cfg.DropObjects > 0 {
		r.world.Hooks.Alter = r.cfg.hostility
	}
	r.rally()
	if cfg.Trace != nil {
		r.world.Hooks.Arrived = r.trace
	}
	r.people = population{world: r.world, seen: r.seen, worthy: r.isWorthy}
	for place := range places {
		r.people.free = append(r.people.free, place)
	}
	if cfg.Check {
		r.audit, r.history = newAuditor(r), newHistorian(r)
	}
	return r, nil
}

func (r *run) delays(places int) (topology.Delays, error) {
	switch {
	case r.cfg.RTTMatrix != "":
		return topology.LoadMatrix(r.cfg.RTTMatrix)
	case r.cfg.Coords != "":
		return topology.LoadCoords(r.cfg.Coords)
	}
	return topology.TransitStub(places, r.cfg.Seed), nil
}

// loadSessions reads the sessions of the first cfg.Nodes nodes of the churn trace.
func loadSessions(cfg Config) (sessions []topology.Session, err error) {
	all, err := topology.LoadChurn(cfg.ChurnTrace)
	if err != nil {
		return nil, err
	}
	up := 0
	for _, s := range all {
		if s.Node < cfg.Nodes {
			sessions = append(sessions, s)
			if s.Start <= 0 && s.End > 0 {
				up++
			}
		}
	}
	if up == 0 {
		return nil, fmt.Errorf("%s: none of its first %d nodes is up at its start", cfg.ChurnTrace, cfg.Nodes)
	}
	return sessions, nil
}

func (r *run) network() world.Config {
	c := world.Config{
		Seed: r.cfg.Seed, Network: "sim", Delays: r.places, Loss: r.cfg.Loss, Jitter: r.cfg.Jitter,
		Reorder: r.cfg.Reorder, Duplicate: r.cfg.Duplicate, Bandwidth: r.cfg.Bandwidth, Nontransitive: r.cfg.Nontransitive,
		Busy: r.cfg.Busy,
	}
	if r.cfg.Hostile.Kinds.Has(hostile.Near) {
		c.Delays = apparent{r.places, r.cfg.hostileAt}
	}
	if r.cfg.Transport == "datagram" {
		c.Transport = world.Datagram
	}
	if r.cfg.Fast {
		c.Codec = world.None
	}
	c.Node = r.cfg.node
	return c
}

// node applies the scenario's settings to the configuration of a node.
func (c *Config) node(n *node.Config) {
	n.Links.Cap, n.LeafSide, n.Roots = c.MaxLinks, c.leafSide(), c.Roots
	n.Routing.Lossy = c.Transport == "datagram"
	if c.Recovery == "reactive" {
		n.Membership.Recovery = membership.Reactive
	}
	c.Without.apply(n)
}

func (r *run) trace(from, to *world.Host, m wire.Message) {
	// An error cuts the trace short, but the run goes on.
	_, _ = fmt.Fprintf(r.cfg.Trace, "%v %v > %v %s\n", r.world.Now().Sub(world.Start), from, to, wire.Describe(m))
}

// play builds the overlay, measures it, and returns the report.
func (r *run) play() (report.Report, error) {
	began := time.Now()
	if err := r.begin(); err != nil {
		return report.Report{}, err
	}
	r.tell("publishing", 0, r.cfg.Duration)
	if r.cfg.Batch > 0 {
		r.publishBatches()
	} else {
		r.publishAll()
	}
	r.warmUp()
	settled := time.Now()
	events := r.world.Events()
	if err := r.profiled(r.measure); err != nil {
		return report.Report{}, err
	}
	wall := r.stats.wall
	out := r.report()
	out.WallS, out.SettleWallS = wall.Seconds(), settled.Sub(began).Seconds()
	out.Events = r.stats.events - events
	out.TraceHash = fmt.Sprintf("%016x", r.world.Hash())
	r.litter.look(r)
	out.State, out.Litter = r.state(), r.litter.Litter
	out.Reconciliation = r.follower.report()
	if r.audit != nil {
		r.audit.judge(r.history)
		out.Oracles, out.Violations = r.audit.counts, r.audit.texts
	}
	return out, nil
}

// heap returns the bytes in use after a garbage collection.
func heap() float64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return float64(m.HeapAlloc)
}

// begin builds the overlay.
func (r *run) begin() error {
	births := r.firstBirths()
	if r.cfg.warm() {
		return r.settle(births)
	}
	return r.grow(births)
}

// firstBirths returns the places of the first nodes.
func (r *run) firstBirths() (places []int) {
	if len(r.sessions) == 0 {
		for place := range r.cfg.Nodes {
			places = append(places, place)
		}
	}
	for _, s := range r.sessions {
		if s.Start <= 0 && s.End > 0 {
			places = append(places, s.Node)
		}
	}
	return places
}

func (r *run) born(place int) (*member, error) {
	r.people.take(place)
	m, err := r.people.birth(world.Birth{Place: place})
	if err == nil && len(r.sessions) > 0 {
		r.byTrace[place] = m
	}
	return m, err
}

// settle fills the tables of all nodes at once, from perfect knowledge.
func (r *run) settle(places []int) error {
	for _, place := range places {
		if _, err := r.born(place); err != nil {
			return err
		}
	}
	r.people.gather(func() {
		r.world.Settle(r.world.Hosts(), world.Settled{Space: idspace.Hex, PerSlot: 3, LeafSide: r.cfg.leafSide(), Cap: r.cfg.MaxLinks})
	})
	for _, m := range r.people.active { // nodes that join get their seeds then
		m.host.Request(&env.Seeds{IDs: r.people.seedsOf(m)})
	}
	r.people.changed = 0 // the oracles forgive nothing: no node has just joined
	r.world.Run(5 * time.Second)
	return nil
}

const (
	// joinPatience is how long a batch of nodes may take to join.
	joinPatience = 2 * time.Minute
	// calm is how long the tables have to fill after the last join.
	calm = 40 * time.Second
)

// grow has the nodes join in batches. Each batch has a quarter as many nodes as have joined
// already.
func (r *run) grow(places []int) error {
	for next := 0; next < len(places); {
		batch := places[next:min(len(places), next+max(1, next/4))]
		for _, place := range batch {
			m, err := r.born(place)
			if err != nil {
				return err
			}
			r.people.join(m, r.joinCall())
		}
		next += len(batch)
		joined := func() bool { return len(r.people.active) == next }
		if err := r.world.Until(joinPatience, 50*time.Millisecond, joined); err != nil {
			return fmt.Errorf("%d of %d nodes have joined: %w", len(r.people.active), next, err)
		}
		r.tell("growing", time.Duration(float64(r.cfg.Duration)*float64(next)/float64(len(places))), r.cfg.Duration)
	}
	r.world.Run(calm)
	return nil
}

// joinCall returns a call that belongs to no operation.
func (r *run) joinCall() env.Call {
	r.calls++
	return env.Call(r.calls)
}

// warmUp starts requests and churn, and runs until the measured part begins. Requests that begin
// during the warm-up count in stats that are thrown away, whenever they end.
func (r *run) warmUp() {
	counted := r.stats
	if r.cfg.Warmup > 0 {
		r.stats = newStats(windowLength)
	}
	r.began, r.loading = r.world.Now().Add(r.cfg.Warmup), true
	if r.audit != nil {
		r.audit.begin()
	}
	r.disturb()
	r.load()
	for done := time.Duration(0); done < r.cfg.Warmup; {
		length := min(windowLength, r.cfg.Warmup-done)
		r.world.Run(length)
		done += length
		r.tell("warming up", done, r.cfg.Warmup)
	}
	r.stats = counted
}

// measure runs the part of the simulation that the report is about.
func (r *run) measure() {
	clock := time.Now()
	before := r.world.Totals()
	r.stats.from = r.kinds
	r.stats.deaths, r.stats.falseDeaths, r.stats.falseSuspicions, r.stats.detection = 0, 0, 0, nil
	r.stats.located, r.stats.joins = 0, joins{}
	for i := range r.stats.windows {
		from := r.world.Totals().Bytes
		w := &r.stats.windows[i]
		w.live = r.people.live // at the start of the window
		r.world.Run(min(windowLength, r.cfg.Duration-time.Duration(i)*windowLength))
		w.length = r.world.Totals().Bytes - from
		r.tell("running", time.Duration(i+1)*windowLength, r.cfg.Duration)
	}
	after := r.world.Totals()
	r.measured, r.packets, r.bytes = r.kinds, after.Packets-before.Packets, after.Bytes-before.Bytes
	r.dials = after.Dials - before.Dials
	r.stats.events = r.world.Events()
	r.stats.wall = time.Since(clock)
	r.loading = false
	r.world.Run(deadline + time.Second) // until the last requests have ended
}

// load starts the requests that are repeated all the time.
func (r *run) load() {
	for _, l := range []struct {
		every time.Duration
		do    func()
	}{{r.cfg.LookupEvery, r.lookups}, {r.cfg.LocateEvery, r.searches}, {r.cfg.PublishEvery, r.publishes}, {r.cfg.ShuffleEvery, r.shuffles}} {
		if l.every > 0 {
			r.world.After(l.every, l.do)
		}
	}
}

func (r *run) tell(stage string, done, total time.Duration) {
	if r.cfg.Progress != nil {
		r.cfg.Progress(Progress{
			Stage: stage, Done: min(done, total), Total: total, Live: r.people.live,
			Success: ratio(r.stats.right, r.stats.completed),
		})
	}
}

// state measures how many links each node has.
func (r *run) state() (s report.State) {
	var links samples
	for _, m := range r.people.active {
		status := m.host.Node().Status(r.world.Now())
		links.add(float64(status.Links))
		s.LinksMax = max(s.LinksMax, status.LinksMost)
	}
	s.LinksMean, s.LinksP99 = links.mean(), links.sorted().at(0.99)
	return s
}
