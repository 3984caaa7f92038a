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

// Router is what a Publisher asks of routing.
type Router interface {
	Route(e env.Env, m *wire.Routed)
	Answer(e env.Env, request *wire.Routed, body []byte, why wire.Refusal)
	Decline(e env.Env, request *wire.Routed, limit wire.Limit, again time.Duration)
	Active() bool
}

// Placement keeps pointers where they belong, and knows this node's lease.
type Placement interface {
	Arrive(e env.Env, a placement.Arrival) (pointers.Result, error)
	Serve(e env.Env, name uint64, signed *wire.SignedRecord, part *batch.Part, until mono.Time)
	Renew(e env.Env, signed *wire.SignedRecord, record *wire.BatchRecord) bool
	Pulse(now mono.Time) *wire.Pulse
	Date(now mono.Time, rec *wire.BatchRecord)
	Settled(e env.Env, p *pointers.Pointer) bool
	HasOutposts(key idspace.ID) bool
}

// Deps are what a Publisher uses of the packages below.
type Deps struct {
	Router    Router
	Placement Placement
	Store     *pointers.Store
	Served    *pointers.Served
	Directory Directory // not used if Config.Trusting is set
}

// Publisher is the machine. See the package comment.
type Publisher struct {
	cfg Config
	Deps

	last     pointers.Sequence // the last one used; it never goes back
	least    uint64            // batches of a lower generation are not renewed, but published anew
	singles  map[pointers.Key]*publication
	batches  map[uint64]*publication // by the counters of their sequences
	waiters  map[env.Call]*waiter
	attempts map[env.Call]attempt // requests that may still be answered
	held     []withdrawal         // at their root here, to be acknowledged when the holders of copies know

	looks    []look    // at objects, by due, each once
	nextLook mono.Time // none begins before

	samplings []*sampling // of batches, the oldest first
	sampled   int         // objects that are being looked for
	more      int         // how many are still to be looked for because others were missing

	warned  mono.Time // when an operator was last told that objects are published again too late
	leaving *farewell
	// left: everything was withdrawn, until this node has joined again. This is no copy of its phase
	// (surrogate.Phase): a node that leaves in order to come back soon withdraws nothing.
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

// Outstanding says how many publications are under way, and how many calls wait for one.
func (p *Publisher) Outstanding() (publications, calls int) {
	return len(p.singles) + len(p.batches), len(p.waiters)
}

// OnSelf takes this node's new record. If its generation has gone up, an earlier life of this node
// had a higher one: others hold its records and take them for newer. Then everything is published
// again, above them.
func (p *Publisher) OnSelf(e env.Env, m *env.SelfChanged) {
	p.cfg.Record = m.Record
	node, err := m.Record.Node()
	if err != nil || m.Lease != nil || node.Generation <= p.last.Generation {
		return // a new lease means that this node has become a client or a member, not that it met an earlier life
	}
	p.least = node.Generation
	p.riseTo(pointers.Sequence{Generation: node.Generation})
	var laid []*pointers.Batch
	for _, o := range p.Served.Sorted() {
		if b := o.Batch(); o.Signed() && (len(laid) == 0 || laid[len(laid)-1] != b) {
			laid = append(laid, b)
		}
	}
	for _, b := range laid {
		p.schedule(e, b, p.random(e, p.cfg.GiveUp))
	}
}

// riseTo has the next sequence be above s. The counter never goes down, because batches under way
// are told apart by it.
func (p *Publisher) riseTo(s pointers.Sequence) {
	p.last = pointers.Sequence{Generation: s.Generation, Counter: max(s.Counter, p.last.Counter)}
}

// OnActivated is told when this node has become a member.
func (p *Publisher) OnActivated() { p.left = false }

// Withdrawn reports whether everything was withdrawn because this node leaves, or has left.
func (p *Publisher) Withdrawn() bool { return p.left }
