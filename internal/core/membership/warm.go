package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Seat is a node, and its round trip, for the tables of an overlay that a simulation begins with.
type Seat struct {
	Peer idspace.ID
	RTT  time.Duration
}

// Warm makes this node an active member without a join, with those of the seats in its tables
// that fit. A simulated overlay may begin so. The nodes are admitted as after a verdict of the
// gate; links to them are open and their records known.
func (m *Member) Warm(e env.Env, seats []Seat) {
	m.tables.Map.Grow(len(seats))
	m.toldUses = slices.Grow(m.toldUses, len(seats))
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
	m.tables.Phase, m.activated = surrogate.Active, e.Now().Add(-m.cfg.EagerFor)
	e.Post(&env.Activated{})
	e.Emit(&env.Ready{})
	m.schedule(e, timerLeaf, m.cfg.LeafPeriod)
	m.schedule(e, timerRow, m.cfg.RowPeriod)
	m.partition.begin(e)
}
