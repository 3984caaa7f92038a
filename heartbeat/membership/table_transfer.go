package membership

import (
	"encoding/binary"
	"slices"

	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// A joining node fills its tables from three sources:
//   - Each node on the path of the join request contributes one row of its neighbor map.
//   - The surrogate sends its closest ring neighbors in the reply, and the rest of its tables
//     later.
//   - Recipients of the multicast that announces the node report nodes for its empty slots.

// maxRecordBytes limits the total size of the records in one message. A count limit is not enough,
// because any node may sign a record of the maximum size.
const maxRecordBytes = wire.MaxBody * 3 / 4

// recordBudget tracks the number and total size of the records in one message.
type recordBudget struct{ records, bytes int }

// add reports whether r fits in the message and, if so, charges it to the budget.
func (p *recordBudget) add(r *wire.SignedRecord) bool {
	if p.records == wire.MaxRecords || p.bytes+r.Size() > maxRecordBytes {
		return false
	}
	p.records, p.bytes = p.records+1, p.bytes+r.Size()
	return true
}

// rowFor returns the row of this node's neighbor map that is useful to the joining node joiner. The
// row's level is the length of the prefix that the two nodes' IDs share.
func (in *inserter) rowFor(joiner idspace.ID) *wire.Loan {
	l := &wire.Loan{Lender: in.known.record(in.tables.Self)}
	for _, n := range in.tables.Map.Row(in.tables.LevelOf(joiner)) {
		if n.ID != joiner && len(l.Refs) < wire.MaxRefs*10 {
			l.Refs = in.known.appendRefs(l.Refs, n.ID)
		}
	}
	return l
}

// leavesInReply is the number of ring neighbors per side that the surrogate includes in its reply
// to a join request. The joining node can then start dialing these neighbors before the rest of the
// tables arrive.
const leavesInReply = 4

// recordsForReply returns the records for a join reply: this node's own and those of its closest
// ring neighbors.
func (in *inserter) recordsForReply(joiner idspace.ID) []*wire.SignedRecord {
	records := []*wire.SignedRecord{in.known.record(in.tables.Self)}
	for _, id := range in.leavesForReply(joiner) {
		if p := in.known.find(id); p != nil && id != joiner {
			records = append(records, p.record)
		}
	}
	return records
}

// leavesForReply returns the ring neighbors to include in the reply to joiner's join request. If
// other nodes are joining too, it omits the neighbors that will dial joiner themselves, to avoid
// duplicate connections. Their records are sent later, once joiner knows not to dial them (see
// incomingLinks).
func (in *inserter) leavesForReply(joiner idspace.ID) []idspace.ID {
	nearest := in.tables.Leaves.Nearest(leavesInReply)
	if len(in.otherJoiners(joiner)) == 0 {
		return nearest
	}
	return slices.DeleteFunc(nearest, func(id idspace.ID) bool { return in.multicastReaches(id, joiner) })
}

// recordsAfterReply returns the node records that the surrogate sends to joiner after the join
// reply. The most important come first: the rest of the leaf set, then the primary of each slot
// (deepest level first), then the nodes that the surrogate cannot reach, then the backups.
func (in *inserter) recordsAfterReply(joiner idspace.ID) (records []*wire.SignedRecord) {
	ids := in.tables.Leaves.All()
	var spares []idspace.ID
	for level := in.tables.Map.Levels() - 1; level >= 0; level-- {
		for _, n := range in.tables.Map.Row(level) {
			if _, primary := in.tables.Map.Primary(n.ID); primary {
				ids = append(ids, n.ID)
			} else if !in.links.ShortLived() { // under high churn the joiner keeps no backups
				spares = append(spares, n.ID)
			}
		}
	}
	var all recordBudget
	seen := map[idspace.ID]bool{joiner: true}
	for _, id := range in.leavesForReply(joiner) {
		seen[id] = true
	}
	for _, id := range slices.Concat(ids, in.tables.Away, spares) {
		p := in.known.find(id)
		if p == nil || seen[id] || !all.add(p.record) {
			continue
		}
		seen[id] = true
		records = append(records, p.record)
	}
	return records
}

// holes returns one 16-bit mask of this node's empty slots for each level from 0 to level. A
// joining node that copies this node's tables has the same empty slots. The masks go into the
// multicast that announces the node, so that recipients can report nodes for those slots.
func (in *inserter) holes(level int) (masks []byte) {
	s := in.tables.Space
	for l := range level + 1 {
		var mask uint16
		for d := range idspace.Digit(s.Radix()) {
			if d != s.Digit(in.tables.Self, l) && len(in.tables.Map.Slot(l, d)) == 0 {
				mask |= 1 << d
			}
		}
		masks = binary.BigEndian.AppendUint16(masks, mask)
	}
	return masks
}

// sendFillers tells the joining node joiner about nodes that it may be missing:
//   - neighbors that fit one of its empty slots (the watch list of P2PSIM);
//   - other joining nodes whose IDs share at least as long a prefix with joiner as this node's
//     does.
//
// holes holds one bit mask of empty slots per level. At levels beyond the last mask, every slot
// counts as empty, because the surrogate knows no nodes there.
func (in *inserter) sendFillers(e env.Env, joiner idspace.ID, holes []byte) {
	s := in.tables.Space
	var refs []byte
	fits := func(id idspace.ID) bool {
		l := s.CommonPrefix(id, joiner)
		return id != joiner && l < s.Digits() && len(holes) > 0 &&
			(2*l+2 > len(holes) || binary.BigEndian.Uint16(holes[2*l:])&(1<<s.Digit(id, l)) != 0)
	}
	for _, id := range in.tables.Map.Pins() {
		if (id != joiner && in.multicastReaches(id, joiner)) || fits(id) {
			refs = in.known.appendRefs(refs, id)
		}
	}
	for _, n := range in.tables.Map.All() {
		if fits(n.ID) && !in.tables.Map.Pinned(n.ID) && len(refs) < maxFillers*10 {
			refs = in.known.appendRefs(refs, n.ID)
		}
	}
	if len(refs) > 0 {
		e.SendDial(joiner, &wire.Row{Refs: refs}, in.joinerPriority(joiner))
	}
}

// maxFillers limits the number of nodes that this node reports to a joiner in one message.
const maxFillers = 64

// otherJoiners returns the nodes that are joining at the same time as joiner, as far as this node
// takes part in their insertion. It includes only nodes that will receive the multicast that
// announces joiner.
func (in *inserter) otherJoiners(joiner idspace.ID) (ids []idspace.ID) {
	for id, i := range in.insertions { // the result is sorted below
		unfinished := i.stage != partDone || (i.asSurrogate && i.result == nil)
		if id != joiner && in.multicastReaches(id, joiner) && unfinished {
			ids = append(ids, id)
		}
	}
	slices.SortFunc(ids, idspace.Compare)
	return ids[:min(len(ids), maxFillers)]
}

// multicastReaches reports whether node id would receive the multicast if this node announced the
// joining node joiner.
func (in *inserter) multicastReaches(id, joiner idspace.ID) bool {
	return in.tables.Space.CommonPrefix(id, joiner) >= in.tables.LevelOf(joiner)
}

// reportOtherJoiners sends joiner the references of the nodes that are joining concurrently.
func (in *inserter) reportOtherJoiners(e env.Env, joiner idspace.ID) {
	refs := in.known.appendRefs(nil, in.otherJoiners(joiner)...)
	if len(refs) > 0 {
		e.SendDial(joiner, &wire.Row{Refs: refs}, env.Required)
	}
}
