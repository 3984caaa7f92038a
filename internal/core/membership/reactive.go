package membership

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// Recovery is when a node tells others of its tables and asks for theirs.
type Recovery uint8

// The recoveries.
const (
	// Periodic recovery exchanges tables by the clock alone.
	Periodic Recovery = iota
	// Reactive recovery exchanges tables as soon as they have changed, as Pastry and Tapestry did
	// before Bamboo. It exists for comparison: only the simulator sets it. When a member of the
	// leaf set comes or goes, the leaf set is sent to all its members, who answer with theirs.
	// When an entry of the map goes, the first node of each slot in its row is asked for its row.
	// By the clock there are as few exchanges as in FreePastry. Where links are full, slow
	// neighbors look dead, and the repair fills the links further: a positive feedback cycle
	// ([4], on reactive recovery).
	Reactive
)

// reactiveDefaults sets the periods of FreePastry: leaf sets each minute, rows each quarter of an
// hour.
func (c Config) reactiveDefaults() Config {
	if c.Recovery == Reactive {
		if c.LeafPeriod == 0 {
			c.LeafPeriod = time.Minute
		}
		if c.RowPeriod == 0 {
			c.RowPeriod = 15 * time.Minute
		}
	}
	return c
}

// reactToLoss exchanges tables because a neighbor has gone.
func (m *Member) reactToLoss(e env.Env, l loss) {
	if m.cfg.Recovery != Reactive || m.tables.Phase != surrogate.Active {
		return
	}
	if l.inLeaves {
		m.broadcastLeaves(e)
	}
	if l.inMap {
		m.askRow(e, l.of)
	}
}

// loss is a neighbor that has gone, and the tables that it was in.
type loss struct {
	of              idspace.ID
	inMap, inLeaves bool
}

// reactToEntry exchanges leaf sets because the leaf set has a new member.
func (m *Member) reactToEntry(e env.Env, id idspace.ID) {
	if m.cfg.Recovery == Reactive && m.tables.Phase == surrogate.Active && m.tables.Leaves.Has(id) {
		m.broadcastLeaves(e)
	}
}

// broadcastLeaves sends the leaf set to all its members, suspects too, and asks for theirs.
func (m *Member) broadcastLeaves(e env.Env) {
	for _, id := range m.tables.Leaves.All() {
		m.sendLeaves(e, id, asking)
	}
}

// askRow asks the first node of each slot in the row that the lost neighbor was in.
func (m *Member) askRow(e env.Env, gone idspace.ID) {
	level := m.tables.Space.CommonPrefix(m.tables.Self, gone)
	for _, n := range m.tables.Map.Row(level) {
		if _, first := m.tables.Map.Primary(n.ID); first {
			m.sendRow(e, n.ID, rowToSend{level: level, ask: true})
		}
	}
}
