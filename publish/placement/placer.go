package placement

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/window"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Router selects the near nodes: the low-latency neighbors that get an extra copy of this node's
// own pointers.
type Router interface {
	Near(key idspace.ID) []idspace.ID
	// Surroundings returns a value that changes whenever the results of Near may change.
	Surroundings() idspace.ID
}

// Peers describes other nodes, by their records.
type Peers interface {
	Known(id idspace.ID) wire.Stamp
}

// Deps holds the lower-layer components that a Placer uses.
type Deps struct {
	Router Router
	Tables *surrogate.Tables
	Links  *links.Table
	Store  *pointers.Store
	// Isolated reports whether this node is isolated, that is, has lost contact with all its peers.
	// Its routing tables then wrongly make it the root of every key. If Isolated is nil, the node
	// never counts as isolated.
	Isolated func() bool
	// Network returns a label for the IP network of a node, or "" if the network is unknown. A nil
	// function means that all networks are unknown.
	Network func(idspace.ID) string
	Peers   Peers
	// Tiers returns the neighbors in each RTT tier of Router.Near. It is needed only for own runs.
	Tiers func() [][]idspace.ID
}

// Placer is the state machine that keeps pointers at the right nodes. It passes each event to the
// parts that own the state, and then sends what they have queued. See the package documentation.
type Placer struct {
	self      idspace.ID
	space     idspace.Space
	store     *pointers.Store
	tables    *surrogate.Tables
	peers     Peers
	publisher Publisher // may be nil

	timers    *timers
	leases    *leases
	direct    *directReplicas
	holders   *holders
	outbox    *outbox
	acks      *acks
	mover     *mover
	servers   *servers
	full      *fullBranches
	indexes   *indexCache
	deposits  *deposits
	states    *runStates
	offers    *offers
	pulls     *pulls
	runs      *runs
	handOvers *handOvers
}

// New returns a Placer. cfg must be valid.
func New(cfg Config, deps Deps) *Placer {
	cfg = cfg.withDefaults()
	pl := &Placer{
		self: cfg.Self, space: cfg.Space, store: deps.Store, tables: deps.Tables, peers: deps.Peers,
	}
	pl.buildPointerParts(cfg, deps)
	pl.buildRunParts(cfg, deps)
	pl.handOvers = &handOvers{
		store: deps.Store, tables: deps.Tables,
		timers: pl.timers, holders: pl.holders, outbox: pl.outbox, mover: pl.mover,
		repeatOffers: pl.offers.repeatAll, runsAreBusy: pl.runs.busy,
	}
	return pl
}

// buildPointerParts builds the parts that place pointers, each from earlier ones.
func (pl *Placer) buildPointerParts(cfg Config, deps Deps) {
	pl.timers = &timers{store: deps.Store}
	pl.leases = &leases{
		self: cfg.Self, manyServers: cfg.ManyServers, noRelays: cfg.NoRelays, store: deps.Store, tables: deps.Tables,
		links:  deps.Links,
		timers: pl.timers,
		chain:  cfg.Lease,
	}
	pl.direct = &directReplicas{
		links: deps.Links,
		sets:  idspace.NewRegions[directReplicaSet](cfg.Space), dialUntil: make(map[idspace.ID]mono.Time),
	}
	planner := &planner{
		self: cfg.Self, space: cfg.Space, noCopies: cfg.NoCopies, tables: deps.Tables, router: deps.Router,
		ipNetwork: deps.Network, tiers: deps.Tiers,
		direct: pl.direct,
	}
	pl.holders = &holders{
		perHolder: cfg.Window, store: deps.Store, links: deps.Links,
		timers: pl.timers, leases: pl.leases,
		isDialed: pl.direct.isDialed,
		window:   window.New(initialWindow, maxWindow),
	}
	pl.outbox = &outbox{
		self: cfg.Self, store: deps.Store, links: deps.Links,
		timers: pl.timers, leases: pl.leases, holders: pl.holders,
		trusting: cfg.Trusting,
		pending:  make(map[*pointers.Pointer]*pendingSend),
	}
	pl.acks = &acks{
		self: cfg.Self, space: cfg.Space, tables: deps.Tables, links: deps.Links, isolated: deps.Isolated,
		timers: pl.timers, holders: pl.holders, outbox: pl.outbox,
		owed: make(map[ackKey]*owedAck), copyWaitOf: make(map[*pointers.Pointer]*copyWait),
	}
	pl.outbox.acks = pl.acks
	pl.mover = &mover{
		self: cfg.Self, store: deps.Store, tables: deps.Tables, links: deps.Links, router: deps.Router,
		timers: pl.timers, planner: planner, holders: pl.holders, outbox: pl.outbox, acks: pl.acks,
	}
	pl.servers = &servers{
		self: cfg.Self, space: cfg.Space, network: cfg.Network, store: deps.Store, links: deps.Links,
		leases: pl.leases, holders: pl.holders,
		onRevived: pl.mover.sweepAll,
		record:    cfg.Record,
	}
	pl.full = &fullBranches{until: make(map[fullBranch]mono.Time)}
	pl.indexes = new(indexCache)
	pl.deposits = &deposits{
		self: cfg.Self, space: cfg.Space, store: deps.Store, links: deps.Links,
		timers: pl.timers, planner: planner, holders: pl.holders, outbox: pl.outbox, acks: pl.acks, mover: pl.mover,
		servers: pl.servers, full: pl.full,
		armToken:   pl.leases.armToken,
		unfinished: make(map[idspace.ID][]chunkedTask),
	}
}

// buildRunParts builds the parts that place runs, on top of those for pointers.
func (pl *Placer) buildRunParts(cfg Config, deps Deps) {
	runTable := &deps.Store.RunTable
	pl.states = &runStates{space: cfg.Space, runTable: runTable, byRun: make(map[*pointers.Run]*runState)}
	receipts := new(receipts)
	pl.offers = &offers{
		branches: &deps.Store.Branches, links: deps.Links, peers: deps.Peers,
		leases: pl.leases, holders: pl.holders, states: pl.states,
		byID: make(map[uint64]*offer), ended: make(map[uint64]*offer), relayed: make(map[*saltState]pointers.Slice),
	}
	pl.pulls = &pulls{
		space: cfg.Space, runTable: runTable, links: deps.Links,
		states: pl.states, receipts: receipts, offers: pl.offers,
		responds: pl.holders.responds, planOf: pl.mover.rangePlanOf,
	}
	pl.runs = &runs{
		self: cfg.Self, space: cfg.Space, runTable: runTable, tables: deps.Tables,
		isolated: deps.Isolated, trusting: cfg.Trusting,
		timers: pl.timers, mover: pl.mover, servers: pl.servers, full: pl.full, states: pl.states,
		receipts: receipts, offers: pl.offers, pulls: pl.pulls,
		responds: pl.holders.responds, armToken: pl.leases.armToken,
	}
}

// OnTimer handles the expiry of one of the Placer's timers.
func (pl *Placer) OnTimer(e env.Env, t env.TimerKey) {
	pl.timers.fired(t.What)
	switch t.What {
	case timerToken:
		pl.servers.onToken(e)
	case timerHolders:
		dialing := pl.direct.withDialing(e)
		pl.holders.onTimer(dialing)
		pl.handOvers.endFinished(dialing)
		pl.acks.endCopyWaits(dialing)
	case timerSweep:
		pl.onSweep(e)
	case timerExpire:
		pl.onExpire(e)
	case timerRemovals:
		pl.outbox.onRemovals(e)
	case timerCheck:
		pl.onCheck(e)
	case timerBatches:
		pl.deposits.onBatches(e)
	case timerAcks:
		pl.acks.onTimer(e)
	case timerRuns:
		pl.runs.onTimer(e)
		pl.handOvers.endFinished(e)
	case timerPlans:
		pl.mover.replan(e)
	default:
		panic(fmt.Sprintf("placement: unknown timer %d", t.What))
	}
	pl.flush(e)
}

// ArmRuns sets the timer for the run that is due next. It must be called at the end of each step.
func (pl *Placer) ArmRuns(e env.Env) {
	r, at := pl.store.RunTable.Next()
	if r == nil || at >= forever {
		return
	}
	if pl.states.stepIsFull() {
		at = max(at, e.Now().Add(runStepDelay))
	}
	pl.timers.arm(e, timerRuns, at)
}

// flush ends a step by sending the pointers, offers and slices that the parts have queued. It also
// schedules a digest for each outgoing branch that has become empty, so that the neighbor drops its
// copies and the branch can be deleted.
func (pl *Placer) flush(e env.Env) {
	e = pl.direct.withDialing(e)
	pl.outbox.flush(e, urgency{leaving: pl.mover.frozen, handingOver: pl.handOvers.active()})
	pl.offers.flush(e)
	for _, b := range pl.store.Branches.Emptied() {
		pl.holders.refreshSoon(e, pl.holders.ensure(b.Peer))
	}
}
