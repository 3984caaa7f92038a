package placement

import (
	"fmt"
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
	Features(id idspace.ID) wire.Feature
}

// understands reports whether a node has the features f. peers may be nil.
func understands(peers Peers, id idspace.ID, f wire.Feature) bool {
	return peers != nil && peers.Features(id)&f == f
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
	// Peers may be nil, in which case no node has optional features.
	Peers Peers
	// Tiers returns the neighbors in each RTT tier of Router.Near. It is needed only for own runs.
	Tiers func() [][]idspace.ID
}

// Placer is the state machine that keeps pointers at the right nodes. See the package
// documentation.
type Placer struct {
	cfg Config
	Deps
	publisher    Publisher    // may be nil
	runPublisher RunPublisher // needed only for own runs
	runs         runs
	own          ownLease
	armed        [timerKinds]mono.Time // due time of each timer; 0 if not set

	// State for sending pointers.
	holders         []*holder // sorted by peer ID
	window          window.Window
	inFlight        int                                // sum of flight.shared over all holders
	pending         map[*pointers.Pointer]*pendingSend // head of each pointer's list of pending sends
	removals        []*pendingSend                     // scheduled removals, oldest first; canceled if removeAt is 0
	coalescing      bool                               // hold back queued pointers until more of the batch is stored
	coalescedChunks int                                // chunks of own batches awaiting a send

	// unfinished holds the remaining work for messages that are processed in chunks, by sender.
	unfinished map[idspace.ID][]chunkedTask

	// State for digest comparison and acknowledgements.
	indexes  []*fingerprintIndex // cache, most recently used first
	owed     map[ackKey]*owedAck
	expected []*expectedAck
	// deferredAcks are pointers that this node cannot acknowledge yet: it appears to be their root
	// only because it is isolated.
	deferredAcks []ackItem
	copyWaits    []*copyWait
	copyWaitOf   map[*pointers.Pointer]*copyWait // index into copyWaits
	batches      []*incomingDeposit              // own batches that are being placed, oldest first
	// full lists the incoming branches on which a store limit refused a pointer. Until the given time,
	// this node pretends that their digests match (see full.go).
	full map[fullBranch]mono.Time

	// State for reacting to routing table changes.
	sweep          sweep
	handOvers      []*handOver
	directReplicas *idspace.Regions[directReplicaSet] // by salted key or key prefix
	dialUntil      map[idspace.ID]mono.Time           // until when each direct replica may be dialed
	onward         []pointers.Destination             // scratch buffer of planOf
	// frozen is set while this node is leaving or has left. Routing table changes then no longer move
	// pointers.
	frozen bool
}

// Timers of the Placer.
const (
	timerToken    uint8 = iota // reveal this node's next lease token
	timerHolders               // send due digests, retry confirmation requests
	timerSweep                 // process the next chunk of a sweep or hand-over
	timerExpire                // remove expired pointers
	timerRemovals              // remove pointers from former holders
	timerCheck                 // check once per lease period for changed next hops
	timerBatches               // place the next chunk of an own batch
	timerAcks                  // time out acknowledgements
	timerRuns                  // reconcile the runs that are due
	timerPlans                 // recompute the plans for runs
	timerKinds
)

// chunkDelay is the delay between two chunks of a sweep, hand-over or expiry.
const chunkDelay = 10 * time.Millisecond

// forever is a time that is never reached. It is the deadline of this node's own pointers.
const forever = mono.Time(1 << 62)

// New returns a Placer. cfg must be valid.
func New(cfg Config, deps Deps) *Placer {
	return &Placer{
		runs: runs{
			states: make(map[*pointers.Run]*runState), offers: make(map[uint64]*offer), catalogs: make(map[idspace.ID]*heldCatalog),
			relayed: make(map[*saltState]pointers.Slice),
		},
		unfinished: make(map[idspace.ID][]chunkedTask),
		cfg:        cfg.withDefaults(), Deps: deps, window: window.New(initialWindow, maxWindow),
		pending: make(map[*pointers.Pointer]*pendingSend), copyWaitOf: make(map[*pointers.Pointer]*copyWait),
		full: make(map[fullBranch]mono.Time), owed: make(map[ackKey]*owedAck), directReplicas: idspace.NewRegions[directReplicaSet](cfg.Space), dialUntil: make(map[idspace.ID]mono.Time),
	}
}

// OnTimer handles the expiry of one of the Placer's timers.
func (pl *Placer) OnTimer(e env.Env, t env.TimerKey) {
	pl.fired(t.What)
	switch t.What {
	case timerToken:
		pl.onToken(e)
	case timerHolders:
		dialing := pl.withDialing(e)
		pl.onHolders(dialing)
		pl.endHandOvers(dialing)
		pl.endCopyWaits(dialing)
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
	case timerRuns:
		pl.onRuns(e)
		pl.endHandOvers(e)
	case timerPlans:
		pl.replan(e)
	default:
		panic(fmt.Sprintf("placement: unknown timer %d", t.What))
	}
	pl.flush(e)
}

// arm sets a timer to fire at the given time, unless it is already set to fire earlier.
func (pl *Placer) arm(e env.Env, what uint8, at mono.Time) {
	at = max(at, e.Now())
	if set := pl.armed[what]; set != 0 && set <= at {
		return
	}
	pl.armed[what] = at
	e.SetTimer(env.TimerKey{Machine: env.Placement, What: what}, at.Sub(e.Now()))
}

func (pl *Placer) fired(what uint8) { pl.armed[what] = 0 }

// onCheck runs once per lease period. If next hops have changed, it starts a sweep to move the
// pointers. It also frees caches and expired entries.
func (pl *Placer) onCheck(e env.Env) {
	pl.sweepIfChanged(e)
	pl.armCheck(e)
	pl.clearIndexes()
	pl.clearTries()
	pl.clearRelayed()
	pl.expireFull(e)
	if pl.expireDirectReplicas(e.Now()) {
		pl.invalidatePlans()
	}
	pl.shrinkPending()
}

// armCheck schedules the next onCheck if the store holds any pointers.
func (pl *Placer) armCheck(e env.Env) {
	if pl.Store.Len()+pl.Store.NumRuns() > 0 {
		pl.arm(e, timerCheck, e.Now().Add(lease.Period))
	}
}

// onExpire removes a chunk of the pointers whose lease token or record has expired.
func (pl *Placer) onExpire(e env.Env) {
	gone, off := pl.Store.Expire(e.Now(), sweepChunkSize)
	for _, p := range gone {
		e.Emit(&env.Removed{GUID: p.GUID(), Server: p.Server.ID, Why: "expired"})
	}
	for _, l := range off {
		pl.leavePath(e, pathOf(l))
	}
	pl.armExpiry(e, chunkDelay)
}

// armExpiry schedules onExpire for the next expiry in the store, but at least wait from now.
func (pl *Placer) armExpiry(e env.Env, wait time.Duration) {
	if at, ok := pl.Store.NextExpiry(); ok && at < forever {
		pl.arm(e, timerExpire, max(at, e.Now().Add(wait)))
	}
}

// OnSelf installs this node's new node record. It sends the record to all neighbors that hold
// pointers to this node, so that lookups do not return stale addresses.
func (pl *Placer) OnSelf(e env.Env, m *env.SelfChanged) {
	pl.onSelf(e, m)
}

// onSelf replaces this node's record, and its lease if m has one.
func (pl *Placer) onSelf(e env.Env, m *env.SelfChanged) {
	pl.cfg.Record = m.Record
	if m.Lease != nil {
		pl.restartLease(m.Lease)
	}
	if sv := pl.Store.Server(wire.ServerRefTo(pl.cfg.Self)); sv != nil {
		pl.sendRecord(e, pl.ownServer(e), idspace.ID{})
		pl.armToken(e)
	}
}
