package membership

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/defaults"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
	"github.com/tapestry-dolr/tapestry/surrogate/absence"
)

const (
	refusedRetryDelay = 15 * time.Second // before probing a node again after a link was refused
	deadRetryDelay    = time.Minute      // before probing a node again after it was found dead
	maxInsertions     = 64               // joining nodes that are inserted concurrently
	leaveTimeout      = 4 * time.Second  // limits a graceful leave
)

// The constants of docs/protocol/README.md §10.
const (
	// MaxStretch is the maximum factor by which LeafPeriod and RowPeriod grow while the tables are
	// stable or exchanges go unanswered.
	MaxStretch = 3
	// EagerFor is how long after a join Config.Eager applies.
	EagerFor = 30 * time.Second
	// JoinTimeout is how long a joining node waits for the reply to a request sent through one
	// seed. It grows up to fourfold on congested links. JoinRounds is how many times each seed is
	// tried before the join fails.
	JoinTimeout = 3 * time.Second
	JoinRounds  = 10
	// MeasurementTTL is how long the RTT measured to a non-neighbor stays valid. During this time
	// it is used instead of the estimate from network coordinates.
	MeasurementTTL = 10 * time.Minute
	// MaxImprovementProbes limits how many non-neighbors are probed per RowPeriod because their
	// network coordinates suggest that they are clearly closer than a neighbor. While the neighbor
	// map is changing, the limit is one.
	MaxImprovementProbes = 4
)

// Config holds the intervals and limits of the membership protocol.
type Config struct {
	// LeafPeriod is the mean interval between leaf set exchanges, each with one random ring neighbor.
	// The default is 4 s, as in Bamboo.
	LeafPeriod time.Duration
	// RowPeriod is the mean interval at which this node exchanges a row of its neighbor map with one
	// random neighbor. The interval doubles once the node has been a member for five minutes. The
	// default is 10 s, as for Bamboo's near table.
	RowPeriod time.Duration
	// Eager is the factor by which LeafPeriod and RowPeriod are shortened right after a join, so that
	// the tables fill quickly. The periods then grow, and reach their full length after EagerFor at
	// the latest. The default is 8.
	Eager int
	// Probes is the maximum number of candidates for the routing tables that are probed concurrently.
	// The default is 16.
	Probes int
	// Known is the maximum number of cached records of non-neighbors. The default is 512.
	Known int
	// Sample is the minimum interval between exploration probes. Such a probe measures the RTT to a
	// random non-neighbor, in case that node is closer than a neighbor in the same slot of the
	// neighbor map. The default is 20 s, as for Bamboo's far table.
	Sample time.Duration
	// Recovery selects when tables are exchanged. The default is Periodic; Reactive exists only for
	// comparison in simulations.
	Recovery Recovery
	// NoSampledPeers disables peer sampling (sampled_peers.go), so that simulations can measure its
	// benefit.
	NoSampledPeers bool
	// NoProximity disables proximity neighbor selection, for the same purpose.
	NoProximity bool
	// Partition configures the detection and healing of partitions.
	Partition PartitionConfig
}

// WithDefaults returns c with every zero field set to its default.
func (c Config) WithDefaults() Config {
	c = c.reactiveDefaults()
	defaults.Fill(c.settings())
	return c
}

// Validate returns an error that identifies the first invalid field of c.
func (c Config) Validate() error {
	if c.Recovery > Reactive {
		return fmt.Errorf("membership: Recovery %d: want Periodic or Reactive", c.Recovery)
	}
	return defaults.Check("membership", c.settings())
}

func (c *Config) settings() []defaults.Setting {
	return append([]defaults.Setting{
		defaults.Of("LeafPeriod", &c.LeafPeriod, 4*time.Second),
		defaults.Of("RowPeriod", &c.RowPeriod, 10*time.Second),
		defaults.Of("Eager", &c.Eager, 8),
		defaults.Of("Probes", &c.Probes, 16),
		defaults.Of("Known", &c.Known, 512),
		defaults.Of("Sample", &c.Sample, 20*time.Second),
	}, c.Partition.settings()...)
}

// Timer kinds, used as TimerKey.What.
const (
	timerLeaf          uint8 = iota // next leaf set exchange
	timerRow                        // next row exchange
	timerJoin                       // timeout of the current stage of a join attempt
	timerLeave                      // timeout of the current stage of a graceful leave
	timerInsertion                  // expiry of the insertion state for TimerKey.Peer
	timerProbe                      // next self-probe for partition detection
	timerIsolation                  // an isolated node stops waiting for neighbors
	timerStalled                    // next check whether recovery from a stall is complete
	timerPositionCheck              // next lookup that verifies this node's ring position
)

// nodeState is the state that the parts of a Member share.
type nodeState struct {
	tables *surrogate.Tables
	links  *links.Table
	known  *directory
}

func (s *nodeState) isActive() bool { return s.tables.Phase == surrogate.Active }

func (s *nodeState) isJoining() bool { return s.tables.Phase == surrogate.Joining }

// sameSlot reports whether a and b belong in the same slot of the neighbor map.
func (s *nodeState) sameSlot(a, b idspace.ID) bool {
	return s.tables.Space.CommonPrefix(a, b) > s.tables.LevelOf(b)
}

// underChurn reports whether the neighbors are known to live for less than longLifetime.
func (s *nodeState) underChurn() bool {
	lifetime := s.links.Lifetime()
	return lifetime > 0 && lifetime < longLifetime
}

// Member is the membership state machine of one node. All its state is in its parts, each of which
// calls only parts that are listed before it. Member is not safe for concurrent use.
type Member struct {
	nodeState
	cfg     Config
	absence *absence.Ledger

	unreachable *unreachableSet
	routers     *routerSet
	neighbors   *neighborTables
	sampler     *peerSampler
	incoming    *incomingLinks
	candidates  *probeQueue
	explorer    *explorer
	exchanger   *exchanger
	stall       *stallRecovery
	partition   *partitionHealer
	inserter    *inserter
	departure   *departure
	position    *positionCheck
	joiner      *joiner
}

var _ routing.Upcall = (*Member)(nil)

// Deps holds the tables that a Member updates and the components that it calls.
type Deps struct {
	Tables  *surrogate.Tables
	Links   *links.Table
	Router  *routing.Router
	Absence *absence.Ledger    // it must learn of a loss before the Member does
	Own     *wire.SignedRecord // this node's signed record
	// Same deduplicates records to save memory: it returns a shared copy that equals its argument. If
	// Same is nil, records are stored as received.
	Same func(*wire.SignedRecord) *wire.SignedRecord
	// Group returns the label of the IP network that a node belongs to. If Group is nil, the
	// per-network limits of diversity.go do not apply.
	Group func(idspace.ID, *wire.SignedRecord) string
}

// New returns a Member that has not joined yet. cfg must be valid, and d.Own must be this node's
// record.
func New(cfg Config, d Deps) (*Member, error) {
	m := &Member{
		cfg: cfg, tables: d.Tables, links: d.Links, absence: d.Absence,
		known: &directory{size: cfg.Known, same: d.Same, group: d.Group, links: d.Links},
	}
	m.buildTables()
	m.buildProtocols(d.Router)
	if err := m.setOwn(d.Own); err != nil {
		return nil, fmt.Errorf("own record: %w", err)
	}
	return m, nil
}

// buildTables creates the parts that choose, probe and store neighbors.
func (m *Member) buildTables() {
	m.unreachable = &unreachableSet{
		nodeState: m.nodeState,
		nodes:     make(map[idspace.ID]unreachableNode),
	}
	m.routers = &routerSet{tables: m.tables}
	m.neighbors = &neighborTables{
		nodeState:   m.nodeState,
		unreachable: m.unreachable, routers: m.routers, noProximity: m.cfg.NoProximity,
	}
	m.sampler = &peerSampler{disabled: m.cfg.NoSampledPeers, nodeState: m.nodeState}
	m.incoming = &incomingLinks{tables: m.tables}
	m.candidates = &probeQueue{
		limit: m.cfg.Probes, nodeState: m.nodeState, neighbors: m.neighbors,
		unreachable: m.unreachable, sampler: m.sampler, incoming: m.incoming,
		probing: make(map[idspace.ID]wire.Use), forHoleCheck: make(map[idspace.ID]bool),
	}
	m.explorer = &explorer{
		minInterval: m.cfg.Sample, nodeState: m.nodeState,
		neighbors: m.neighbors, sampler: m.sampler, candidates: m.candidates,
	}
}

// buildProtocols creates the parts that run a protocol on top of those of buildTables.
func (m *Member) buildProtocols(router *routing.Router) {
	merge, doubts := new(mergeWindow), &rootDoubts{router: router}
	m.exchanger = &exchanger{
		cfg: m.cfg, nodeState: m.nodeState, neighbors: m.neighbors,
		unreachable: m.unreachable, sampler: m.sampler, candidates: m.candidates, explorer: m.explorer,
		merge: merge, digests: make(map[idspace.ID]*[listKinds]digestPair),
	}
	m.stall = &stallRecovery{nodeState: m.nodeState, doubts: doubts}
	m.partition = &partitionHealer{
		cfg: m.cfg.Partition, nodeState: m.nodeState, router: router, neighbors: m.neighbors,
		candidates: m.candidates, doubts: doubts, merge: merge, scheduleExchanges: m.exchanger.scheduleBoth,
		absence: m.absence,
	}
	m.inserter = &inserter{
		nodeState: m.nodeState, router: router, neighbors: m.neighbors,
		unreachable: m.unreachable, candidates: m.candidates, insertions: make(map[idspace.ID]*insertion),
		absence: m.absence,
	}
	m.departure = &departure{nodeState: m.nodeState, neighbors: m.neighbors}
	m.position = &positionCheck{nodeState: m.nodeState}
	m.joiner = &joiner{
		nodeState: m.nodeState, router: router, neighbors: m.neighbors,
		routers: m.routers, incoming: m.incoming, candidates: m.candidates, position: m.position,
		exchanges: m.exchanger, selfProbes: m.partition,
		absence: m.absence,
	}
}

func (m *Member) setOwn(own *wire.SignedRecord) error {
	id, err := m.known.learn(own)
	if err != nil {
		return err
	}
	if id != m.tables.Self {
		return fmt.Errorf("record is for %s, but this node is %s", id, m.tables.Self)
	}
	m.known.retain(id)
	return nil
}

// OnSelf stores a new version of this node's own record. If the record's generation changes during
// a join, the join restarts, because other nodes tie an insertion to the joining node's generation.
func (m *Member) OnSelf(e env.Env, s *env.SelfChanged) {
	before := m.Known(m.tables.Self).Generation
	if err := m.setOwn(s.Record); err != nil {
		e.Emit(&env.Dropped{Why: "own record: " + err.Error()})
		return
	}
	if m.Known(m.tables.Self).Generation != before {
		m.joiner.restart(e)
	}
}
