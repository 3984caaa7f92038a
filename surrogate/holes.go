package surrogate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// Hole identifies an empty slot of the neighbor map.
type Hole struct {
	Level int
	Digit idspace.Digit
}

// Holes appends to holes the empty slots that a route to key skips at this node. An unknown node in
// such a slot would be closer to key. A slot with only excluded nodes counts as empty.
//
// Holes omits the slots whose ID range the leaf set is known to cover completely (see
// leafset.Set.Covered), and the levels at which no node is known.
func (t *Tables) Holes(holes []Hole, key idspace.ID, excluded []idspace.ID) []Hole {
	mask := idspace.Digit(t.Space.Radix() - 1)
	for l := range t.levels() {
		known := t.populated(l)
		for d := t.Space.Digit(key, l); known && d != t.Space.Digit(t.Self, l); d = (d + 1) & mask {
			if h := (Hole{l, d}); !t.occupied(l, d, excluded) && !t.Leaves.Covered(t.Arc(h)) {
				holes = append(holes, h)
			}
		}
	}
	return holes
}

// occupied reports whether a slot has a node that is not in excluded.
func (t *Tables) occupied(level int, d idspace.Digit, excluded []idspace.ID) bool {
	return slices.ContainsFunc(t.Map.Slot(level, d), func(n neighbormap.Neighbor) bool {
		return !slices.Contains(excluded, n.ID)
	})
}

// levels returns the number of map levels up to the deepest one with a known node. The unreachable
// nodes in t.Away count as known.
func (t *Tables) levels() int {
	n := t.Map.Levels()
	for _, id := range t.Away {
		n = max(n, t.LevelOf(id)+1)
	}
	return n
}

// populated reports whether the map or t.Away has a node at the given level.
func (t *Tables) populated(level int) bool {
	for d := range idspace.Digit(t.Space.Radix()) {
		if len(t.Map.Slot(level, d)) > 0 {
			return true
		}
	}
	return slices.ContainsFunc(t.Away, func(id idspace.ID) bool { return t.LevelOf(id) == level })
}

// Arc returns the lowest and the highest ID that belong in hole h.
func (t *Tables) Arc(h Hole) (lo, hi idspace.ID) {
	return t.Space.Arc(t.Space.WithDigit(t.Self, h.Level, h.Digit), h.Level+1)
}

// Inside reports whether id belongs in hole h.
func (t *Tables) Inside(h Hole, id idspace.ID) bool {
	return t.LevelOf(id) == h.Level && t.Space.Digit(id, h.Level) == h.Digit
}

// Nearest returns the neighbor with the smallest ring distance to the arc from lo to hi. It ignores
// suspects and the nodes in skip.
func (t *Tables) Nearest(lo, hi idspace.ID, skip []idspace.ID) (nearest idspace.ID, ok bool) {
	var least idspace.ID
	t.each(func(id idspace.ID) {
		away := Away(id, lo, hi)
		if (!ok || idspace.Compare(away, least) < 0) && !t.suspected(id) && !slices.Contains(skip, id) {
			nearest, least, ok = id, away, true
		}
	})
	return nearest, ok
}

// Within returns up to limit known nodes on the arc from lo to hi, including Self if it is on the
// arc.
func (t *Tables) Within(lo, hi idspace.ID, limit int) (ids []idspace.ID) {
	add := func(id idspace.ID) {
		if len(ids) < limit && Away(id, lo, hi).IsZero() && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}
	add(t.Self)
	t.each(add)
	return ids
}

// each calls f for every node in the map and in the leaf set. It may visit a node more than once.
func (t *Tables) each(f func(idspace.ID)) {
	for _, n := range t.Map.All() {
		f(n.ID)
	}
	for _, side := range [...][]idspace.ID{t.Leaves.CW(), t.Leaves.CCW()} {
		for _, id := range side {
			f(id)
		}
	}
}

// Away returns the ring distance from id to the arc from lo to hi, or zero if id is on the arc.
func Away(id, lo, hi idspace.ID) idspace.ID {
	if idspace.Compare(idspace.Clockwise(lo, id), idspace.Clockwise(lo, hi)) <= 0 {
		return idspace.ID{}
	}
	above, below := idspace.Clockwise(hi, id), idspace.Clockwise(id, lo)
	if idspace.Compare(above, below) < 0 {
		return above
	}
	return below
}
