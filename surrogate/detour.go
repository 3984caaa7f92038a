package surrogate

import (
	"encoding/binary"
	"math/bits"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// candidate tracks the best next hop seen so far in a search across several slots or the leaf set.
type candidate struct {
	id        idspace.ID // valid only if usability is usable
	usability usability  // best usability among the nodes offered
}

// offer makes id the best next hop so far, if id is usable and closer to key than the previous
// best.
func (c *candidate) offer(space idspace.Space, key, id idspace.ID, v usability) {
	if v == usable && (c.usability != usable || space.Closer(id, c.id, key)) {
		c.id = id
	}
	c.usability = max(c.usability, v)
}

// hop returns a Hop to the best node found. If no usable node was offered, the Hop has Wait set.
func (c *candidate) hop(level int, d idspace.Digit) Hop {
	if c.usability != usable {
		return Hop{Level: level, Digit: d, Wait: true}
	}
	return Hop{To: c.id, Rule: wire.Rule_RULE_CLOSER, Level: level, Digit: d}
}

// detour returns the next hop when the preferred slot, at position blocked, has no usable node. It
// picks the usable node that is closest to key, provided that the node is closer than Self. If
// there is none, the request must wait until heartbeat probes have cleared or removed the suspected
// nodes.
func (t *Tables) detour(key idspace.ID, skip *Skip, blocked cursor) Hop {
	best := candidate{usability: unusable}
	// Slots are visited in order of distance to key, so stop at the first slot with a usable node.
	for c := blocked; best.usability != usable; {
		slot := t.nextSlot(key, &c)
		if slot == nil {
			break
		}
		for i := range slot {
			best.offer(t.Space, key, slot[i].ID, skip.classify(slot[i].ID, slot[i].Suspect))
		}
	}
	t.offerLeaves(key, skip, &best)
	return best.hop(blocked.level, blocked.digit)
}

// rootOrLeaf returns the next hop when all slots closer to key than Self are empty. Self is then
// the root, unless a leaf set member is closer to key. Such a member exists only while it is
// missing from the neighbor map.
func (t *Tables) rootOrLeaf(key idspace.ID, skip *Skip) Hop {
	level := max(t.Map.Levels()-1, 0)
	digit := t.Space.Digit(t.Self, level)
	var best candidate
	t.offerLeaves(key, skip, &best)
	if best.usability == absent {
		return Hop{To: t.Self, Rule: wire.Rule_RULE_ROOT, Level: level, Digit: digit}
	}
	return best.hop(level, digit)
}

// offerLeaves calls best.offer for each leaf set member that is closer to key than Self. Such a
// member must start with the common prefix of Self and key, so a cheap mask comparison rules out
// most members first.
func (t *Tables) offerLeaves(key idspace.ID, skip *Skip, best *candidate) {
	bitsPerDigit := bits.TrailingZeros(uint(t.Space.Radix()))
	mask := ^(^uint64(0) >> (bitsPerDigit * t.Space.CommonPrefix(key, t.Self)))
	self := binary.BigEndian.Uint64(t.Self[:])
	for _, side := range [...][]idspace.ID{t.Leaves.CW(), t.Leaves.CCW()} {
		for i := range side {
			id := &side[i]
			if (binary.BigEndian.Uint64(id[:])^self)&mask == 0 && t.Space.Closer(*id, t.Self, key) {
				best.offer(t.Space, key, *id, skip.classify(*id, t.suspected(*id)))
			}
		}
	}
}

func (t *Tables) suspected(id idspace.ID) bool {
	return t.Leaves.Suspected(id) || t.Map.Suspected(id)
}
