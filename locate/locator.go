package locate

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/absence"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/core/vicinity"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// Router is the part of routing.Router that a Locator uses.
type Router interface {
	Route(e env.Env, m *wire.Routed)
	RouteVia(e env.Env, m *wire.Routed, first idspace.ID)
	Near(key idspace.ID) []idspace.ID
	Answer(e env.Env, request *wire.Routed, body []byte, why wire.Refusal)
	RetryAfter(e env.Env) time.Duration
	HasRoom(e env.Env) bool
}

// Links provides the RTTs to neighbors, and the network coordinates of this node and its neighbors.
type Links interface {
	RTT(id idspace.ID) (time.Duration, bool)
	Heard(id idspace.ID) (at mono.Time, ok bool)
	Coord() []byte
	Where(id idspace.ID) wire.Coord
}

// Deps holds the dependencies of a Locator.
type Deps struct {
	Router    Router
	Links     Links
	Store     *pointers.Store
	Placement Placement
	Directory Directory
	View      *vicinity.View
	Absence   *absence.Ledger // if nil, the Locator knows only of merges

	// Deprecated: Vicinity is ignored. Set View.
	Vicinity Vicinity
}

// Vicinity describes this node's place in the overlay, for the plans of lookups.
//
// Deprecated: A Locator reads Deps.View.
type Vicinity interface {
	// AllWithin reports whether no neighbor is farther away than rtt.
	AllWithin(rtt time.Duration) bool
	// IsRoot reports whether this node is the root of key.
	IsRoot(key idspace.ID) bool
}

// Placement is notified of the lookups that this node sees:
//   - Asked receives a server that was returned to a requester, so that the server's liveness can
//     be checked.
//   - Sought receives the object being looked up. If this node served the object before a restart,
//     it can then republish the object early.
type Placement interface {
	Asked(e env.Env, sv *pointers.Server)
	Sought(e env.Env, key pointers.Key)
}

// Locator is the state machine that runs lookups and answers those of other nodes. See the package
// comment.
type Locator struct {
	cfg Config
	Deps
	witness witness

	lookups map[env.Call]*lookup
	queries map[env.Call]query       // queries in flight to roots and near nodes
	probes  map[idspace.ID][]*lookup // lookups awaiting an RTT probe of each server, oldest first

	iterating        int                         // number of running iterative lookups
	iterativeQueries map[env.Call]iterativeQuery // queries in flight of the iterative lookups
	tasks            map[env.Call]func(env.Env)  // running audits and neighbor searches; see startTask

	dead            []death       // neighbors that died within GiveUp, oldest first; at most maxDead
	replyTime       time.Duration // smoothed time until a root replies; see limitDeferral
	remoteReplyTime time.Duration // like replyTime, without this node's own replies; 0 at first
	remoteSamples   int           // in remoteReplyTime, up to replyTimeWindow
}

var _ routing.Upcall = (*Locator)(nil)

// query identifies the lookup and the root to which a routed call belongs.
type query struct {
	lookup *lookup
	salt   int
	known  knownReplicas
	near   bool     // not sent to a root, so an empty reply does not count toward "absent"
	holder bool     // sent to the holder that the plan has chosen
	site   bool     // sent to the site node
	probed *replica // sent to this server, to see whether it is alive
}

// replica is a server found by a lookup.
type replica struct {
	env.Replica
	pointer      *wire.SignedRecord // a batch record that is known to include the object
	sequence     pointers.Sequence
	node         *wire.NodeRecord
	reportedDead bool // one of the server's neighbors has reported it dead
	match        int  // number of leading zone labels shared with the requested zone
	isNeighbor   bool // the server is a neighbor with a known link RTT
	linked       bool // the server is a neighbor and is not suspected of failure
	probing      bool // an RTT probe is in flight
	verified     bool // the RTT probe succeeded
	unreachable  bool // this node cannot reach the server directly
	dead         bool // no other node has reached it either
	streamed     bool // already streamed to the caller
}

// The Locator's timers. TimerKey.N is the call number of the lookup, or, for timerRetry and
// timerStep, of the query.
const (
	timerDeadline uint8 = iota
	timerReplies        // the lookup has waited long enough for further replies
	timerProbe
	timerRetry
	timerStep
	timerDeferral
	timerPage
	timerSite
	timerLastRoots
	timerPostponed
)

// New returns a Locator; cfg must be valid.
func New(cfg Config, deps Deps) *Locator {
	cfg = cfg.withDefaults()
	if deps.Absence == nil {
		deps.Absence = absence.New(absence.Config{Space: cfg.Space, Self: cfg.Self})
	}
	l := &Locator{
		cfg:     cfg,
		Deps:    deps,
		lookups: make(map[env.Call]*lookup),
		queries: make(map[env.Call]query),
		probes:  make(map[idspace.ID][]*lookup),

		iterativeQueries: make(map[env.Call]iterativeQuery),
		tasks:            make(map[env.Call]func(env.Env)),
	}
	l.witness = witness{cfg: &l.cfg, directory: deps.Directory, view: deps.View, rootDoubt: l.rootDoubt}
	return l
}

// OnStrangers handles the discovery of nodes of another overlay, with which this overlay will
// merge. During the merge, keys get new roots immediately, but the pointers reach those roots
// later. Until s.Until, lookups therefore report "unknown" instead of "absent".
func (l *Locator) OnStrangers(s *env.Strangers) { l.Absence.OnMerge(s.Until) }

// Outstanding returns the numbers of running lookups, queries in flight, and servers being probed.
func (l *Locator) Outstanding() (asks, calls, probes int) {
	return l.running(), len(l.queries) + len(l.iterativeQueries), len(l.probes)
}

// running returns the number of running object lookups, audits and neighbor searches. Config.Asks
// limits this total.
func (l *Locator) running() int { return len(l.lookups) + len(l.tasks) }

// startTask registers an audit or a neighbor search, and returns a request with a new call number
// and the default deadline. onDeadline is called at that deadline, unless endTask is called first.
func (l *Locator) startTask(e env.Env, onDeadline func(env.Env)) *env.LocateRequest {
	request := &env.LocateRequest{Call: env.Call(e.Rand().Uint64()), Deadline: e.Now().Add(l.cfg.GiveUp)}
	l.tasks[request.Call] = onDeadline
	l.setTimer(e, timerDeadline, request.Call, request.Deadline)
	return request
}

// endTask unregisters a task and stops its deadline timer.
func (l *Locator) endTask(e env.Env, call env.Call) {
	delete(l.tasks, call)
	l.stopTimer(e, timerDeadline, call)
}

func (l *Locator) setTimer(e env.Env, what uint8, call env.Call, at mono.Time) {
	e.SetTimer(env.TimerKey{Machine: env.Locate, What: what, N: uint64(call)}, max(at.Sub(e.Now()), 0))
}

func (l *Locator) stopTimer(e env.Env, what uint8, call env.Call) {
	e.StopTimer(env.TimerKey{Machine: env.Locate, What: what, N: uint64(call)})
}
