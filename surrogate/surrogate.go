package surrogate

import (
	"slices"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// Hop is a routing decision: the next step of a route.
type Hop struct {
	To    idspace.ID    // the next node; Self if this node is the root; zero if Wait is set
	Rule  wire.Rule     // the rule that selected To; RULE_NONE if Wait is set
	Level int           // level of the slot that determined the hop
	Digit idspace.Digit // digit of the slot that determined the hop
	Wait  bool          // hold the request: all closer nodes are suspected or were tried
}

// Skip lists nodes that must not be chosen as the next hop.
type Skip struct {
	Excluded []idspace.ID // treated as if they did not exist
	Tried    []idspace.ID // already tried without a response; treated like suspects

	ignoreSuspicion bool // treat suspects as usable
}

// Tables holds one node's routing state.
type Tables struct {
	Space  idspace.Space
	Self   idspace.ID
	Map    *neighbormap.Map
	Leaves *leafset.Set
	// Away lists nodes that are alive but unreachable from this node. They are in neither Map nor
	// Leaves. If such a node belongs in an empty slot, Holes reports that slot for a hole check.
	Away []idspace.ID
	// Phase is this node's stage in the membership lifecycle.
	Phase Phase
	// Client is set if this node is a client. A client neither forwards requests nor acts as a root,
	// and its map holds only its routers.
	Client bool
}

// Next returns the next hop towards key (JSAC Fig. 3, NEXTHOP). It finds the nonempty slot that is
// closest to key by surrogate distance δ, and picks the slot's first usable node. If the slot has
// none, it picks any usable node that is closer to key than Self. Self is the root if neither the
// map nor the leaf set has a closer node.
func (t *Tables) Next(key idspace.ID, skip Skip) Hop {
	if t.Client {
		return t.nextRouter(key, skip)
	}
	var at cursor
	for {
		slot := t.nextSlot(key, &at)
		if slot == nil {
			return t.rootOrLeaf(key, &skip)
		}
		rule := wire.Rule_RULE_SLOT
		for i := range slot {
			switch skip.classify(slot[i].ID, slot[i].Suspect) {
			case usable:
				return Hop{To: slot[i].ID, Rule: rule, Level: at.level, Digit: at.digit}
			case unusable:
				rule = wire.Rule_RULE_BACKUP
			}
		}
		if rule == wire.Rule_RULE_BACKUP {
			return t.detour(key, &skip, at)
		}
	}
}

// Course is like Next, but treats suspected nodes as usable. It determines the path along which
// object pointers are stored: suspicion is transient and must not make pointers move.
func (t *Tables) Course(key idspace.ID) Hop {
	if t.Client {
		return t.nextRouter(key, Skip{ignoreSuspicion: true})
	}
	var at cursor
	if slot := t.nextSlot(key, &at); slot != nil {
		return Hop{To: slot[0].ID, Rule: wire.Rule_RULE_SLOT, Level: at.level, Digit: at.digit}
	}
	return t.rootOrLeaf(key, &Skip{ignoreSuspicion: true})
}

// Turns returns a counter of the table changes that can affect Course or Heirs. Their results can
// be cached while the counter is unchanged.
func (t *Tables) Turns() uint64 { return t.Map.Turns() + t.Leaves.Turns() }

// Has reports whether id is in the neighbor map or the leaf set.
func (t *Tables) Has(id idspace.ID) bool { return t.Map.Has(id) || t.Leaves.Has(id) }

// LevelOf returns the level of the neighbor map that id belongs in: the number of leading digits
// that it shares with Self.
func (t *Tables) LevelOf(id idspace.ID) int { return t.Space.CommonPrefix(t.Self, id) }

// cursor iterates over the slots of a neighbor map in order of surrogate distance to a key.
type cursor struct {
	level  int
	digit  idspace.Digit // digit of the current slot
	offset idspace.Digit // distance from the key's digit to the next slot's digit
}

// nextSlot advances c to the next nonempty slot and returns that slot, or nil if there is none. At
// each level it scans from the key's digit up to Self's digit. The nodes in later slots are farther
// from key than Self.
func (t *Tables) nextSlot(key idspace.ID, c *cursor) []neighbormap.Neighbor {
	mask := idspace.Digit(t.Space.Radix() - 1)
	for c.level < t.Map.Levels() {
		c.digit = (t.Space.Digit(key, c.level) + c.offset) & mask
		if c.digit == t.Space.Digit(t.Self, c.level) {
			c.level, c.offset = c.level+1, 0
			continue
		}
		c.offset++
		if slot := t.Map.Slot(c.level, c.digit); len(slot) > 0 {
			return slot
		}
	}
	return nil
}

// usability classifies a node as a possible next hop. Higher values are better.
type usability uint8

const (
	absent   usability = iota // excluded or nonexistent
	unusable                  // suspected or already tried, but may still be alive
	usable
)

func (s *Skip) classify(id idspace.ID, suspect bool) usability {
	switch {
	case slices.Contains(s.Excluded, id):
		return absent
	case (suspect && !s.ignoreSuspicion) || slices.Contains(s.Tried, id):
		return unusable
	}
	return usable
}
