package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/setting"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// PartitionConfig says how overlays that have lost each other find each other again (Bamboo;
// FreePastry; docs/protocol/membership.md §5.10).
type PartitionConfig struct {
	// Period is the mean time between two probes for this node's own ID. It is four times that
	// while the map does not change and no neighbor was lost, if the overlay is larger than the
	// leaf set. If zero, 60 s.
	Period time.Duration
	// Eager is that time while this node is lonely, and for EagerFor after it has founded an
	// overlay or met strangers. Any other join was such a probe itself. If zero, 5 s and one
	// minute.
	Eager, EagerFor time.Duration
	// Lost is how many neighbors found dead are remembered, LostFor for how long. If zero, 20 and
	// 90 min.
	Lost    int
	LostFor time.Duration
	// Buried is how long it does not matter that others name a neighbor found dead. After that
	// time others know of its death too. If they still name it, it may only have been cut off for
	// a moment. If zero, 1 min.
	Buried time.Duration
	// Alone is how long a node that has lost all neighbors waits for one of them before it
	// answers as root again. If zero, 60 s.
	Alone time.Duration
	// Doubt is for how long after strangers were met this node says of no object that it is
	// absent. If zero, 10 s: the deadline of a request.
	Doubt time.Duration
}

func (c *PartitionConfig) settings() []setting.Setting {
	return []setting.Setting{
		setting.Of("Partition.Period", &c.Period, time.Minute),
		setting.Of("Partition.Eager", &c.Eager, 5*time.Second),
		setting.Of("Partition.EagerFor", &c.EagerFor, time.Minute),
		setting.Of("Partition.Lost", &c.Lost, 20),
		setting.Of("Partition.LostFor", &c.LostFor, 90*time.Minute),
		setting.Of("Partition.Buried", &c.Buried, time.Minute),
		setting.Of("Partition.Alone", &c.Alone, time.Minute),
		setting.Of("Partition.Doubt", &c.Doubt, 10*time.Second),
	}
}

// partitionHealer looks for the other parts of an overlay that has come apart. Exchanges go along
// links, so they never notice that. From time to time this node asks a seed, or a neighbor lost
// lately, to route a request to this node's own ID. If the request comes back here, all is well.
// If another node takes itself for the root, that node belongs to another overlay, or to a part
// that has found this node dead.
type partitionHealer struct {
	m     *Member
	cfg   PartitionConfig
	seeds []idspace.ID
	lost  lostList

	turn        int        // probes so far
	postponed   bool       // the next probe is late because there is nothing to look for
	candidate   idspace.ID // the request goes through it once it has answered a probe; zero if none
	call        uint64     // of the request that is on its way
	sent        mono.Time  // when the request left
	viaNeighbor bool       // the request went through a neighbor
	withoutSelf bool       // the request is routed as if this node did not exist

	unconfirmed []*wire.SignedRecord // records of possible strangers, see askForNeighbor

	strangersMet mono.Time // when a request last reached another overlay
	eagerUntil   mono.Time // until then this node looks for others every Eager

	lonely bool       // this node has lost all its neighbors
	doubt  mergeDoubt // whether absent objects are absent
}

var _ routing.Upcall = (*partitionHealer)(nil)

func newPartition(m *Member, cfg PartitionConfig) *partitionHealer {
	return &partitionHealer{m: m, cfg: cfg}
}

// SelfProbes serves requests of the kind BODY_SELF_PROBE.
func (m *Member) SelfProbes() routing.Upcall { return m.partition }

// OnSeeds takes a new list of seeds. A member probes soon if one of them is new or if it has lost
// all its neighbors. A joining node asks them next.
func (m *Member) OnSeeds(e env.Env, s *env.Seeds) {
	p := m.partition
	known := p.seeds
	p.setSeeds(s.IDs)
	news := slices.ContainsFunc(p.seeds, func(id idspace.ID) bool { return !slices.Contains(known, id) })
	if m.tables.Phase == surrogate.Joining {
		m.joinByMore(s)
	}
	if m.tables.Phase == surrogate.Client && p.hasNoNeighbors() {
		m.findRouters(e)
	}
	if m.tables.Phase == surrogate.Active && (news || p.hasNoNeighbors()) {
		p.probeIn(e, p.cfg.Eager/2)
	}
}

// maxSeeds bounds the seeds that are remembered.
const maxSeeds = 64

func (p *partitionHealer) setSeeds(seeds []idspace.ID) {
	p.seeds = slices.DeleteFunc(slices.Clone(seeds), func(id idspace.ID) bool { return id == p.m.tables.Self })
	p.seeds = p.seeds[:min(len(p.seeds), maxSeeds)]
}

// begin sets the first timer when this node has become a member. A node that founds an overlay
// looks eagerly: others may have done the same.
func (p *partitionHealer) begin(e env.Env) {
	if p.hasNoNeighbors() {
		p.eagerUntil = e.Now().Add(p.cfg.EagerFor)
	}
	p.schedule(e)
}

// rarely is how many times longer a node waits for its next probe when there is nothing to look
// for.
const rarely = 4

func (p *partitionHealer) schedule(e env.Env) {
	period := p.cfg.Period
	switch {
	case p.lonely || e.Now() < p.eagerUntil:
		period = p.cfg.Eager
	case len(p.lost) == 0 && p.m.mapIsCalm(e) && !p.m.tables.Leaves.Wraps():
		period *= rarely // many others do this too, and no neighbor is lost
	}
	p.probeIn(e, period)
}

// probeIn schedules the next probe after about the given time.
func (p *partitionHealer) probeIn(e env.Env, in time.Duration) {
	p.postponed = in > p.cfg.Period
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: timerProbe}, env.Jitter(e, in))
}

// startProbe begins the next probe, through a seed and through a lost node in turn.
func (p *partitionHealer) startProbe(e env.Env) {
	if p.m.tables.Phase != surrogate.Active {
		return
	}
	p.schedule(e)
	if _, waiting := p.m.gate.probing[p.candidate]; waiting {
		return
	}
	p.lost.expire(e.Now(), p.cfg.LostFor)
	p.turn++
	p.candidate, p.call = p.choose(e), 0
	if p.candidate.IsZero() {
		return
	}
	if _, busy := p.m.gate.probing[p.candidate]; !busy {
		p.m.probe(e, p.candidate, wire.Use_USE_NONE)
	}
}

// maxPutOff bounds how often the time doubles until a lost node is looked for again.
const maxPutOff = 3

// choose returns the node through which to probe, zero if there is none.
func (p *partitionHealer) choose(e env.Env) idspace.ID {
	n := p.lost.next()
	if n != nil && n.due <= e.Now() && (p.turn%2 == 1 || len(p.seeds) == 0) {
		n.due = e.Now().Add(p.cfg.Period << min(n.tries, maxPutOff))
		if p.lonely {
			n.due = e.Now()
		}
		n.tries++
		p.restoreRecord(e, n)
		return n.id
	}
	if len(p.seeds) > 0 {
		return p.seeds[e.Rand().IntN(len(p.seeds))]
	}
	return idspace.ID{}
}

// restoreRecord writes a lost node into the directory again, which may have forgotten it.
func (p *partitionHealer) restoreRecord(e env.Env, n *lostNode) {
	if p.m.known.find(n.id) == nil {
		_, _ = p.m.note(e, n.record) // it was good when it came
		p.m.known.markGone(n.id, e.Now().Add(p.cfg.Buried))
	}
}

// verdict takes heartbeat's verdict on any node, and reports whether only this type had asked for
// it.
func (p *partitionHealer) verdict(e env.Env, v *env.Verdict, use wire.Use) bool {
	if v.Alive {
		p.m.known.clearGone(v.Peer, e.Now())
	}
	if v.Peer != p.candidate || p.m.tables.Phase != surrogate.Active {
		return false
	}
	p.candidate = idspace.ID{}
	if !v.Alive {
		return use == wire.Use_USE_NONE
	}
	p.lost.drop(v.Peer)
	p.askForSelf(e, v.Peer)
	if use != wire.Use_USE_NONE {
		return false
	}
	p.m.consider(e, v.Peer)
	return true
}
