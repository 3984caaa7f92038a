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

// announceChanges is called after each change of the tables. It offers the entries of each table
// to the other one, tells heartbeat what each moved neighbor is now used for, and tells the other
// machines what has changed.
func (m *Member) announceChanges(e env.Env, c *env.Changed) {
	moved := m.moved(e)
	m.offerAcross()
	moved = append(moved, m.moved(e)...)
	slices.SortFunc(moved, idspace.Compare)
	moved = slices.Compact(moved)
	if m.tables.Client && len(moved) > 0 {
		defer m.nameRouters(e)
	}
	for _, id := range moved {
		if m.inTable(id) {
			m.tellHeartbeat(e, m.useOf(id))
		}
	}
	for _, id := range moved {
		if at, told := m.findTold(id); told && !m.inTable(id) {
			e.Post(&env.Use{Peer: id})
			m.exchanges[rowList].changed = e.Now()
			m.toldUses = slices.Delete(m.toldUses, at, at+1)
			m.useChanges++
			m.known.release(id)
			m.noteNamed(e, id)
			if !slices.Contains(c.Removed, id) {
				c.Removed = append(c.Removed, id)
			}
		}
	}
	e.Post(c)
}

// inTable reports whether id is in a table.
func (m *Member) inTable(id idspace.ID) bool { return m.tables.Map.Has(id) || m.tables.Leaves.Has(id) }

// tellHeartbeat tells heartbeat what a neighbor is used for, if that has changed.
func (m *Member) tellHeartbeat(e env.Env, u env.Use) {
	at, told := m.findTold(u.Peer)
	switch {
	case !told:
		m.exchanges[rowList].changed = e.Now()
		m.toldUses = slices.Insert(m.toldUses, at, u)
		m.known.retain(u.Peer)
	case m.toldUses[at] == u:
		return
	default:
		m.toldUses[at] = u
	}
	m.useChanges++
	e.Post(&u)
}

// findTold returns the index of a node in toldUses, or where it would be.
func (m *Member) findTold(id idspace.ID) (at int, found bool) {
	return slices.BinarySearchFunc(m.toldUses, id, func(u env.Use, id idspace.ID) int {
		return idspace.Compare(u.Peer, id)
	})
}

// isNeighbor reports whether heartbeat was told that a node is in a table.
func (m *Member) isNeighbor(id idspace.ID) bool {
	_, found := m.findTold(id)
	return found
}

// moved lists the nodes whose place in a table may have changed since the last call.
func (m *Member) moved(e env.Env) []idspace.ID {
	leaves, entries := m.tables.Leaves.Moved(), m.tables.Map.Moved()
	if len(leaves) > 0 {
		m.exchanges[leafList].changed = e.Now()
	}
	return append(leaves, entries...)
}

// offerAcross offers the members of the leaf set to the map and, if the leaf set has lost one,
// the entries of the map to the leaf set: their links exist anyway. Nodes that enter the map anew
// were offered to the leaf set by offerToTables.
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

// Changes counts the changes to what Check looks at.
func (m *Member) Changes() uint64 {
	return m.tables.Map.Changes() + m.tables.Leaves.Changes() + m.useChanges
}

// Check returns the first broken invariant: heartbeat knows what each node in the tables is used
// for, and knows of no others; and no table has room for a member of the other.
func (m *Member) Check() error {
	uses := m.uses()
	if len(uses) != len(m.toldUses) {
		return fmt.Errorf("membership: %d in the tables, heartbeat was told of %d", len(uses), len(m.toldUses))
	}
	for i, u := range uses {
		told := m.toldUses[i]
		u.Generation = told.Generation // a newer record may have been learned in this step
		if told != u {
			return fmt.Errorf("membership: %s is used as %s, heartbeat was told %s", u.Peer.Short(), u.Use.Name(), told.Use.Name())
		}
		if !m.tables.Map.Has(u.Peer) && m.tables.Map.Wants(u.Peer, unknownRTT) || m.wantsLeaf(u.Peer) {
			return fmt.Errorf("membership: %s is in one table, and the other has room for it", u.Peer.Short())
		}
	}
	return nil
}

// uses lists what each node in the tables is used for, in order of ID. It is the slow way to
// compute toldUses.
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

// OnPointed considers a node that has begun to point here: to use it costs no further link.
func (m *Member) OnPointed(e env.Env, p *env.Pointed) {
	m.known.ignoreUntil(p.Peer, 0)
	m.noteNamed(e, p.Peer)
	m.consider(e, p.Peer)
	m.joinProgress(e)
}

// OnUp notes in the tables that a neighbor is no longer suspected; routes depend on it.
func (m *Member) OnUp(e env.Env, x *env.Up) {
	m.tables.Map.SetState(x.Peer, neighbormap.Alive)
	m.tables.Leaves.SetState(x.Peer, leafset.Alive)
	e.Post(&env.Changed{})
}

// OnSuspect notes in the tables that a neighbor is suspected.
func (m *Member) OnSuspect(e env.Env, x *env.Suspect) {
	m.tables.Map.SetState(x.Peer, neighbormap.Suspect)
	m.tables.Leaves.SetState(x.Peer, leafset.Suspect)
	e.Post(&env.Changed{})
}

// OnDown takes a neighbor out of the tables. Its backups are there already.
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
		inLeaves = m.tables.Leaves.Bury(d.Peer) // the covered span has lost no living node
	}
	if inMap || inLeaves {
		c.Removed = []idspace.ID{d.Peer}
		m.forgetInsertion(e, d.Peer) // if it joins again, this node must get to know it anew
	}
	if d.Why == env.Unlinked {
		m.known.ignoreForUse(d.Peer, max(m.want(d.Peer), wire.Use_USE_SPARE), e.Now().Add(env.Jitter(e, m.cfg.Refused)))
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
	m.takeHearsay(e, d.Peer, d.Heirs, nil)
	m.reactToLoss(e, loss{of: d.Peer, inMap: inMap, inLeaves: inLeaves})
}

// refill looks for a node for the slot that gone has left empty: among the nodes that this one
// knows, and with one question to a neighbor with the same prefix.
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

// fillSlot considers all known nodes for the slot of a dead one, if that is empty.
func (m *Member) fillSlot(e env.Env, dead idspace.ID) {
	for _, p := range m.known.order {
		if p.id != dead && m.tables.Map.FillsHole(p.id) && m.sameSlot(p.id, dead) {
			m.consider(e, p.id)
		}
	}
}

// sameSlot reports whether two nodes belong into the same slot of the map.
func (m *Member) sameSlot(a, b idspace.ID) bool {
	return m.tables.Space.CommonPrefix(a, b) > m.tables.Space.CommonPrefix(m.tables.Self, b)
}
