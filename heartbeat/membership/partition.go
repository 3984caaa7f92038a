package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/defaults"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

const (
	eagerProbeWindow = time.Minute      // see PartitionConfig.Eager
	maxLost          = 20               // failed neighbors to remember
	lostTTL          = 90 * time.Minute // how long each is remembered
	// deathTTL is how long this node ignores peers' reports that a dead neighbor is alive. After this
	// time the peers have detected the failure too, so a new report suggests that the neighbor was
	// only briefly unreachable.
	deathTTL = time.Minute
	// isolationTimeout is how long a node that has lost all its neighbors waits for one before it
	// answers as root again.
	isolationTimeout = time.Minute
	// mergeWindowLength is how long this node reports no object as absent after discovering another
	// overlay. It equals the deadline of a request.
	mergeWindowLength = absence.MoveTime
)

// PartitionConfig configures the detection and healing of partitions (Bamboo; FreePastry;
// docs/protocol/membership.md §5.10).
type PartitionConfig struct {
	// Period is the mean interval between self-probes, the requests that a node routes to its own ID
	// to detect a partition. The interval is four times as long when nothing suggests a partition: the
	// neighbor map is stable, no neighbor failed recently, and the overlay is larger than the leaf
	// set. The default is 60 s.
	Period time.Duration
	// Eager is a shorter interval that replaces Period while this node is isolated. It also applies
	// for eagerProbeWindow after this node has founded an overlay or discovered another one. It
	// does not apply after a normal join, because the join request acts as a self-probe. The default
	// is 5 s.
	Eager time.Duration
}

func (c *PartitionConfig) settings() []defaults.Setting {
	return []defaults.Setting{
		defaults.Of("Partition.Period", &c.Period, time.Minute),
		defaults.Of("Partition.Eager", &c.Eager, 5*time.Second),
	}
}

// partitionHealer detects partitions and merges the parts again. Table exchanges cannot detect a
// partition, because they use only existing links. So this node periodically sends a self-probe: it
// asks a seed or a recently lost neighbor to route a request to this node's own ID. If the request
// arrives here, both nodes are in the same overlay. If another node answers as root, that node is
// in another overlay, or in a part that considers this node dead.
//
// Invariants: except for probeStranger, only the reply to the latest self-probe counts; at most
// maxSeeds seeds and maxLost lost neighbors are kept.
type partitionHealer struct {
	nodeState
	cfg               PartitionConfig
	router            *routing.Router
	neighbors         *neighborTables
	candidates        *probeQueue
	doubts            *rootDoubts
	absence           *absence.Ledger
	scheduleExchanges func(env.Env)

	merge *mergeWindow // while open, no object is reported absent
	seeds []idspace.ID
	added []idspace.ID // the new seeds through which no self-probe has been tried
	lost  lostList

	postponed   bool       // the next self-probe was delayed by idleFactor
	candidate   idspace.ID // intended first hop, while its liveness is checked; else zero
	call        uint64     // call ID of the self-probe in flight
	sent        mono.Time  // when the last self-probe was sent
	viaNeighbor bool       // the self-probe's first hop was a neighbor
	withoutSelf bool       // the self-probe excludes this node from routing

	unconfirmed   []*wire.SignedRecord // nodes that may be in another overlay; see probeNeighborID
	strangerCalls []uint64             // of the latest calls of probeStranger that have had no reply
	strangersPaid mono.Time            // when the calls of probeStranger so far are within its rate

	overlayFoundAt mono.Time // when a self-probe last found another overlay
	eagerUntil     mono.Time // until this time, self-probes use the interval cfg.Eager
}

var _ routing.Upcall = (*partitionHealer)(nil)

// onSeeds replaces the list of seeds. A member that has gained a seed or has no neighbors schedules
// an early self-probe, which in a small overlay prefers the new seeds.
func (p *partitionHealer) onSeeds(e env.Env, s *env.Seeds) {
	known := p.seeds
	p.setSeeds(s.IDs)
	added := slices.DeleteFunc(slices.Clone(p.seeds), func(id idspace.ID) bool { return slices.Contains(known, id) })
	if p.isActive() && (len(added) > 0 || p.neighbors.isEmpty()) {
		p.added = slices.DeleteFunc(append(p.added, added...), func(id idspace.ID) bool { return !slices.Contains(p.seeds, id) })
		p.probeIn(e, p.cfg.Eager/2)
	}
}

// onReachable probes a lost neighbor or a seed that the host has just reached, and routes a
// self-probe through it. A client asks it to become a router.
func (p *partitionHealer) onReachable(e env.Env, r *env.Reachable) {
	if i := slices.IndexFunc(p.lost, func(n lostNode) bool { return n.id == r.Peer }); i >= 0 {
		p.restoreRecord(e, &p.lost[i])
	}
	switch p.tables.Phase {
	case surrogate.Active:
		p.candidate, p.call = r.Peer, 0
		p.known.clearGone(r.Peer, e.Now())
		p.known.clearUnlinked(r.Peer)
		p.candidates.consider(e, r.Peer)
		if !p.candidates.isProbing(r.Peer) {
			p.candidates.probe(e, r.Peer, wire.Use_USE_NONE)
		}
	case surrogate.Client:
		if !p.candidates.isProbing(r.Peer) && p.tables.Map.Len() < routers && !p.tables.Map.Has(r.Peer) {
			p.candidates.probe(e, r.Peer, wire.Use_USE_SOLE)
		}
	}
}

// maxSeeds limits the number of seeds kept for self-probes.
const maxSeeds = 64

func (p *partitionHealer) setSeeds(seeds []idspace.ID) {
	p.seeds = deleteID(slices.Clone(seeds), p.tables.Self)
	p.seeds = p.seeds[:min(len(p.seeds), maxSeeds)]
}

// begin schedules the first self-probe after this node has become a member. The founder of an
// overlay probes more often at first, because another node may have founded one too.
func (p *partitionHealer) begin(e env.Env) {
	if p.neighbors.isEmpty() {
		p.eagerUntil = e.Now().Add(eagerProbeWindow)
	}
	p.schedule(e)
}

// isEager reports whether the search for other nodes uses the interval cfg.Eager.
func (p *partitionHealer) isEager(now mono.Time) bool { return now < p.eagerUntil }

// idleFactor multiplies the self-probe interval when nothing suggests a partition.
const idleFactor = 4

func (p *partitionHealer) schedule(e env.Env) {
	period := p.cfg.Period
	switch {
	case p.doubts.has(doubtIsolated) || p.isEager(e.Now()):
		period = p.cfg.Eager
	case len(p.lost) == 0 && p.neighbors.mapIsStable(e) && !p.tables.Leaves.Wraps():
		period *= idleFactor // in a large, stable overlay, other nodes' probes suffice
	}
	p.probeIn(e, period)
}

// probeIn schedules the next self-probe after the given delay, with jitter.
func (p *partitionHealer) probeIn(e env.Env, in time.Duration) {
	p.postponed = in > p.cfg.Period
	e.SetTimer(timerKey(timerProbe), env.Jitter(e, in))
}

// startProbe begins a self-probe, which checks for a partition. It chooses a seed and checks
// that it is alive. Once the seed has responded, onProbeResult sends the self-probe.
func (p *partitionHealer) startProbe(e env.Env) {
	if !p.isActive() {
		return
	}
	p.schedule(e)
	if p.candidates.isProbing(p.candidate) {
		return
	}
	p.lost.expire(e.Now(), lostTTL)
	seeds := slices.DeleteFunc(slices.Clone(p.seeds), func(id idspace.ID) bool { return !affordable(e, id) })
	if len(seeds) == 0 {
		return
	}
	p.added = slices.DeleteFunc(p.added, p.knows)
	strangers := slices.DeleteFunc(slices.Clone(seeds), func(id idspace.ID) bool { return !slices.Contains(p.added, id) })
	if !p.tables.Leaves.Wraps() { // In a large overlay, most seeds are no neighbors anyway.
		strangers = nil
	}
	if len(strangers) > 0 {
		seeds = strangers
	}
	if len(strangers) > 1 {
		p.probeIn(e, p.cfg.Eager)
	}
	p.candidate, p.call = seeds[e.Rand().IntN(len(seeds))], 0
	p.added = deleteID(p.added, p.candidate)
	if !p.candidates.isProbing(p.candidate) {
		p.candidates.measure(e, p.candidate)
	}
}

// restoreRecord puts a lost node's record back into the directory if it was evicted.
func (p *partitionHealer) restoreRecord(e env.Env, n *lostNode) {
	if p.known.find(n.id) == nil {
		_, _ = p.candidates.note(e, n.record) // the record was validated when first received
		p.known.markGone(n.id, e.Now().Add(deathTTL))
	}
}

// onProbeResult is called with every liveness probe result. If v shows that the intended first hop
// of a self-probe is alive, it sends the self-probe. It returns true if the liveness probe had no
// other purpose, so that the caller need not handle v further.
func (p *partitionHealer) onProbeResult(e env.Env, v *env.Verdict, use wire.Use) bool {
	if v.Alive {
		p.known.clearGone(v.Peer, e.Now())
	}
	if v.Peer != p.candidate || !p.isActive() {
		return false
	}
	p.candidate = idspace.ID{}
	if !v.Alive {
		return use == wire.Use_USE_NONE
	}
	p.lost.drop(v.Peer)
	p.probeOwnID(e, v.Peer)
	if use != wire.Use_USE_NONE {
		return false
	}
	p.candidates.consider(e, v.Peer)
	return true
}
