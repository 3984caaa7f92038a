package membership

import (
	"fmt"
	"slices"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/leafset"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// announceChanges must be called after every change to the neighbor map or the leaf set. It first
// fills free positions in each table with entries of the other. It then tells heartbeat which links
// have changed their use, and posts c to the other state machines.
func (m *Member) announceChanges(e env.Env, c *env.Changed) {
	moved := m.moved(e)
	m.offerAcross()
	moved = append(moved, m.moved(e)...)
	slices.SortFunc(moved, idspace.Compare)
	moved = slices.Compact(moved)
	if m.tables.Client && len(moved) > 0 {
		defer m.advertiseRouters(e)
	}
	for _, id := range moved {
		if m.inTable(id) {
			m.reportUse(e, m.useOf(id))
		}
	}
	for _, id := range moved {
		if at, told := m.findReported(id); told && !m.inTable(id) {
			e.Post(&env.Use{Peer: id})
			m.exchanges[rowList].changed = e.Now()
			m.reportedUses = slices.Delete(m.reportedUses, at, at+1)
			m.useChanges++
			m.known.release(id)
			m.noteReported(e, id)
			if !slices.Contains(c.Removed, id) {
				c.Removed = append(c.Removed, id)
			}
		}
	}
	e.Post(c)
}

// inTable reports whether id is in the neighbor map or the leaf set.
func (m *Member) inTable(id idspace.ID) bool { return m.tables.Map.Has(id) || m.tables.Leaves.Has(id) }

// reportUse tells heartbeat what a neighbor's link is used for, unless the use is unchanged.
func (m *Member) reportUse(e env.Env, u env.Use) {
	at, told := m.findReported(u.Peer)
	switch {
	case !told:
		m.exchanges[rowList].changed = e.Now()
		m.reportedUses = slices.Insert(m.reportedUses, at, u)
		m.known.retain(u.Peer)
	case m.reportedUses[at] == u:
		return
	default:
		m.reportedUses[at] = u
	}
	m.useChanges++
	e.Post(&u)
}

// findReported returns the index of id in reportedUses, or the index at which to insert it.
func (m *Member) findReported(id idspace.ID) (at int, found bool) {
	return slices.BinarySearchFunc(m.reportedUses, id, func(u env.Use, id idspace.ID) int {
		return idspace.Compare(u.Peer, id)
	})
}

// isNeighbor reports whether id has been reported to heartbeat as a table entry.
func (m *Member) isNeighbor(id idspace.ID) bool {
	_, found := m.findReported(id)
	return found
}

// moved returns the nodes whose position in a table may have changed since the last call.
func (m *Member) moved(e env.Env) []idspace.ID {
	leaves, entries := m.tables.Leaves.Moved(), m.tables.Map.Moved()
	if len(leaves) > 0 {
		m.exchanges[leafList].changed = e.Now()
	}
	return append(leaves, entries...)
}

// offerAcross fills free positions in each table with nodes from the other table, which is cheap
// because their links already exist. Leaf set members are always offered to the neighbor map. Map
// entries are offered to the leaf set only after it has lost a member, because offerToTables
// already offered each of them when it was added.
func (m *Member) offerAcross() {
	for _, id := range m.tables.Leaves.All() {
		if !m.tables.Map.Has(id) {
			rtt, _ := m.links.RTT(id)
			m.enterSlot(neighbormap.Neighbor{ID: id, RTT: roundRTT(rtt), Suspect: m.tables.Leaves.Suspected(id)})
		}
	}
	losses := m.exchanges[leafList].losses
	if m.offeredLosses == losses {
		return
	}
	m.offeredLosses = losses
	for _, n := range m.tables.Map.All() {
		if m.enterLeaves(n.ID) && n.Suspect {
			m.tables.Leaves.SetState(n.ID, leafset.Suspect)
		}
	}
}

// Changes returns a counter that increases whenever the state that Check inspects changes.
func (m *Member) Changes() uint64 {
	return m.tables.Map.Changes() + m.tables.Leaves.Changes() + m.useChanges
}

// Check returns an error for the first violated invariant:
//   - heartbeat knows the current use of every table entry, and of no other node;
//   - neither table has room for an entry of the other table.
func (m *Member) Check() error {
	uses := m.uses()
	if len(uses) != len(m.reportedUses) {
		return fmt.Errorf("membership: %d in the tables, heartbeat was told of %d", len(uses), len(m.reportedUses))
	}
	for i, u := range uses {
		told := m.reportedUses[i]
		u.Generation = told.Generation // ignore the generation: a newer record may have just arrived
		if told != u {
			return fmt.Errorf("membership: %s is used as %s, heartbeat was told %s", u.Peer.Short(), u.Use.Name(), told.Use.Name())
		}
		if !m.tables.Map.Has(u.Peer) && m.tables.Map.Wants(u.Peer, unknownRTT) || m.wantsLeaf(u.Peer) {
			return fmt.Errorf("membership: %s is in one table, and the other has room for it", u.Peer.Short())
		}
	}
	return nil
}

// uses returns the link use of every table entry, sorted by ID. It recomputes from scratch what
// reportedUses maintains incrementally.
func (m *Member) uses() []env.Use {
	leaves := m.tables.Leaves.All()
	ids := slices.Clone(leaves)
	for _, n := range m.tables.Map.All() {
		ids = append(ids, n.ID)
	}
	slices.SortFunc(ids, idspace.Compare)
	ids = slices.Compact(ids)
	uses := make([]env.Use, 0, len(ids))
	for _, id := range ids {
		uses = append(uses, m.useOf(id))
	}
	return uses
}

func (m *Member) useOf(id idspace.ID) env.Use {
	u := env.Use{Peer: id, Use: wire.Use_USE_SPARE}
	if p := m.known.find(id); p != nil {
		u.Generation = p.stamp.Generation
	}
	level, primary := m.tables.Map.Primary(id)
	switch {
	case m.tables.Leaves.Has(id):
		u.Use = wire.Use_USE_LEAF
	case m.tables.Map.Sole(id):
		u.Use = wire.Use_USE_SOLE
	}
	u.Protect = u.Use == wire.Use_USE_LEAF || primary && level <= 1 || m.tables.Client
	return u
}

// OnPointed is called when a peer has added this node to its tables. The peer becomes a candidate
// for this node's tables in turn, because using it needs no additional link.
func (m *Member) OnPointed(e env.Env, p *env.BackpointerAdded) {
	m.known.ignoreUntil(p.Peer, 0)
	m.noteReported(e, p.Peer)
	m.consider(e, p.Peer)
	m.joinProgress(e)
}

// OnUp clears a neighbor's suspect mark in the tables, so that routing uses the neighbor again.
func (m *Member) OnUp(e env.Env, x *env.Up) {
	m.tables.Map.SetState(x.Peer, neighbormap.Alive)
	m.tables.Leaves.SetState(x.Peer, leafset.Alive)
	e.Post(&env.Changed{})
}

// OnSuspect marks a neighbor as suspect in the tables, so that routing avoids it.
func (m *Member) OnSuspect(e env.Env, x *env.Suspect) {
	m.tables.Map.SetState(x.Peer, neighbormap.Suspect)
	m.tables.Leaves.SetState(x.Peer, leafset.Suspect)
	e.Post(&env.Changed{})
}

// OnDown removes a neighbor from the tables. The backups in its slot take over immediately.
func (m *Member) OnDown(e env.Env, d *env.Down) {
	c := &env.Changed{}
	switch d.Why {
	case env.CutOff:
		m.markUnreachable(e, d.Peer, d.By)
	case env.Dead:
		if m.retryBeforeDeath(e, d.Peer) {
			d = &env.Down{Peer: d.Peer, Why: env.CutOff}
		}
	}
	lives := d.Why == env.Unlinked || d.Why == env.CutOff
	if !lives {
		c.Dead = []idspace.ID{d.Peer}
	}
	inMap, inLeaves := m.tables.Map.Remove(d.Peer), false
	if lives {
		inLeaves = m.tables.Leaves.Remove(d.Peer)
	} else {
		inLeaves = m.tables.Leaves.Bury(d.Peer) // unlike Remove, keeps the arc known to be complete
	}
	if inMap || inLeaves {
		c.Removed = []idspace.ID{d.Peer}
		m.forgetInsertion(e, d.Peer) // if the peer rejoins, it must be inserted again
	}
	if d.Why == env.Unlinked {
		m.known.ignoreForUse(d.Peer, max(m.want(d.Peer), wire.Use_USE_SPARE), e.Now().Add(env.Jitter(e, refusedRetryDelay)))
	}
	if inMap {
		m.exchanges[rowList].losses++
	}
	if inLeaves {
		m.exchanges[leafList].losses++
	}
	m.announceChanges(e, c)
	m.partition.onDown(e, d)
	if inMap && m.tables.Phase == surrogate.Client {
		m.findRouters(e)
	} else if inMap && m.tables.Map.FillsHole(d.Peer) {
		m.refill(e, d.Peer)
	}
	m.handleRefs(e, d.Peer, d.Heirs, nil)
	m.reactToLoss(e, loss{of: d.Peer, inMap: inMap, inLeaves: inLeaves})
}

// refill looks for a new node for the slot that the lost neighbor gone has left empty. It probes
// the known nodes that fit the slot. Subject to a rate limit, it also asks one neighbor of the same
// level for its row.
func (m *Member) refill(e env.Env, gone idspace.ID) {
	m.fillSlot(e, gone)
	if m.lastRefill != 0 && e.Now().Sub(m.lastRefill) < m.cfg.LeafPeriod/4 {
		return
	}
	m.lastRefill = e.Now()
	level := m.tables.Space.CommonPrefix(m.tables.Self, gone)
	if to, ok := m.randomOf(e, m.tables.Map.Row(level)); ok {
		m.sendRow(e, to, rowToSend{level: level, ask: true})
	}
}

// fillSlot probes the known nodes that could take the place of node dead, if its slot is now empty.
func (m *Member) fillSlot(e env.Env, dead idspace.ID) {
	for _, p := range m.known.order {
		if p.id != dead && m.tables.Map.FillsHole(p.id) && m.sameSlot(p.id, dead) {
			m.consider(e, p.id)
		}
	}
}

// sameSlot reports whether a and b belong in the same slot of the neighbor map.
func (m *Member) sameSlot(a, b idspace.ID) bool {
	return m.tables.Space.CommonPrefix(a, b) > m.tables.Space.CommonPrefix(m.tables.Self, b)
}
