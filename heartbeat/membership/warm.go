package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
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
	m.neighbors.fill(e, seats)
	m.neighbors.setJoined(surrogate.Active, e.Now().Add(-EagerFor))
	e.Post(&env.Activated{})
	e.Emit(&env.Ready{})
	m.exchanger.scheduleBoth(e)
	m.partition.begin(e)
}

// fill adds the nodes in seats to the tables, and releases the links of those that do not fit.
func (t *neighborTables) fill(e env.Env, seats []InitialNeighbor) {
	t.tables.Map.Grow(len(seats))
	t.reportedUses = slices.Grow(t.reportedUses, len(seats))
	for _, s := range seats {
		t.offer(s.Peer, s.RTT)
	}
	t.tables.Leaves.VouchAll()
	for _, s := range seats {
		if !t.tables.Has(s.Peer) {
			e.Post(&env.Use{Peer: s.Peer})
		}
	}
	t.announceChanges(e, &env.Changed{})
}
