package publish

import (
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/placement"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
	"github.com/tapestry-dolr/tapestry/routing"
)

// Router is the part of routing.Router that a Publisher uses.
type Router interface {
	Route(e env.Env, m *wire.Routed)
	Answer(e env.Env, request *wire.Routed, body []byte, why wire.Refusal)
	Decline(e env.Env, request *wire.Routed, limit wire.Limit, again time.Duration)
	Active() bool
}

// Placement stores and forwards pointers, and manages this node's lease. Package placement
// implements it.
type Placement interface {
	Arrive(e env.Env, a placement.Arrival) (pointers.Result, error)
	Serve(e env.Env, name uint64, signed *wire.SignedRecord, part *batch.Part, until mono.Time)
	Renew(e env.Env, signed *wire.SignedRecord, record *wire.BatchRecord) bool
	Pulse(now mono.Time) *wire.Pulse
	Date(now mono.Time, rec *wire.BatchRecord)
	Settled(e env.Env, p *pointers.Pointer) bool
	HasDirectReplicas(key idspace.ID) bool
}

// Deps holds the dependencies of a Publisher.
type Deps struct {
	Router    Router
	Placement Placement
	Store     *pointers.Store
	Served    *pointers.Served
	Runs      RunPlacement // needed only for runs
	Directory Directory    // unused if Config.Trusting is set
}

// Publisher is the state machine that publishes and withdraws this node's objects. It passes each
// event to the parts that own the state. See the package comment.
type Publisher struct {
	cfg Config
	Deps

	timers       *timers
	departure    *departure
	signer       *signer
	samples      *samples
	audits       *audits
	holder       *holder
	requests     *requests
	waiters      *waiters
	runWaits     *runWaits
	publications *publications
	republisher  *republisher
	removals     *removals
	runs         *runs
}

var _ routing.Upcall = (*Publisher)(nil)

// New returns a Publisher; cfg must be valid.
func New(cfg Config, deps Deps) *Publisher {
	cfg = cfg.withDefaults()
	if cfg.FromLastRun != nil {
		for key := range cfg.FromLastRun {
			deps.Served.AddFromLastRun(key)
		}
	}
	cfg.FromLastRun = nil
	p := &Publisher{cfg: cfg, Deps: deps}
	p.buildBaseParts(cfg)
	p.buildPublishingParts(cfg)
	return p
}

// buildBaseParts builds the parts that begin no publications, each from earlier ones.
func (p *Publisher) buildBaseParts(cfg Config) {
	p.timers = &timers{}
	p.departure = &departure{
		served: p.Served,
		timers: p.timers,
	}
	p.signer = &signer{
		self: cfg.Self, network: cfg.Network, ttl: cfg.TTL,
		placement: p.Placement,
		last:      pointers.Sequence{Generation: cfg.Generation},
	}
	p.samples = &samples{
		space: cfg.Space, roots: cfg.Roots, trusting: cfg.Trusting,
		placement: p.Placement, served: p.Served,
		timers: p.timers, departure: p.departure,
	}
	p.audits = &audits{
		space: cfg.Space, roots: cfg.Roots, trusting: cfg.Trusting,
		served: p.Served, directory: p.Directory,
		timers: p.timers, departure: p.departure,
	}
	p.holder = &holder{
		self: cfg.Self, space: cfg.Space,
		router: p.Router, placement: p.Placement, store: p.Store,
	}
	p.requests = &requests{
		self: cfg.Self, space: cfg.Space, roots: cfg.Roots, ttl: cfg.TTL,
		router: p.Router, placement: p.Placement, store: p.Store,
		nodeRecord: cfg.Record, attempts: make(map[env.Call]attempt),
	}
	p.waiters = &waiters{byCall: make(map[env.Call]*waiter)}
	p.runWaits = &runWaits{
		timers: p.timers,
	}
}

// buildPublishingParts builds the remaining parts, on top of the base parts.
func (p *Publisher) buildPublishingParts(cfg Config) {
	p.publications = &publications{
		self: cfg.Self, space: cfg.Space, generation: cfg.Generation, roots: cfg.Roots, acks: cfg.Acks,
		router: p.Router, placement: p.Placement, store: p.Store, served: p.Served,
		timers: p.timers, departure: p.departure, signer: p.signer, samples: p.samples,
		audits: p.audits, requests: p.requests, waiters: p.waiters, runWaits: p.runWaits,
		singles: make(map[pointers.Key]*publication), batches: make(map[uint64]*publication),
	}
	p.republisher = &republisher{
		period: cfg.Period, ttl: cfg.TTL, window: cfg.Window,
		placement: p.Placement, served: p.Served,
		timers: p.timers, departure: p.departure, signer: p.signer, samples: p.samples,
		publications: p.publications,
	}
	p.removals = &removals{
		router: p.Router, served: p.Served,
		timers: p.timers, departure: p.departure, publications: p.publications,
	}
	p.runs = &runs{
		self: cfg.Self, space: cfg.Space, roots: cfg.Roots, acks: cfg.Acks,
		store: p.Store, served: p.Served, placement: p.Runs,
		timers: p.timers, signer: p.signer, samples: p.samples, publications: p.publications,
		republisher: p.republisher,
	}
}

// Late returns how far republishing is behind schedule for the most overdue object. Pointers start
// to expire when this reaches Config.TTL minus Config.Period.
func (p *Publisher) Late(now mono.Time) time.Duration { return p.republisher.late(now) }

// OnSelf handles a change of this node's signed record. The generation in the record rises if this
// node learns that it used a higher generation before its restart. Other nodes would consider the
// pointers from that earlier run newer, so all objects are republished under the new generation.
func (p *Publisher) OnSelf(e env.Env, m *env.SelfChanged) {
	p.requests.nodeRecord = m.Record
	node, err := m.Record.Node()
	if err != nil || m.Lease != nil || node.Generation <= p.signer.last.Generation {
		return // a new lease signals a switch between client and member, not an earlier run
	}
	p.signer.raiseSequence(pointers.Sequence{Generation: node.Generation})
	for _, seg := range p.Served.Segments() {
		p.runs.outrank(e, seg)
	}
	p.republisher.raiseGeneration(e, node.Generation)
}

// OnActivated is called when this node has become a member.
func (p *Publisher) OnActivated() { p.departure.left = false }

// Withdrawn reports whether all objects were withdrawn for a graceful leave.
func (p *Publisher) Withdrawn() bool { return p.departure.left }

// Outstanding returns the number of calls that wait for publications.
func (p *Publisher) Outstanding() int { return len(p.waiters.byCall) + len(p.runs.calls) }
