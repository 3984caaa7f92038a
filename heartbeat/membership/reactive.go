package membership

import (
	"cmp"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Recovery is the strategy that decides when a node exchanges its tables with peers.
type Recovery uint8

// The recovery strategies.
const (
	// Periodic recovery exchanges tables on a timer only.
	Periodic Recovery = iota
	// Reactive recovery exchanges tables as soon as they change, as Pastry and Tapestry did before
	// Bamboo. Only the simulator uses it, for comparison.
	//
	// When the leaf set changes, it is sent to all its members, which reply with their own. When the
	// map loses an entry, each primary in that row is asked for its row. Periodic exchanges are as
	// rare as in FreePastry. On congested links, reactive recovery causes a positive feedback cycle:
	// slow neighbors look dead, and the repair traffic adds to the congestion ([4], on reactive
	// recovery).
	Reactive
)

// reactiveDefaults applies FreePastry's exchange intervals if c selects Reactive recovery.
func (c Config) reactiveDefaults() Config {
	if c.Recovery == Reactive {
		c.LeafPeriod = cmp.Or(c.LeafPeriod, time.Minute)
		c.RowPeriod = cmp.Or(c.RowPeriod, 15*time.Minute)
	}
	return c
}

// reactToLoss exchanges tables with other neighbors immediately after a neighbor is lost. It does
// so only in Reactive recovery.
func (x *exchanger) reactToLoss(e env.Env, l loss) {
	if x.cfg.Recovery != Reactive || !x.isActive() {
		return
	}
	if l.inLeaves {
		x.broadcastLeaves(e)
	}
	if l.inMap {
		x.askRow(e, l.of)
	}
}

// loss describes a lost neighbor and the tables that contained it.
type loss struct {
	of              idspace.ID
	inMap, inLeaves bool
}

// reactToEntry exchanges leaf sets with all ring neighbors if the new neighbor id has entered the
// leaf set. It does so only in Reactive recovery.
func (x *exchanger) reactToEntry(e env.Env, id idspace.ID) {
	if x.cfg.Recovery == Reactive && x.isActive() && x.tables.Leaves.Has(id) {
		x.broadcastLeaves(e)
	}
}

// broadcastLeaves exchanges leaf sets with every ring neighbor, including suspects.
func (x *exchanger) broadcastLeaves(e env.Env) {
	for _, id := range x.tables.Leaves.All() {
		x.sendLeaves(e, id, stepRequest)
	}
}

// askRow looks for a replacement for the lost neighbor gone. It exchanges rows with the primary of
// every slot in the row that contained that neighbor.
func (x *exchanger) askRow(e env.Env, gone idspace.ID) {
	level := x.tables.LevelOf(gone)
	for _, n := range x.tables.Map.Row(level) {
		if _, first := x.tables.Map.Primary(n.ID); first {
			x.sendRow(e, n.ID, level, stepRequest)
		}
	}
}
