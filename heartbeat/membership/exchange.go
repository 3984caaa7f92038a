package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/neighbormap/links"
	"github.com/tapestry-dolr/tapestry/protocol/env"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// exchanger gossips leaf sets and rows with neighbors (docs/protocol/membership.md §5.5).
//
// Invariants: a received list adds no node to the tables and removes none, but only yields
// candidates. Digests are stored only for linked peers, and deleted in the period after an unlink.
type exchanger struct {
	nodeState
	cfg         Config
	neighbors   *neighborTables
	unreachable *unreachableSet
	sampler     *peerSampler
	candidates  *probeQueue
	explorer    *explorer
	merge       *mergeWindow // written by partitionHealer

	exchanges  [listKinds]exchangeState
	digests    map[idspace.ID]*[listKinds]digestPair // by peer
	lastRefill mono.Time                             // time of the last row request for an emptied slot
}

// exchangeLeaves sends the leaf set to one ring neighbor and requests that neighbor's leaf set in
// return (Bamboo's push-pull).
func (x *exchanger) exchangeLeaves(e env.Env) {
	x.schedule(e, timerLeaf, x.cfg.LeafPeriod)
	if to, ok := x.leafPartner(e); ok {
		x.beginExchange(leafList, to)
		x.sendLeaves(e, to, stepRequest)
	}
}

func (x *exchanger) sendLeaves(e env.Env, to idspace.ID, why exchangeStep) {
	l := listContent{refs: x.neighbors.leafRefs()} // no coordinates: leaf set membership does not depend on RTT
	digest, have := x.abridge(e, to, leafList, why, &l)
	up, down := x.spanClaim()
	e.Send(to, &wire.LeafSet{
		Refs: l.refs, WantReply: why == stepRequest, Up: up, Down: down,
		Digest: digest, Have: have, DeadRefs: x.links.Hints(to, e.Now()), HubRef: x.candidates.hubRef(e),
	})
}

// exchangeRow exchanges one row of the map with a random neighbor, preferring rows of low levels.
func (x *exchanger) exchangeRow(e env.Env) {
	x.exchangeInSite(e)
	levels := x.tables.Map.Levels()
	if levels == 0 {
		return
	}
	row := x.tables.Map.Row(min(e.Rand().IntN(levels), e.Rand().IntN(levels)))
	if x.neighbors.mapIsStable(e) {
		row = x.preferKnownRows(e, row)
	}
	if to, ok := randomOf(e, row); ok {
		level := x.tables.LevelOf(to)
		x.beginExchange(rowList, to)
		x.sendRow(e, to, level, stepRequest)
	}
}

// requestRows exchanges every row of the map, each with a random neighbor in that row.
func (x *exchanger) requestRows(e env.Env) {
	for level := range x.tables.Map.Levels() {
		if to, ok := randomOf(e, x.tables.Map.Row(level)); ok {
			x.sendRow(e, to, level, stepRequest)
		}
	}
}

// exchangeInSite exchanges the first row with a random neighbor in this node's site, while the map
// is being built. That row lists the other nodes of the site, which all need links to each other to
// agree on their near nodes.
func (x *exchanger) exchangeInSite(e env.Env) {
	if x.neighbors.age(e.Now()) > mapBuildTime || x.links.ShortLived() {
		return
	}
	local := slices.DeleteFunc(x.tables.Map.All(), func(n neighbormap.Neighbor) bool { return !x.sharesSite(n.ID) })
	if to, ok := randomOf(e, local); ok {
		x.sendRow(e, to, 0, stepRequest)
	}
}

// sharesSite reports whether id is a neighbor in this node's site, and the site must be discovered:
// the overlay has other sites, and is larger than the leaf set.
func (x *exchanger) sharesSite(id idspace.ID) bool {
	l := x.links.Link(id)
	leaves := x.tables.Leaves
	return l != nil && l.InSite() && leaves.Len() == len(leaves.CW())+len(leaves.CCW()) && !x.links.AllWithin(links.SiteRTT)
}

// preferKnownRows narrows the choice of partner for a row exchange, to save bandwidth. Seven times
// in eight, it returns only those neighbors in row whose own row this node already has, so that the
// exchange needs just a digest. A uniform choice among a hundred neighbors would rarely repeat a
// partner. Little is lost, because in a stable overlay a new partner reports few new nodes.
func (x *exchanger) preferKnownRows(e env.Env, row []neighbormap.Neighbor) []neighbormap.Neighbor {
	known := slices.DeleteFunc(slices.Clone(row), func(n neighbormap.Neighbor) bool {
		s := x.digests[n.ID]
		return n.Suspect || s == nil || s[rowList].theirs == 0 || s[rowList].losses != x.neighbors.losses[rowList]
	})
	if len(known) == 0 || e.Rand().IntN(8) == 0 {
		return row
	}
	return known
}

func (x *exchanger) sendRow(e env.Env, to idspace.ID, level int, step exchangeStep) {
	row := x.tables.Map.Row(level)
	if x.tables.Client { // It has no leaf set, and its routers may be in any row.
		row = x.tables.Map.All()
	}
	unbiased := x.sampler.unbiased(e, level)
	maxRefs := min(len(row)+len(unbiased), wire.MaxRefs)
	l := listContent{refs: make([]byte, 0, maxRefs*wire.RefSize)}
	withCoords := x.neighbors.mapIsStable(e) || x.sharesSite(to)
	if withCoords {
		l.coords = make([]byte, 0, maxRefs*wire.CoordSize)
	}
	add := func(id idspace.ID) {
		if id == to {
			return
		}
		l.refs = x.known.appendRefs(l.refs, id)
		if withCoords {
			l.coords = x.candidates.appendCoord(l.coords, id)
		}
	}
	for _, n := range row[:min(len(row), wire.MaxRefs)] {
		add(n.ID)
	}
	for _, id := range unbiased {
		if wire.CountRefs(l.refs) < wire.MaxRefs && !slices.ContainsFunc(row, func(n neighbormap.Neighbor) bool { return n.ID == id }) {
			add(id)
		}
	}
	digest, have := uint32(0), uint32(0)
	if level == x.tables.LevelOf(to) {
		digest, have = x.abridge(e, to, rowList, step, &l)
	}
	e.Send(to, &wire.Row{
		Level: uint32(level), Refs: l.refs, Coords: l.coords, WantReply: step == stepRequest,
		Digest: digest, Have: have, DeadRefs: x.links.Hints(to, e.Now()),
	})
}

const (
	// ageDivisor sets a new member's interval between table exchanges. The interval is the time since
	// the join divided by ageDivisor.
	ageDivisor = 4
	// mapBuildTime is roughly how long a new member needs to find the closest nodes for its map.
	mapBuildTime = 5 * time.Minute
)

// scheduleBoth schedules the next leaf set exchange and the next row exchange.
func (x *exchanger) scheduleBoth(e env.Env) {
	x.schedule(e, timerLeaf, x.cfg.LeafPeriod)
	x.schedule(e, timerRow, x.cfg.RowPeriod)
}

// schedule sets timer what, for the next leaf set or row exchange. period is the base interval. The
// actual interval is shorter right after the join and while two overlays merge. It is longer while
// the tables are stable, exchanges go unanswered or the link is congested.
func (x *exchanger) schedule(e env.Env, what uint8, period time.Duration) {
	soonest := period / time.Duration(x.cfg.Eager)
	switch age := x.neighbors.age(e.Now()); {
	case e.Congested() && (age < EagerFor || x.merge.isOpen(e.Now())):
		period = max(period/2, x.cfg.LeafPeriod)
	case x.merge.isOpen(e.Now()):
		period = soonest
	case age < EagerFor:
		period = min(max(age/ageDivisor, soonest), period)
	default:
		list := rowList
		if what == timerLeaf {
			list = leafList
		} else if age > mapBuildTime {
			period *= 2
		}
		period = x.exchanges[list].stretch(x.neighbors.unchangedFor(list, e.Now()), period)
	}
	e.SetTimer(timerKey(what), env.Jitter(e, period))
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

// onLeafSet handles a peer's leaf set. The listed nodes become candidates for this node's tables.
// This node replies with its own leaf set if the peer requested it or turns out not to have it.
func (x *exchanger) onLeafSet(e env.Env, from idspace.ID, s *wire.LeafSet) {
	open := x.handleRefs(e, from, s.Refs, s.Coords)
	x.handleSpanClaim(e, from, s)
	x.candidates.onHubNamed(e, from, s.HubRef)
	x.passHints(e, from, s.DeadRefs)
	a := incomingList{from, leafList, s.Digest, s.Have, s.Whole() && !open}
	lacking := x.updateDigests(a)
	if x.tables.Phase != surrogate.Idle && (s.WantReply || lacking) {
		x.sendLeaves(e, from, stepReply)
	}
}

// onRow handles a row of a peer's neighbor map. The listed nodes become candidates for this node's
// tables. This node replies with its own row if the peer requested it or turns out not to have it.
func (x *exchanger) onRow(e env.Env, from idspace.ID, r *wire.Row) {
	open := x.handleRefs(e, from, r.Refs, r.Coords)
	x.passHints(e, from, r.DeadRefs)
	lacking := false
	if int(r.Level) == x.tables.LevelOf(from) {
		lacking = x.updateDigests(incomingList{from, rowList, r.Digest, r.Have, r.Whole() && !open})
	}
	requested := r.WantReply && int(r.Level) < x.tables.Space.Digits()
	if x.tables.Phase != surrogate.Idle && (requested || lacking) {
		x.sendRow(e, from, int(r.Level), stepReply)
	}
}

// passHints asks heartbeat to probe the nodes that a neighbor reports as dead.
func (x *exchanger) passHints(e env.Env, from idspace.ID, dead []byte) {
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
func (x *exchanger) handleRefs(e env.Env, from idspace.ID, packed, coords []byte) (asked bool) {
	x.candidates.consider(e, from)
	var unknown []byte
	var redundant []*knownNode
	for i, r := range wire.Refs(packed) {
		p, coord := x.known.resolve(r), wire.CoordAt(coords, i)
		x.known.noteReportedCoord(e, p, coord)
		if p != nil && p.gone {
			p.listedBy = new(from)
		}
		switch {
		case p == nil && (x.neighbors.want(r.Guess()) != wire.Use_USE_NONE || x.explorer.seemsNearer(r.Guess(), coord) || x.sampler.wouldSample(r.Guess())):
			unknown = wire.AppendRef(unknown, r)
		case p == nil || p.id == x.tables.Self:
		case wire.RefTo(p.id, p.stamp.Generation) != r:
			unknown = wire.AppendRef(unknown, r) // the generations differ, so one record is out of date
		case x.neighbors.want(p.id) != wire.Use_USE_NONE:
			x.candidates.consider(e, p.id)
		case !x.tables.Has(p.id):
			redundant = append(redundant, p)
		}
	}
	x.explorer.explore(e, redundant)
	if len(unknown) > 0 {
		e.Send(from, &wire.RecordRequest{Refs: unknown})
	}
	return len(unknown) > 0
}

// refill looks for a new node for the slot that the lost neighbor gone has left empty. It probes
// the known nodes that fit the slot. Subject to a rate limit, it also asks one neighbor of the same
// level for its row.
func (x *exchanger) refill(e env.Env, gone idspace.ID) {
	x.candidates.fillSlot(e, gone)
	if x.lastRefill != 0 && e.Now().Sub(x.lastRefill) < x.cfg.LeafPeriod/4 {
		return
	}
	x.lastRefill = e.Now()
	level := x.tables.LevelOf(gone)
	if to, ok := randomOf(e, x.tables.Map.Row(level)); ok {
		x.sendRow(e, to, level, stepRequest)
	}
}

// requestCandidates asks the given member for nodes that could serve as this client's routers. It
// requests two lists: the first row of the member's neighbor map, whose nodes are close to the
// member, and the member's leaf set, which is nonempty even in a very small overlay.
func (x *exchanger) requestCandidates(e env.Env, to idspace.ID) {
	x.sendRow(e, to, 0, stepRequest)
	x.sendLeaves(e, to, stepRequest)
}
