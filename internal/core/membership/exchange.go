package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/core/links"
	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// exchangeLeaves sends the leaf set to one ring neighbor and requests that neighbor's leaf set in
// return (Bamboo's push-pull).
func (m *Member) exchangeLeaves(e env.Env) {
	m.schedule(e, timerLeaf, m.cfg.LeafPeriod)
	ids := m.tables.Leaves.All()
	leaves := make([]neighbormap.Neighbor, len(ids))
	for i, id := range ids {
		leaves[i] = neighbormap.Neighbor{ID: id, Suspect: m.tables.Leaves.Suspected(id)}
	}
	if to, ok := m.leafPartner(e, leaves); ok {
		m.beginExchange(leafList, to)
		m.sendLeaves(e, to, stepRequest)
	}
}

func (m *Member) sendLeaves(e env.Env, to idspace.ID, why exchangeStep) {
	l := listContent{refs: m.neighbors.leafRefs()} // no coordinates: leaf set membership does not depend on RTT
	digest, have := m.abridge(e, outgoingList{to, leafList, why}, &l)
	up, down := m.spanClaim()
	e.Send(to, &wire.LeafSet{
		Refs: l.refs, Coords: l.coords, WantReply: why == stepRequest, Up: up, Down: down,
		Digest: digest, Have: have, DeadRefs: m.links.Hints(to, e.Now()),
	})
}

// exchangeInSite exchanges the first row with a random neighbor in this node's site, while the map
// is being built. That row lists the other nodes of the site, which all need links to each other to
// agree on their near nodes.
func (m *Member) exchangeInSite(e env.Env) {
	if m.neighbors.age(e.Now()) > mapBuildTime || m.links.ShortLived() {
		return
	}
	local := slices.DeleteFunc(m.tables.Map.All(), func(n neighbormap.Neighbor) bool { return !m.sharesSite(n.ID) })
	if to, ok := randomOf(e, local); ok {
		m.sendRow(e, to, rowToSend{ask: true})
	}
}

// sharesSite reports whether id is a neighbor in this node's site, and the site must be discovered:
// the overlay has other sites, and is larger than the leaf set.
func (m *Member) sharesSite(id idspace.ID) bool {
	l := m.links.Link(id)
	leaves := m.tables.Leaves
	return l != nil && l.InSite() && leaves.Len() == len(leaves.CW())+len(leaves.CCW()) && !m.links.AllWithin(links.SiteRTT)
}

// preferKnownRows narrows the choice of partner for a row exchange, to save bandwidth. Seven times
// in eight, it returns only those neighbors in row whose own row this node already has, so that the
// exchange needs just a digest. A uniform choice among a hundred neighbors would rarely repeat a
// partner. Little is lost, because in a stable overlay a new partner reports few new nodes.
func (m *Member) preferKnownRows(e env.Env, row []neighbormap.Neighbor) []neighbormap.Neighbor {
	known := slices.DeleteFunc(slices.Clone(row), func(n neighbormap.Neighbor) bool {
		s := m.digests[n.ID]
		return n.Suspect || s == nil || s[rowList].theirs == 0 || s[rowList].losses != m.neighbors.losses[rowList]
	})
	if len(known) == 0 || e.Rand().IntN(8) == 0 {
		return row
	}
	return known
}

// considerKnown looks for new table entries among the nodes that this node already knows:
//   - For any free position, it tries the peers that have this node in their tables, because their
//     links already exist.
//   - For empty slots and the leaf set, it tries every known node. A node that once refused a link
//     may have capacity now, and no peer may ever report it again.
//
// It returns true if some node that could fill an empty slot or enter the leaf set is worth
// probing.
func (m *Member) considerKnown(e env.Env) (lacking bool) {
	for _, l := range m.links.All() {
		if l.Mine == wire.Use_USE_NONE && l.Theirs != wire.Use_USE_NONE {
			m.consider(e, l.ID)
		}
	}
	for _, p := range m.known.order {
		if use := m.neighbors.want(p.id); use >= wire.Use_USE_SOLE {
			lacking = lacking || !m.notWorthProbing(e, p, use)
			m.consider(e, p.id)
		}
	}
	return lacking
}

// exploreKnown probes one node from the directory. It prefers a sampled peer whose liveness check
// is due. Otherwise it may measure a random non-neighbor, in case that node is closer than a
// neighbor. The directory is the only source of such nodes in a stable overlay, where peers
// exchange only digests.
func (m *Member) exploreKnown(e env.Env) {
	if m.measureOne(e, m.sampler.stale(e)) || !m.explorationDue(e) {
		return
	}
	m.explore(e, slices.DeleteFunc(slices.Clone(m.known.order), func(p *knownNode) bool {
		return p.id == m.tables.Self || m.neighbors.has(p.id)
	}))
}

// rowToSend specifies the level of the row to send, and whether to request the receiver's row.
type rowToSend struct {
	level int
	ask   bool
}

func (m *Member) sendRow(e env.Env, to idspace.ID, r rowToSend) {
	row := m.tables.Map.Row(r.level)
	unbiased := m.sampler.unbiased(e, r.level)
	maxRefs := min(len(row)+len(unbiased), wire.MaxRefs)
	l := listContent{refs: make([]byte, 0, maxRefs*wire.RefSize)}
	withCoords := m.neighbors.mapIsStable(e) || m.sharesSite(to)
	if withCoords {
		l.coords = make([]byte, 0, maxRefs*wire.CoordSize)
	}
	for _, n := range row[:min(len(row), wire.MaxRefs)] {
		if n.ID != to {
			l.refs = wire.AppendRef(l.refs, m.known.ref(n.ID))
			if withCoords {
				l.coords = m.appendCoord(l.coords, n.ID)
			}
		}
	}
	d := outgoingList{to: to, list: rowList}
	if r.ask {
		d.step = stepRequest
	}
	for _, id := range unbiased {
		if wire.CountRefs(l.refs) < wire.MaxRefs && id != to && !slices.ContainsFunc(row, func(n neighbormap.Neighbor) bool { return n.ID == id }) {
			l.refs = wire.AppendRef(l.refs, m.known.ref(id))
			if withCoords {
				l.coords = m.appendCoord(l.coords, id)
			}
		}
	}
	digest, have := uint32(0), uint32(0)
	if r.level == m.tables.Space.CommonPrefix(m.tables.Self, to) {
		digest, have = m.abridge(e, d, &l)
	}
	e.Send(to, &wire.Row{
		Level: uint32(r.level), Refs: l.refs, Coords: l.coords, WantReply: r.ask,
		Digest: digest, Have: have, DeadRefs: m.links.Hints(to, e.Now()),
	})
}

const (
	// ageDivisor sets a new member's interval between table exchanges. The interval is the time since
	// the join divided by ageDivisor.
	ageDivisor = 4
	// mapBuildTime is roughly how long a new member needs to find the closest nodes for its map.
	mapBuildTime = 5 * time.Minute
)

// schedule sets timer what, for the next leaf set or row exchange. period is the base interval. The
// actual interval is shorter right after the join and while two overlays merge. It is longer while
// the tables are stable, exchanges go unanswered or the link is congested.
func (m *Member) schedule(e env.Env, what uint8, period time.Duration) {
	soonest := period / time.Duration(m.cfg.Eager)
	switch age := m.neighbors.age(e.Now()); {
	case e.Congested() && (age < EagerFor || m.partition.merging(e.Now())):
		period = max(period/2, m.cfg.LeafPeriod)
	case m.partition.merging(e.Now()):
		period = soonest
	case age < EagerFor:
		period = min(max(age/ageDivisor, soonest), period)
	case what == timerLeaf:
		period = m.exchanges[leafList].stretch(m.neighbors.unchangedFor(leafList, e.Now()), period, MaxStretch)
	case age > mapBuildTime:
		period = m.exchanges[rowList].stretch(m.neighbors.unchangedFor(rowList, e.Now()), 2*period, MaxStretch)
	default:
		period = m.exchanges[rowList].stretch(m.neighbors.unchangedFor(rowList, e.Now()), period, MaxStretch)
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: what}, env.Jitter(e, period))
}

// randomOf returns a random neighbor from among. It skips suspects, so that an overloaded node gets
// no extra work. It modifies among, so callers must pass a copy.
func randomOf(e env.Env, among []neighbormap.Neighbor) (idspace.ID, bool) {
	alive := slices.DeleteFunc(among, func(n neighbormap.Neighbor) bool { return n.Suspect })
	if len(alive) == 0 {
		return idspace.ID{}, false
	}
	return alive[e.Rand().IntN(len(alive))].ID, true
}

// OnLeafSet handles a peer's leaf set. The listed nodes become candidates for this node's tables.
// This node replies with its own leaf set if the peer requested it or turns out not to have it.
func (m *Member) OnLeafSet(e env.Env, from idspace.ID, s *wire.LeafSet) {
	open := m.handleRefs(e, from, s.Refs, s.Coords)
	m.handleSpanClaim(e, from, s)
	m.passHints(e, from, s.DeadRefs)
	a := incomingList{from, leafList, s.Digest, s.Have, s.Whole() && !open}
	lacking := m.updateDigests(a)
	if m.tables.Phase != surrogate.Idle && (s.WantReply || lacking) {
		m.sendLeaves(e, from, stepReply)
	}
}

// OnRow handles a row of a peer's neighbor map. The listed nodes become candidates for this node's
// tables. This node replies with its own row if the peer requested it or turns out not to have it.
func (m *Member) OnRow(e env.Env, from idspace.ID, r *wire.Row) {
	m.noteOtherJoiners(from)
	open := m.handleRefs(e, from, r.Refs, r.Coords)
	m.passHints(e, from, r.DeadRefs)
	lacking := false
	if int(r.Level) == m.tables.Space.CommonPrefix(m.tables.Self, from) {
		lacking = m.updateDigests(incomingList{from, rowList, r.Digest, r.Have, r.Whole() && !open})
	}
	if m.tables.Phase != surrogate.Idle && (r.WantReply && int(r.Level) < m.tables.Space.Digits() || lacking) {
		m.sendRow(e, from, rowToSend{level: int(r.Level)})
	}
}

// passHints asks heartbeat to probe the nodes that a neighbor reports as dead.
func (m *Member) passHints(e env.Env, from idspace.ID, dead []byte) {
	if len(dead) > 0 {
		e.Post(&env.Hints{From: from, Refs: dead})
	}
}

// handleRefs looks for new table entries among the nodes that peer from has listed in packed:
//   - A known node is probed if a table has room for it.
//   - Of the other known nodes, one may be probed in case it is closer than a neighbor.
//   - For an unknown node that looks useful by its ID or coordinate, the record is requested.
//
// handleRefs reports whether it requested any records.
func (m *Member) handleRefs(e env.Env, from idspace.ID, packed, coords []byte) (asked bool) {
	m.consider(e, from)
	var unknown []byte
	var redundant []*knownNode
	for i, r := range wire.Refs(packed) {
		p, coord := m.known.resolve(r), wire.CoordAt(coords, i)
		m.known.noteReportedCoord(e, p, coord)
		switch {
		case p == nil && (m.neighbors.want(r.Guess()) != wire.Use_USE_NONE || m.seemsNearer(r.Guess(), coord) || m.sampler.wouldSample(r.Guess())):
			unknown = wire.AppendRef(unknown, r)
		case p == nil || p.id == m.tables.Self:
		case wire.RefTo(p.id, p.stamp.Generation) != r:
			unknown = wire.AppendRef(unknown, r) // the generations differ, so one record is out of date
		case m.neighbors.want(p.id) != wire.Use_USE_NONE:
			m.consider(e, p.id)
		case !m.tables.Map.Has(p.id) && !m.tables.Leaves.Has(p.id):
			redundant = append(redundant, p)
		}
	}
	m.explore(e, redundant)
	if len(unknown) > 0 {
		e.Send(from, &wire.RecordRequest{Refs: unknown})
	}
	return len(unknown) > 0
}

// OnRecordRequest replies with the requested node records that this node has cached.
func (m *Member) OnRecordRequest(e env.Env, from idspace.ID, q *wire.RecordRequest) {
	count := wire.CountRefs(q.Refs)
	records := make([]*wire.SignedRecord, 0, count)
	coords := make([]byte, 0, count*wire.CoordSize)
	var all recordBudget
	for _, r := range wire.Refs(q.Refs) {
		if p := m.known.resolve(r); p != nil && !slices.Contains(records, p.record) && all.add(p.record) {
			records = append(records, p.record)
			coords = m.appendCoord(coords, p.id)
		}
	}
	e.Send(from, &wire.Records{Records: records, Coords: coords})
}

// OnRecords stores node records received from a peer, and probes the nodes that could enter the
// tables. The host has already verified the signatures.
func (m *Member) OnRecords(e env.Env, from idspace.ID, r *wire.Records) {
	m.learnAt(e, r.Records, r.Coords)
}

// OnHello handles the first message on a new link. The peer omits its record if it knows that this
// node already has the record.
func (m *Member) OnHello(e env.Env, from idspace.ID, h *wire.Hello) {
	m.known.clearGone(from, e.Now()) // opening a link proves the peer alive
	m.known.noteReported(e, from)
	m.noteLinkFrom(from)
	m.checkGeneration(e, from, h)
	p := m.known.find(from)
	switch {
	case h.Record != nil:
		m.learn(e, []*wire.SignedRecord{h.Record})
	case p != nil:
		m.consider(e, from)
	}
}

func (m *Member) learn(e env.Env, records []*wire.SignedRecord) { m.learnAt(e, records, nil) }

// learnAt stores node records and their network coordinates. It then probes the nodes that could
// enter the tables, best first.
func (m *Member) learnAt(e env.Env, records []*wire.SignedRecord, coords []byte) {
	candidates := make([]*knownNode, 0, len(records))
	for i, record := range records {
		id, err := m.note(e, record)
		if err != nil {
			e.Emit(&env.Dropped{Why: "node record: " + err.Error()})
			continue
		}
		p := m.known.find(id)
		m.known.noteReportedCoord(e, p, wire.CoordAt(coords, i))
		candidates = append(candidates, p)
	}
	m.rank(e, candidates)
	for _, p := range candidates {
		m.consider(e, p.id)
	}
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
	if to, ok := randomOf(e, m.tables.Map.Row(level)); ok {
		m.sendRow(e, to, rowToSend{level: level, ask: true})
	}
}
