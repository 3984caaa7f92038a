package placement

import (
	"fmt"
	"maps"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/lease"
	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/pointers"
	"github.com/tapestry-dolr/tapestry/internal/core/window"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Router knows the nodes near this one.
type Router interface {
	Near(key idspace.ID) []idspace.ID
	// Surroundings changes whenever the answers of Near do.
	Surroundings() idspace.ID
}

// Deps are the packages below that a Placer uses.
type Deps struct {
	Router Router
	Tables *surrogate.Tables
	Links  *links.Table
	Store  *pointers.Store
	// Unsure reports whether this node has lost all nodes that it knew, so that its tables do not
	// tell who is a root. Nil: it never has.
	Unsure func() bool
	// Network labels the IP network that a node is in, "" if that is not known. Nil: no network is
	// known.
	Network func(idspace.ID) string
}

// Placer is the machine that keeps pointers in place. See the package comment.
type Placer struct {
	cfg Config
	Deps
	publisher Publisher // nil: none
	own       ownLease
	armed     [timerKinds]mono.Time // when each timer is due, 0 if it is not set

	// Sending.
	holders   []*holder // by identifier
	window    window.Window
	inFlight  int                                // pointers in all flights
	pending   map[*pointers.Pointer]*pendingSend // the first one of each pointer
	removals  []*pendingSend                     // by removeAt; 0 if it was wanted again
	gathering bool                               // what is queued now waits for more of its batch
	portions  int                                // of own batches that were gathered

	unfinished map[idspace.ID][]work // what is left to do for the last message of each neighbor

	// Comparing and confirming.
	indexes   []*printIndex // of branches listed lately, the latest first
	owed      map[ackKey]*owedAck
	expected  []*expectedAck
	unsure    []awaited // their paths end here only because this node has lost all others
	copyWaits []*copyWait
	waitOf    map[*pointers.Pointer]*copyWait // the same, by pointer
	batches   []*arriving                     // being placed, in order
	full      map[fullBranch]mono.Time        // until when each of them counts as right

	// Changes of the tables.
	sweep     sweep
	handOvers []*handOver
	outposts  *idspace.Regions[outpost] // by salted key
	dialed    map[idspace.ID]mono.Time  // outposts, and until when they are dialed
	onward    []pointers.Destination    // memory of the last plan
	frozen    bool                      // pointers stay where they are: this node hands them over to leave, or has left
}

// The timers of this package.
const (
	timerToken    uint8 = iota // this node reveals its next token
	timerHolders               // digests are due, or a deposit was not confirmed
	timerSweep                 // the next portion of a sweep or hand-over
	timerExpire                // pointers run out
	timerRemovals              // placements are to be removed
	timerCheck                 // once a period: have next hops changed?
	timerBatches               // the next portion of an own batch
	timerAcks                  // a neighbor has not acknowledged in time
	timerKinds
)

// pause is the time between two portions of long work.
const pause = 10 * time.Millisecond

// forever is the deadline of what this node serves itself.
const forever = mono.Time(1 << 62)

// New returns a Placer; cfg must be valid.
func New(cfg Config, deps Deps) *Placer {
	return &Placer{
		unfinished: make(map[idspace.ID][]work),
		cfg:        cfg.withDefaults(), Deps: deps, window: window.New(firstWindow, maxWindow),
		pending: make(map[*pointers.Pointer]*pendingSend), waitOf: make(map[*pointers.Pointer]*copyWait),
		full: make(map[fullBranch]mono.Time), owed: make(map[ackKey]*owedAck), outposts: idspace.NewRegions[outpost](cfg.Space), dialed: make(map[idspace.ID]mono.Time),
	}
}

// OnTimer is called with a timer that this machine set.
func (pl *Placer) OnTimer(e env.Env, t env.TimerKey) {
	pl.armed[t.What] = 0
	switch t.What {
	case timerToken:
		pl.onToken(e)
	case timerHolders:
		pl.onHolders(pl.dialing(e))
	case timerSweep:
		pl.onSweep(e)
	case timerExpire:
		pl.onExpire(e)
	case timerRemovals:
		pl.onRemovals(e)
	case timerCheck:
		pl.onCheck(e)
	case timerBatches:
		pl.onBatches(e)
	case timerAcks:
		pl.onAckTimeouts(e)
	default:
		panic(fmt.Sprintf("placement: timer %d is not of this package", t.What))
	}
	pl.flush(e)
}

// arm sets a timer unless it is set for an earlier time already.
func (pl *Placer) arm(e env.Env, what uint8, at mono.Time) {
	at = max(at, e.Now())
	if set := pl.armed[what]; set != 0 && set <= at {
		return
	}
	pl.armed[what] = at
	e.SetTimer(env.TimerKey{Machine: env.Placement, What: what}, at.Sub(e.Now()))
}

// onCheck looks for changed next hops, and frees memory that is not needed any more.
func (pl *Placer) onCheck(e env.Env) {
	pl.sweepIfChanged(e)
	pl.armCheck(e)
	pl.indexes = nil
	maps.DeleteFunc(pl.full, func(_ fullBranch, until mono.Time) bool { return until <= e.Now() })
	pl.forgetOutposts(e.Now())
	if len(pl.pending) == 0 { // a map keeps the memory of all that it ever had
		pl.pending = make(map[*pointers.Pointer]*pendingSend)
	}
}

// armCheck has onCheck called once a period while there are pointers.
func (pl *Placer) armCheck(e env.Env) {
	if pl.Store.Len() > 0 {
		pl.arm(e, timerCheck, e.Now().Add(lease.Period))
	}
}

// onExpire removes pointers whose servers no token has spoken for.
func (pl *Placer) onExpire(e env.Env) {
	gone, off := pl.Store.Expire(e.Now(), swept)
	for _, p := range gone {
		e.Emit(&env.Removed{GUID: p.GUID(), Server: p.Server.ID, Why: "expired"})
	}
	for _, l := range off {
		pl.leavePath(e, pathOf(l))
	}
	pl.armExpiry(e, pause)
}

// armExpiry has onExpire called when the next pointer runs out, but not within wait.
func (pl *Placer) armExpiry(e env.Env, wait time.Duration) {
	if at, ok := pl.Store.NextExpiry(); ok && at < forever {
		pl.arm(e, timerExpire, max(at, e.Now().Add(wait)))
	}
}

// OnSelf takes this node's new record, and sends it to all neighbors that hold pointers to it, so
// that nobody who finds these dials old addresses.
func (pl *Placer) OnSelf(e env.Env, m *env.SelfChanged) {
	pl.cfg.Record = m.Record
	if m.Lease != nil {
		pl.cfg.Lease, pl.own.began = m.Lease, 0
	}
	if sv := pl.Store.Server(wire.ServerRefTo(pl.cfg.Self)); sv != nil {
		pl.sendRecord(e, pl.ownServer(e), idspace.ID{})
		pl.armToken(e)
	}
}
