package membership

import (
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
)

// A joining node hears of others from three sides. Each node that its request passes adds a row.
// Its surrogate sends the nearest records with the reply and the rest of its tables afterwards.
// Nodes that the multicast reaches name nodes that fill its holes.

// maxRecordBytes bounds the records in one message. Any node may have signed a record as large as
// is allowed.
const maxRecordBytes = wire.MaxBody * 3 / 4

// recordBudget counts the records in a message.
type recordBudget struct{ records, bytes int }

// add counts one more record and reports whether there is room for it.
func (p *recordBudget) add(r *wire.SignedRecord) bool {
	if p.records == wire.MaxRecords || p.bytes+r.Size() > maxRecordBytes {
		return false
	}
	p.records, p.bytes = p.records+1, p.bytes+r.Size()
	return true
}

// rowFor is the row of this node's map that a joining one can use: that of the level up to which
// the two share digits.
func (m *Member) rowFor(joiner idspace.ID) *wire.Loan {
	l := &wire.Loan{Lender: m.known.find(m.tables.Self).record}
	for _, n := range m.tables.Map.Row(m.tables.Space.CommonPrefix(m.tables.Self, joiner)) {
		if n.ID != joiner && len(l.Refs) < wire.MaxRefs*10 {
			l.Refs = wire.AppendRef(l.Refs, m.known.ref(n.ID))
		}
	}
	return l
}

// leavesInReply is how many members of the leaf set on each side come with the reply to a join.
// The joining node dials them while its surrogate dials it.
const leavesInReply = 4

// recordsForReply lists the records of this node and of the nearest members of its leaf set.
func (m *Member) recordsForReply(joiner idspace.ID) []*wire.SignedRecord {
	records := []*wire.SignedRecord{m.known.find(m.tables.Self).record}
	for _, id := range m.leavesForReply(joiner) {
		if p := m.known.find(id); p != nil && id != joiner {
			records = append(records, p.record)
		}
	}
	return records
}

// leavesForReply lists the members of the leaf set that come with the reply. If others join too,
// the nodes that will dial the joining one come later, when it knows that they will.
func (m *Member) leavesForReply(joiner idspace.ID) []idspace.ID {
	nearest := m.tables.Leaves.Nearest(leavesInReply)
	if len(m.otherJoiners(joiner)) == 0 {
		return nearest
	}
	return slices.DeleteFunc(nearest, func(id idspace.ID) bool { return m.multicastReaches(id, joiner) })
}

// recordsAfterReply lists the records that a joining node needs most after those in the reply:
// the rest of the leaf set, then the rows from the longest prefix down, one record per slot
// first.
func (m *Member) recordsAfterReply(joiner idspace.ID) (records []*wire.SignedRecord) {
	ids := m.tables.Leaves.All()
	var spares []idspace.ID
	for level := m.tables.Map.Levels() - 1; level >= 0; level-- {
		for _, n := range m.tables.Map.Row(level) {
			if _, primary := m.tables.Map.Primary(n.ID); primary {
				ids = append(ids, n.ID)
			} else if !m.links.ShortLived() { // the joining node would take one of each slot
				spares = append(spares, n.ID)
			}
		}
	}
	var all recordBudget
	seen := map[idspace.ID]bool{joiner: true}
	for _, id := range m.leavesForReply(joiner) {
		seen[id] = true
	}
	for _, id := range append(ids, spares...) {
		p := m.known.find(id)
		if p == nil || seen[id] || !all.add(p.record) {
			continue
		}
		seen[id] = true
		records = append(records, p.record)
	}
	return records
}

// holes lists, for each level up to the given one, the digits for which this node knows no node.
// They are the joining node's holes too, and the multicast may reach nodes that can fill them.
func (m *Member) holes(level int) (masks []byte) {
	s := m.tables.Space
	for l := range level + 1 {
		var mask uint16
		for d := range idspace.Digit(s.Radix()) {
			if d != s.Digit(m.tables.Self, l) && len(m.tables.Map.Slot(l, d)) == 0 {
				mask |= 1 << d
			}
		}
		masks = binary.BigEndian.AppendUint16(masks, mask)
	}
	return masks
}

// sendFillers tells a joining node of neighbors that would fill its holes (the watch list of
// P2PSIM), and of other joining nodes that are at least as near to it as this one. Everything
// below the level that its surrogate shares with it counts as a hole, because the surrogate knows
// no nodes there.
func (m *Member) sendFillers(e env.Env, joiner idspace.ID, holes []byte) {
	s := m.tables.Space
	var refs []byte
	fits := func(id idspace.ID) bool {
		l := s.CommonPrefix(id, joiner)
		return id != joiner && l < s.Digits() && len(holes) > 0 &&
			(2*l+2 > len(holes) || binary.BigEndian.Uint16(holes[2*l:])&(1<<s.Digit(id, l)) != 0)
	}
	for _, id := range m.tables.Map.Pins() {
		if id != joiner && s.CommonPrefix(id, joiner) >= s.CommonPrefix(m.tables.Self, joiner) || fits(id) {
			refs = wire.AppendRef(refs, m.known.ref(id))
		}
	}
	for _, n := range m.tables.Map.All() {
		if fits(n.ID) && !m.tables.Map.Pinned(n.ID) && len(refs) < maxFillers*10 {
			refs = wire.AppendRef(refs, m.known.ref(n.ID))
		}
	}
	if len(refs) > 0 {
		e.SendDial(joiner, &wire.Row{Refs: refs})
	}
}

// maxFillers bounds the nodes that one node names to a joining one.
const maxFillers = 64
