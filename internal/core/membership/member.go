package membership

import (
	"fmt"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/core/setting"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/mono"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/routing"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Config holds the periods and bounds of membership.
type Config struct {
	// LeafPeriod is the mean time between leaf-set exchanges with one random member. If zero, 4 s
	// (Bamboo).
	LeafPeriod time.Duration
	// RowPeriod is the mean time between row exchanges with one random neighbor of a level, in a
	// member's first five minutes. Later it is twice that. If zero, 10 s (Bamboo's near table).
	RowPeriod time.Duration
	// Stretch is how many times longer both periods get at most, when nothing changes or nobody
	// answers. If zero, 3.
	Stretch int
	// Eager is what both periods are divided by at most, right after activation, while the tables
	// still fill. They grow with the member's age until EagerFor. If zero, 8 and 30 s.
	Eager    int
	EagerFor time.Duration
	// Probes is how many candidates are at the gate at once, at most. If zero, 16.
	Probes int
	// Known is how many records are kept of nodes that are in no table, at most. If zero, 512.
	Known int
	// JoinTimeout is how long one seed has to bring the join request back, up to four times that
	// where links are full. JoinRounds is how often all seeds are tried before Join gives up. If
	// zero, 3 s and 10.
	JoinTimeout time.Duration
	JoinRounds  int
	// Refused is how long a candidate is left alone after it, or this node, had no room.
	// Forgotten is the same after it was found dead. If zero, 15 s and 60 s.
	Refused, Forgotten time.Duration
	// Sample is the least time between two measurements of candidates for which there is room
	// only if they are clearly nearer than a neighbor. If zero, 20 s (Bamboo's far table).
	Sample time.Duration
	// Resample is how long the gate's measurement of a candidate counts. Until then its
	// coordinates are not asked how far it is. If zero, 10 min.
	Resample time.Duration
	// Improve is how many candidates are measured each RowPeriod whose coordinates say that they
	// are clearly nearer than a neighbor. While the map changes it is one. If zero, 4.
	Improve int
	// Insertions is how many joining nodes are inserted at once, at most. If zero, 64.
	Insertions int
	// LeaveTimeout bounds an announced departure. If zero, 4 s.
	LeaveTimeout time.Duration
	// Recovery is when tables are exchanged. If zero, Periodic. Reactive is for comparison.
	Recovery Recovery
	// NoDrawn: remember no nodes by identifier alone, to see what that is worth.
	NoDrawn bool
	// Partition says how overlays that have lost each other find each other again.
	Partition PartitionConfig
}

// WithDefaults returns c with zero fields filled in.
func (c Config) WithDefaults() Config {
	c = c.reactiveDefaults()
	setting.Fill(c.settings())
	return c
}

// Validate names the field that makes no sense.
func (c Config) Validate() error {
	if c.Recovery > Reactive {
		return fmt.Errorf("membership: Recovery %d: want Periodic or Reactive", c.Recovery)
	}
	return setting.Check("membership", c.settings())
}

func (c *Config) settings() []setting.Setting {
	return append([]setting.Setting{
		setting.Of("LeafPeriod", &c.LeafPeriod, 4*time.Second),
		setting.Of("RowPeriod", &c.RowPeriod, 10*time.Second),
		setting.Of("Stretch", &c.Stretch, 3),
		setting.Of("Eager", &c.Eager, 8),
		setting.Of("EagerFor", &c.EagerFor, 30*time.Second),
		setting.Of("Probes", &c.Probes, 16),
		setting.Of("Known", &c.Known, 512),
		setting.Of("JoinTimeout", &c.JoinTimeout, 3*time.Second),
		setting.Of("JoinRounds", &c.JoinRounds, 10),
		setting.Of("Refused", &c.Refused, 15*time.Second),
		setting.Of("Forgotten", &c.Forgotten, time.Minute),
		setting.Of("Sample", &c.Sample, 20*time.Second),
		setting.Of("Resample", &c.Resample, 10*time.Minute),
		setting.Of("Improve", &c.Improve, 4),
		setting.Of("Insertions", &c.Insertions, 64),
		setting.Of("LeaveTimeout", &c.LeaveTimeout, 4*time.Second),
	}, c.Partition.settings()...)
}

// The timers of this package.
const (
	timerLeaf      uint8 = iota // exchange leaf sets with a member
	timerRow                    // exchange a row with a neighbor
	timerJoin                   // the attempt to join has waited long enough
	timerLeave                  // the departure has waited long enough
	timerInsertion              // the insertion of Peer has had its time
	timerProbe                  // probe for this node's own ID
	timerAlone                  // this node has had no neighbor for long enough
	timerStalled                // this node may trust itself again after a stall
	timerSettle                 // look for this node's place once more
)

// Member is the machine. It is not safe for concurrent use.
type Member struct {
	cfg    Config
	tables *surrogate.Tables
	links  *links.Table
	router *routing.Router
	group  func(idspace.ID, *wire.SignedRecord) string

	lastJoin       finishedJoin
	secret         uint64       // decides who is drawn; 0 until somebody is
	drawn          drawnNodes   // one node for each slot, whatever its distance
	settled        int          // how often this node has looked for its place since it joined
	settledBy      []idspace.ID // whom it has asked first
	unsettled      bool         // others have named nodes that are next to this one, and that it did not know
	activated      mono.Time
	known          *directory
	gate           gate
	incoming       incomingLinks
	toldUses       []env.Use                      // uses that heartbeat was last told, in order of ID
	useChanges     uint64                         // how often toldUses has changed
	wokeAt         mono.Time                      // when a stall ended; 0 if this node trusts itself again
	unreachable    map[idspace.ID]unreachableNode // nodes that live and that this one cannot reach
	join           joinAttempt
	inserting      map[idspace.ID]*insertion // joining nodes that this one inserts or is told of
	departure      departure
	partition      *partitionHealer
	foundingClaim  foundingClaim
	lastCheckAfter time.Duration // what checkAfter has returned last
	checksSooner   mono.Time     // when that became less
	lastSample     mono.Time     // when a candidate was last measured though its slot was full
	lastRefill     mono.Time     // when a neighbor was last asked about an emptied slot
	offeredLosses  uint32        // losses of the leaf set when the map's entries were last offered to it
	exchanges      [listKinds]exchangeState
	seeksRouters   bool                                  // this node is a client that looks for routers
	namedRouters   []idspace.ID                          // routers that this client's record names
	digests        map[idspace.ID]*[listKinds]digestPair // by linked peer
}

// Deps are the tables that membership writes and the machines it calls.
type Deps struct {
	Tables *surrogate.Tables
	Links  *links.Table
	Router *routing.Router
	Own    *wire.SignedRecord // this node's record
	// Same returns a record to keep instead of one that is equal to it. Nil: each record is kept.
	Same func(*wire.SignedRecord) *wire.SignedRecord
	// Group labels the network that a node is in. Nil: no network is known.
	Group func(idspace.ID, *wire.SignedRecord) string
}

// New returns a member. cfg must be valid; d.Own must hold this node's record.
func New(cfg Config, d Deps) (*Member, error) {
	m := &Member{
		cfg: cfg, tables: d.Tables, links: d.Links, router: d.Router, group: d.Group,
		known: newDirectory(cfg.Known, d.Same), digests: make(map[idspace.ID]*[listKinds]digestPair),
		unreachable: make(map[idspace.ID]unreachableNode), inserting: make(map[idspace.ID]*insertion),
		gate: gate{probing: make(map[idspace.ID]wire.Use), forWitness: make(map[idspace.ID]bool)},
	}
	m.partition = newPartition(m, cfg.Partition)
	if err := m.setOwn(d.Own); err != nil {
		return nil, fmt.Errorf("own record: %w", err)
	}
	return m, nil
}

func (m *Member) setOwn(own *wire.SignedRecord) error {
	id, err := m.known.learn(own)
	if err != nil {
		return err
	}
	if id != m.tables.Self {
		return fmt.Errorf("it names %s, this node is %s", id, m.tables.Self)
	}
	m.known.retain(id)
	return nil
}

// Record returns the record of a node, nil if it is not known.
func (m *Member) Record(id idspace.ID) *wire.SignedRecord {
	if p := m.known.find(id); p != nil {
		return p.record
	}
	return nil
}

// Known returns the stamp of the record that is known of a node, zero if there is none.
func (m *Member) Known(id idspace.ID) wire.Stamp {
	if p := m.known.find(id); p != nil {
		return p.stamp
	}
	return wire.Stamp{}
}

// OnSelf takes this node's new record. If its generation has changed, a join under way begins
// anew: the nodes that insert this one know it by its generation.
func (m *Member) OnSelf(e env.Env, s *env.SelfChanged) {
	before := m.Known(m.tables.Self).Generation
	if err := m.setOwn(s.Record); err != nil {
		e.Emit(&env.Dropped{Why: "own record: " + err.Error()})
		return
	}
	if m.tables.Phase == surrogate.Joining && m.join.stage != draining && m.Known(m.tables.Self).Generation != before {
		m.join.former, m.join.inserted = nil, false
		m.askSeed(e)
	}
}

// OnTimer takes back a timer that this machine set.
func (m *Member) OnTimer(e env.Env, k env.TimerKey) {
	switch k.What {
	case timerLeaf:
		m.exchangeLeaves(e)
	case timerRow:
		m.exchangeRow(e)
	case timerJoin:
		m.joinTimeout(e)
	case timerLeave:
		m.leaveTimeout(e)
	case timerInsertion:
		m.insertionTimeout(e, k.Peer)
	case timerProbe:
		m.partition.startProbe(e)
	case timerAlone:
		m.partition.endLoneliness(e)
	case timerStalled:
		m.checkTrust(e)
	case timerSettle:
		if m.tables.Phase == surrogate.Active && m.unsettled && !m.links.ShortLived() {
			m.settle(e, m.settledBy)
		}
	}
}
