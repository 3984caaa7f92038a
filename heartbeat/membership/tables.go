package membership

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// neighborTables decides which nodes the neighbor map and the leaf set have room for, adds and
// removes them, and announces each change. It neither probes nor sends messages.
//
// Invariants, which check verifies: heartbeat knows the use of every table entry, and neither table
// has room for an entry of the other.
type neighborTables struct {
	nodeState
	unreachable *unreachableSet
	routers     *routerSet
	hub         hubState // written by probeQueue
	noProximity bool     // Config.NoProximity

	joinedAt      mono.Time            // when this node became a member or a client
	changed       [listKinds]mono.Time // when a neighbor was last added or removed
	losses        [listKinds]uint32    // neighbors lost, not counting those replaced by a better one
	offeredLosses uint32               // leaf set losses when offerAcross last refilled the leaf set
	reportedUses  []env.Use            // link uses last reported to heartbeat, sorted by ID
	useChanges    uint64               // number of changes to reportedUses
}

// setJoined records that this node became a member or a client at the given time.
func (t *neighborTables) setJoined(as surrogate.Phase, at mono.Time) {
	t.tables.Phase, t.joinedAt = as, at
}

// age returns the time since the join.
func (t *neighborTables) age(now mono.Time) time.Duration { return now.Sub(t.joinedAt) }

// unchangedFor returns the time since table l last gained or lost a neighbor.
func (t *neighborTables) unchangedFor(l listKind, now mono.Time) time.Duration {
	return now.Sub(t.changed[l])
}

// markUnstable treats the neighbor map as if it had just changed.
func (t *neighborTables) markUnstable(now mono.Time) { t.changed[rowList] = now }

// announceChanges must be called after every change to the neighbor map or the leaf set. It first
// fills free positions in each table with entries of the other. It then tells heartbeat which links
// have changed their use, and posts c to the other state machines.
func (t *neighborTables) announceChanges(e env.Env, c *env.Changed) {
	moved := t.moved(e)
	t.offerAcross()
	moved = append(moved, t.moved(e)...)
	slices.SortFunc(moved, idspace.Compare)
	moved = slices.Compact(moved)
	for _, id := range moved {
		if t.tables.Has(id) {
			t.reportUse(e, t.useOf(id))
		}
	}
	for _, id := range moved {
		if at, told := t.findReported(id); told && !t.tables.Has(id) {
			e.Post(&env.Use{Peer: id})
			t.changed[rowList] = e.Now()
			t.reportedUses = slices.Delete(t.reportedUses, at, at+1)
			t.useChanges++
			t.known.release(id)
			t.known.noteReported(e, id)
			if !slices.Contains(c.Removed, id) {
				c.Removed = append(c.Removed, id)
			}
		}
	}
	e.Post(c)
	if t.tables.Client && len(moved) > 0 {
		t.routers.advertise(e, t.all())
	}
}

// reportUse tells heartbeat what a neighbor's link is used for, unless the use is unchanged.
func (t *neighborTables) reportUse(e env.Env, u env.Use) {
	at, told := t.findReported(u.Peer)
	switch {
	case !told:
		t.changed[rowList] = e.Now()
		t.reportedUses = slices.Insert(t.reportedUses, at, u)
		t.known.retain(u.Peer)
	case t.reportedUses[at] == u:
		return
	default:
		t.reportedUses[at] = u
	}
	t.useChanges++
	e.Post(&u)
}

// findReported returns the index of id in reportedUses, or the index at which to insert it.
func (t *neighborTables) findReported(id idspace.ID) (at int, found bool) {
	return slices.BinarySearchFunc(t.reportedUses, id, func(u env.Use, id idspace.ID) int {
		return idspace.Compare(u.Peer, id)
	})
}

// isReported reports whether id has been reported to heartbeat as a table entry.
func (t *neighborTables) isReported(id idspace.ID) bool {
	_, found := t.findReported(id)
	return found
}

// moved returns the nodes whose position in a table may have changed since the last call.
func (t *neighborTables) moved(e env.Env) []idspace.ID {
	leaves, entries := t.tables.Leaves.Moved(), t.tables.Map.Moved()
	if len(leaves) > 0 {
		t.changed[leafList] = e.Now()
	}
	return append(leaves, entries...)
}

// offerAcross fills free positions in each table with nodes from the other table, which is cheap
// because their links already exist. Leaf set members are always offered to the neighbor map. Map
// entries are offered to the leaf set only after it has lost a member, because offer
// already offered each of them when it was added.
func (t *neighborTables) offerAcross() {
	for _, id := range t.tables.Leaves.All() {
		if !t.tables.Map.Has(id) {
			rtt, _ := t.links.RTT(id)
			t.enterSlot(neighbormap.Neighbor{ID: id, RTT: t.metric(id, rtt), Suspect: t.tables.Leaves.Suspected(id)})
		}
	}
	losses := t.losses[leafList]
	if t.offeredLosses == losses {
		return
	}
	t.offeredLosses = losses
	for _, n := range t.tables.Map.All() {
		if t.enterLeaves(n.ID) && n.Suspect {
			t.tables.Leaves.SetState(n.ID, leafset.Suspect)
		}
	}
}

// changes returns a counter that increases whenever the state that check inspects changes.
func (t *neighborTables) changes() uint64 {
	return t.tables.Map.Changes() + t.tables.Leaves.Changes() + t.useChanges
}

// check returns an error for the first violated invariant:
//   - heartbeat knows the current use of every table entry, and of no other node;
//   - neither table has room for an entry of the other table.
func (t *neighborTables) check() error {
	uses := t.uses()
	if len(uses) != len(t.reportedUses) {
		return fmt.Errorf("membership: %d in the tables, heartbeat was told of %d", len(uses), len(t.reportedUses))
	}
	for i, u := range uses {
		told := t.reportedUses[i]
		u.Generation = told.Generation // ignore the generation: a newer record may have just arrived
		if told != u {
			return fmt.Errorf("membership: %s is used as %s, heartbeat was told %s", u.Peer.Short(), u.Use.Name(), told.Use.Name())
		}
		if (!t.tables.Map.Has(u.Peer) && t.tables.Map.Wants(u.Peer, unknownRTT)) || t.wantsLeaf(u.Peer) {
			return fmt.Errorf("membership: %s is in one table, and the other has room for it", u.Peer.Short())
		}
	}
	return nil
}

// uses returns the link use of every table entry, sorted by ID. It recomputes from scratch what
// reportedUses maintains incrementally.
func (t *neighborTables) uses() []env.Use {
	ids := t.all()
	uses := make([]env.Use, 0, len(ids))
	for _, id := range ids {
		uses = append(uses, t.useOf(id))
	}
	return uses
}

func (t *neighborTables) useOf(id idspace.ID) env.Use {
	u := env.Use{Peer: id, Use: wire.Use_USE_SPARE, Generation: t.known.generation(id)}
	level, primary := t.tables.Map.Primary(id)
	switch {
	case t.tables.Leaves.Has(id):
		u.Use = wire.Use_USE_LEAF
	case t.tables.Map.Sole(id):
		u.Use = wire.Use_USE_SOLE
	}
	topPrimary := primary && level <= 1
	u.Protect = u.Use == wire.Use_USE_LEAF || topPrimary || t.tables.Client
	return u
}

// onUp clears a neighbor's suspect mark in the tables, so that routing uses the neighbor again.
func (t *neighborTables) onUp(e env.Env, x *env.Up) {
	t.tables.Map.SetState(x.Peer, neighbormap.Alive)
	t.tables.Leaves.SetState(x.Peer, leafset.Alive)
	e.Post(&env.Changed{})
}

// onSuspect marks a neighbor as suspect in the tables, so that routing avoids it.
func (t *neighborTables) onSuspect(e env.Env, x *env.Suspect) {
	t.tables.Map.SetState(x.Peer, neighbormap.Suspect)
	t.tables.Leaves.SetState(x.Peer, leafset.Suspect)
	e.Post(&env.Changed{})
}

// all returns all nodes in the tables, sorted by ID.
func (t *neighborTables) all() (ids []idspace.ID) {
	ids = t.tables.Leaves.All()
	for _, n := range t.tables.Map.All() {
		ids = append(ids, n.ID)
	}
	slices.SortFunc(ids, idspace.Compare)
	return slices.Compact(ids)
}

func (t *neighborTables) isEmpty() bool {
	return t.tables.Leaves.Len() == 0 && t.tables.Map.Len() == 0
}

// remove takes a lost neighbor out of the tables, and reports which of them contained it. The
// caller must call announceChanges.
func (t *neighborTables) remove(d *env.Down) (inMap, inLeaves bool) {
	inMap = t.tables.Map.Remove(d.Peer)
	if stillAlive(d) {
		inLeaves = t.tables.Leaves.Remove(d.Peer)
	} else {
		inLeaves = t.tables.Leaves.Bury(d.Peer) // unlike Remove, keeps the arc known to be complete
	}
	if inMap {
		t.losses[rowList]++
	}
	if inLeaves {
		t.losses[leafList]++
	}
	return inMap, inLeaves
}

// stillAlive reports whether only the link to a neighbor was lost.
func stillAlive(d *env.Down) bool { return d.Why == env.Unlinked || d.Why == env.CutOff }

// offer offers node id to both tables and reports whether either now contains it.
func (t *neighborTables) offer(id idspace.ID, rtt time.Duration) bool {
	t.known.updateGroup(id)
	t.enterLeaves(id)
	t.enterSlot(neighbormap.Neighbor{ID: id, RTT: t.rankRTT(id, rtt)})
	return t.tables.Has(id)
}

// metric returns the distance by which node id competes for a slot. That is rtt, rounded to 250 µs
// so that jitter does not reorder slots. Without proximity neighbor selection, it is arbitrary.
func (t *neighborTables) metric(id idspace.ID, rtt time.Duration) time.Duration {
	if t.noProximity {
		return ArbitraryDistance(t.tables.Self, id)
	}
	return rtt.Round(250 * time.Microsecond)
}

// ArbitraryDistance returns a pseudorandom distance of up to a second between two nodes.
func ArbitraryDistance(a, b idspace.ID) time.Duration {
	const tail = idspace.Size - 2 // the leading digits are not random within a slot
	return time.Duration(1+int(binary.BigEndian.Uint16(a[tail:])^binary.BigEndian.Uint16(b[tail:]))) * time.Second >> 16
}

// remeasure re-sorts the slots by the current RTT estimates.
func (t *neighborTables) remeasure(e env.Env) {
	reordered := false
	for _, n := range t.tables.Map.All() {
		if rtt, ok := t.links.RTT(n.ID); ok {
			reordered = t.tables.Map.Update(n.ID, t.rankRTT(n.ID, rtt)) || reordered
		}
	}
	if reordered {
		t.announceChanges(e, &env.Changed{})
	}
}

// reset empties the tables and returns this node to the Idle phase.
func (t *neighborTables) reset(e env.Env) {
	t.tables.Phase = surrogate.Idle
	for _, id := range t.all() {
		t.tables.Map.Remove(id)
		t.tables.Leaves.Remove(id)
	}
	t.unreachable.reset()
	t.hub = hubState{}
	t.announceChanges(e, &env.Changed{})
}

// mapIsStable reports whether the neighbor map has been unchanged for stableAfter. Row messages
// include network coordinates only while the map is stable. Coordinates make up more than half of
// such a message and only fine-tune the map, so they are not worth their cost under churn.
func (t *neighborTables) mapIsStable(e env.Env) bool {
	return t.unchangedFor(rowList, e.Now()) > stableAfter
}

func (t *neighborTables) leafRefs() []byte {
	ids := t.tables.Leaves.All()
	refs := make([]byte, 0, len(ids)*wire.RefSize)
	return t.known.appendRefs(refs, ids...)
}

// want returns the role (link use) that node id would have in the tables: leaf set member, only
// node of a slot, or backup. It returns USE_NONE if no table has room for id. The node's RTT is not
// taken into account.
func (t *neighborTables) want(id idspace.ID) wire.Use {
	switch {
	case id == t.tables.Self || (t.tables.Client && !t.routers.wants(id)):
		return wire.Use_USE_NONE
	case t.tables.Client:
		return wire.Use_USE_SOLE
	case t.wantsLeaf(id):
		return wire.Use_USE_LEAF
	}
	return t.wantInMap(id)
}

func (t *neighborTables) wantInMap(id idspace.ID) wire.Use {
	switch {
	case t.tables.Map.FillsHole(id):
		return wire.Use_USE_SOLE
	case t.wantsSlot(id, unknownRTT):
		return wire.Use_USE_SPARE
	}
	return wire.Use_USE_NONE
}

// wouldBeWrongRoot reports whether, without id in its map, this node would wrongly act as root for
// keys that belong to id. That is the case if all slots from id's digit up to this node's digit are
// empty (docs/protocol/README.md §2.4). Otherwise the missing entry costs only one extra hop,
// through the next nonempty slot.
func (t *neighborTables) wouldBeWrongRoot(id idspace.ID) bool {
	return !t.tables.Map.Has(id) && t.losesKeysTo(id)
}

// losesKeysTo reports whether the slots from id's digit up to this node's hold no other node.
func (t *neighborTables) losesKeysTo(id idspace.ID) bool {
	s := t.tables.Space
	level := t.tables.LevelOf(id)
	own, mask := s.Digit(t.tables.Self, level), idspace.Digit(s.Radix()-1)
	for d := s.Digit(id, level); d != own; d = (d + 1) & mask {
		if slot := t.tables.Map.Slot(level, d); len(slot) > 1 || (len(slot) == 1 && slot[0].ID != id) {
			return false
		}
	}
	return true
}
