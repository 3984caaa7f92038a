package locate

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
)

// Router is what a Locator asks of routing.
type Router interface {
	Route(e env.Env, m *wire.Routed)
	RouteVia(e env.Env, m *wire.Routed, first idspace.ID)
	Near(key idspace.ID) []idspace.ID
	Answer(e env.Env, request *wire.Routed, body []byte, why wire.Refusal)
	RetryAfter(e env.Env) time.Duration
	HasRoom(e env.Env) bool
}

// Links has the round trips to neighbors, and the network coordinates of this node and of them.
type Links interface {
	RTT(id idspace.ID) (time.Duration, bool)
	Heard(id idspace.ID) (at mono.Time, ok bool)
	Coord() []byte
	Where(id idspace.ID) wire.Coord
}

// Deps are what a Locator uses of the packages below.
type Deps struct {
	Router    Router
	Links     Links
	Store     *pointers.Store
	Placement Placement
	Directory Directory
}

// Placement keeps pointers where they belong. It is told which servers and objects are asked for:
// it probes the former, and publishes the latter early after a restart.
type Placement interface {
	Asked(e env.Env, sv *pointers.Server)
	Sought(e env.Env, key pointers.Key)
}

// Locator is the machine. See the package comment.
type Locator struct {
	cfg Config
	Deps

	asks   map[env.Call]*ask
	calls  map[env.Call]question // the routed calls under way
	probes map[idspace.ID][]*ask // the searches that wait for a node to be measured, in order

	walking   int       // searches that go on as walks
	dead      []death   // neighbors that died within GiveUp, at most maxDead, the latest last
	strangers mono.Time // until then two overlays are merging, and no object counts as absent
}

var _ routing.Upcall = (*Locator)(nil)

// ask is a search under way.
type ask struct {
	env.LocateRequest
	key     pointers.Key
	roots   []root     // per salt
	found   []*replica // each server once, in the order of answers
	phase   phase
	waiting int          // measurements still to come
	near    []env.Call   // questions to near nodes
	beside  []env.Way    // paths to the near nodes that have answered
	silent  env.Silent   // a server that was found and did not answer
	dead    []idspace.ID // all such servers
	denied  bool         // a node that is likely a root has no pointer
	walk    *walk        // nil until this node asks one node after another
	purpose purpose
	survey  *env.Survey // nil: it is none

	gone map[idspace.ID]pointers.Sequence // servers that have withdrawn the object, if Fresh
}

func (a *ask) zone() zone { return zone{a.Zone, a.Local} }

// purpose is what a search is for.
type purpose uint8

const (
	toFind   purpose = iota // the servers of an object
	toSurvey                // where this node's own pointer to an object is
	toSettle                // the nodes next to this one on the ring
)

type phase uint8

const (
	racing    phase = iota // nothing found yet
	gathering              // something was found: wait a moment for nearer servers
	measuring
	over
)

// root is what is known of the root of one salted key.
type root struct {
	calls    []env.Call // the latest Tries questions to it: late answers count
	tries    int
	answered bool
	by       idspace.ID // who has answered
	itself   bool       // only it may answer: a node on the way knew only servers that do not count
	turned   bool       // links had no room for the latest question
	empty    bool       // it has no pointer to a server that counts: a vote for "absent"
	unsure   bool       // it answered the latest question with "cannot tell"
	own      bool       // it is this node
	silent   env.Silent
	way      env.Way
	// named lists the servers in its answer, with those that have withdrawn the object, if there was
	// no room for more.
	named []idspace.ID
}

// question is what a routed call asks.
type question struct {
	ask  *ask
	salt int
	near bool       // it went to a near node, whose answer is no vote
	stop idspace.ID // it went to this node on a walk
}

// replica is a server found.
type replica struct {
	env.Replica
	sequence pointers.Sequence
	node     *wire.NodeRecord
	doubted  bool // a neighbor of its has reported it dead
	match    int  // labels that its zone shares with the wanted one
	met      bool // it is a neighbor, and was measured before
	linked   bool // it is a neighbor, and not suspected
	probed   bool // it is being measured
	dead     bool // it did not answer the probe
	told     bool // the caller has it already
}

// The timers of this package. N is the call of the search, or of the routed question.
const (
	timerDeadline uint8 = iota
	timerGather
	timerProbe
	timerRetry
	timerStep
)

// New returns a Locator; cfg must be valid.
func New(cfg Config, deps Deps) *Locator {
	cfg = cfg.withDefaults()
	return &Locator{
		cfg:    cfg,
		Deps:   deps,
		asks:   make(map[env.Call]*ask),
		calls:  make(map[env.Call]question),
		probes: make(map[idspace.ID][]*ask),
	}
}

// OnStrangers has this node answer "unknown" instead of "absent" for a while, because two overlays
// are merging: the roots of objects move at once, their pointers later.
func (l *Locator) OnStrangers(s *env.Strangers) { l.strangers = max(l.strangers, s.Until) }

// Outstanding says how many searches and questions are under way, and how many nodes are being
// measured.
func (l *Locator) Outstanding() (asks, calls, probes int) {
	return len(l.asks), len(l.calls), len(l.probes)
}

func (l *Locator) setTimer(e env.Env, what uint8, call env.Call, at mono.Time) {
	e.SetTimer(env.TimerKey{Machine: env.Locate, What: what, N: uint64(call)}, max(at.Sub(e.Now()), 0))
}

func (l *Locator) stopTimer(e env.Env, what uint8, call env.Call) {
	e.StopTimer(env.TimerKey{Machine: env.Locate, What: what, N: uint64(call)})
}
