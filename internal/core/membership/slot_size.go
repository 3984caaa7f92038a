package membership

import (
	"math"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
)

// A backup costs a link that has to be opened and watched, and whose end has to be noticed, once
// in each neighbor's lifetime. It saves a detour when the primary dies. In a calm overlay it
// costs next to nothing. Where neighbors live for two minutes, backups are half of all traffic,
// and routing finds a way around a suspect without them
// (docs/adr/0014-backups-where-neighbors-last.md).

// longLifetime is the lifetime of neighbors from which on a slot has all its backups.
const longLifetime = 25 * time.Minute

// adjustSlotSize sets how many neighbors a slot takes.
func (m *Member) adjustSlotSize(e env.Env) {
	if !m.tables.Map.Bound(m.perSlot()) {
		return
	}
	m.announceChanges(e, &env.Changed{}) // members of the leaf set may fit now
	known := slices.Clone(m.known.order)
	m.rank(e, known)
	for _, p := range known {
		m.consider(e, p.id)
	}
}

// perSlot is how many neighbors a slot takes, by their lifetime.
func (m *Member) perSlot() int {
	switch {
	case m.links.Lifetime() >= longLifetime:
		return math.MaxInt // as many as the map has places for
	case m.links.ShortLived():
		return 1
	}
	return 2 // also while the lifetime is not known yet
}
