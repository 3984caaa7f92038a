package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// InitialNeighbor is an initial neighbor and its RTT, for a simulation that starts with filled
// tables.
type InitialNeighbor struct {
	Peer idspace.ID
	RTT  time.Duration
}

// Warm makes this node a member without a join, so that a simulation can start with a complete
// overlay. The nodes in seats enter the tables without a probe, as far as there is room. The caller
// must already have opened the links to these nodes and supplied their records.
func (m *Member) Warm(e env.Env, seats []InitialNeighbor) {
	m.tables.Map.Grow(len(seats))
	m.reportedUses = slices.Grow(m.reportedUses, len(seats))
	for _, s := range seats {
		m.offerToTables(s.Peer, s.RTT)
	}
	m.tables.Leaves.VouchAll()
	for _, s := range seats {
		if !m.tables.Map.Has(s.Peer) && !m.tables.Leaves.Has(s.Peer) {
			e.Post(&env.Use{Peer: s.Peer})
		}
	}
	m.announceChanges(e, &env.Changed{})
	m.tables.Phase, m.activated = surrogate.Active, e.Now().Add(-EagerFor)
	e.Post(&env.Activated{})
	e.Emit(&env.Ready{})
	m.schedule(e, timerLeaf, m.cfg.LeafPeriod)
	m.schedule(e, timerRow, m.cfg.RowPeriod)
	m.partition.begin(e)
}
