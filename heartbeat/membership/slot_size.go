package membership

import (
	"math"
	"time"

	"github.com/tapestry-dolr/tapestry/protocol/env"
)

// The number of backups per slot depends on churn. A backup saves a detour when the slot's primary
// dies. Its cost is one link that must be opened, monitored and eventually timed out, and this cost
// recurs each time the backup dies. That is negligible in a stable overlay. With two-minute
// lifetimes, however, backups cause half of all traffic, and routing can avoid a suspect without
// them (docs/design/membership.md#high-churn).

// longLifetime is the mean neighbor lifetime at or above which slots keep all their backups.
const longLifetime = 25 * time.Minute

// adjustSlotSize adapts the number of nodes per slot to the current churn. If the number changes,
// it probes known nodes to fill any free positions.
func (m *Member) adjustSlotSize(e env.Env) {
	if !m.tables.Map.Bound(m.neighbors.perSlot()) {
		return
	}
	m.neighbors.announceChanges(e, &env.Changed{}) // leaf set members may now fit in the map
	m.candidates.considerAll(e)
}

// perSlot returns the slot capacity that suits the estimated neighbor lifetime.
func (t *neighborTables) perSlot() int {
	switch {
	case t.links.Lifetime() >= longLifetime:
		return math.MaxInt // limited only by the map's own slot size
	case t.links.ShortLived():
		return 1
	}
	return 2 // medium or still unknown lifetime
}
