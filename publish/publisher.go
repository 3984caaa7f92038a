package publish

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/batch"
	"github.com/tapestry-dolr/tapestry/internal/core/placement"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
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
	HasOutposts(key idspace.ID) bool
}

// Deps holds the dependencies of a Publisher.
type Deps struct {
	Router    Router
	Placement Placement
	Store     *pointers.Store
	Served    *pointers.Served
	Runs      RunPlacement // needed only for runs
	Directory Directory    // unused if Config.Trusting is set

	// Deprecated: Catalog is unused. Set Runs.
	Catalog CatalogStore
}

// Publisher is the state machine that publishes and withdraws this node's objects. See the package
// comment.
type Publisher struct {
	cfg Config
	Deps

	last          pointers.Sequence // the last sequence number used; never decreases
	minGeneration uint64            // older batches need a new record; see renewOne
	singles       map[pointers.Key]*publication
	batches       map[uint64]*publication // keyed by sequence counter
	waiters       map[env.Call]*waiter
	attempts      map[env.Call]attempt // requests in flight
	held          []heldWithdrawal     // withdrawals whose acknowledgement this root is delaying
	runCalls      []*runCall
	runWaits      []*runWait
	removals      []*removal

	audits    []scheduledAudit // scheduled audits, sorted by due time; at most one per object
	nextAudit mono.Time        // earliest start of the next audit

	samplings       []*sampling // batches whose objects await a sample audit, oldest first
	samplesInFlight int         // sample audits in flight
	extraSamples    int         // additional samples to take because audits found pointers missing
	// For a while, an audit of one run also covers the same keys of others, which take the same paths.
	runsCovered      *idspace.Regions[bool]
	runsCoveredUntil mono.Time

	warned  mono.Time // time of the last warning that republishing is behind
	leaving *leaveState
	// left is true from the end of a graceful leave, which withdraws all objects, until this node
	// rejoins. It cannot be derived from surrogate.Phase, because a node that leaves only briefly
	// keeps its objects published.
	left  bool
	armed [timerKinds]mono.Time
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
	return &Publisher{
		cfg:      cfg,
		Deps:     deps,
		last:     pointers.Sequence{Generation: cfg.Generation},
		singles:  make(map[pointers.Key]*publication),
		batches:  make(map[uint64]*publication),
		waiters:  make(map[env.Call]*waiter),
		attempts: make(map[env.Call]attempt),
	}
}

// Outstanding returns the numbers of running publications and of calls waiting for them.
func (p *Publisher) Outstanding() (publications, calls int) {
	return len(p.singles) + len(p.batches) + len(p.removals), len(p.waiters) + len(p.runCalls)
}

// OnSelf handles a change of this node's signed record. The generation in the record rises if this
// node learns that it used a higher generation before its restart. Other nodes would consider the
// pointers from that earlier run newer, so all objects are republished under the new generation.
func (p *Publisher) OnSelf(e env.Env, m *env.SelfChanged) {
	p.cfg.Record = m.Record
	node, err := m.Record.Node()
	if err != nil || m.Lease != nil || node.Generation <= p.last.Generation {
		return // a new lease signals a switch between client and member, not an earlier run
	}
	p.minGeneration = node.Generation
	p.raiseSequence(pointers.Sequence{Generation: node.Generation})
	for _, seg := range p.Served.Segments() {
		p.outrank(e, seg)
	}
	var batches []*pointers.Batch
	for _, o := range p.Served.Sorted() {
		if b := o.Batch(); o.Signed() && (len(batches) == 0 || batches[len(batches)-1] != b) {
			batches = append(batches, b)
		}
	}
	for _, b := range batches {
		p.schedule(e, b, randomDuration(e, p.cfg.GiveUp))
	}
}

// raiseSequence ensures that the next sequence number is above s. It never lowers the counter, even
// if the generation rises, because batches in flight are identified by their counter alone.
func (p *Publisher) raiseSequence(s pointers.Sequence) {
	p.last = pointers.Sequence{Generation: s.Generation, Counter: max(s.Counter, p.last.Counter)}
}

// OnActivated is called when this node has become a member.
func (p *Publisher) OnActivated() { p.left = false }

// Withdrawn reports whether all objects were withdrawn for a graceful leave.
func (p *Publisher) Withdrawn() bool { return p.left }
