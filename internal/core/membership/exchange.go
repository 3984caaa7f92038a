package membership

import (
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/env"
	"github.com/tapestry-dolr/tapestry/internal/idspace"
	"github.com/tapestry-dolr/tapestry/internal/wire"
	"github.com/tapestry-dolr/tapestry/neighbormap"
	"github.com/tapestry-dolr/tapestry/surrogate"
)

// exchangeLeaves sends the leaf set to one random member and asks for its own (Bamboo's
// push-pull).
func (m *Member) exchangeLeaves(e env.Env) {
	m.schedule(e, timerLeaf, m.cfg.LeafPeriod)
	ids := m.tables.Leaves.All()
	leaves := make([]neighbormap.Neighbor, len(ids))
	for i, id := range ids {
		leaves[i] = neighbormap.Neighbor{ID: id, Suspect: m.tables.Leaves.Suspected(id)}
	}
	if to, ok := m.leafPartner(e, leaves); ok {
		m.beginExchange(leafList, to)
		m.sendLeaves(e, to, asking)
	}
}

func (m *Member) sendLeaves(e env.Env, to idspace.ID, why exchangeStep) {
	l := listContent{refs: m.leafRefs()} // without coordinates: they do not matter on the ring
	digest, have := m.abridge(e, outgoingList{to, leafList, why}, &l)
	up, down := m.spanClaim()
	e.Send(to, &wire.LeafSet{
		Refs: l.refs, Coords: l.coords, WantReply: why == asking, Up: up, Down: down,
		Digest: digest, Have: have, DeadRefs: m.links.Hints(to, e.Now()),
	})
}

// exchangeRow does the same with a row of the map and a random neighbor of its level, lower
// levels more often. Before that it brings the tables up to date with what was measured since.
func (m *Member) exchangeRow(e env.Env) {
	if m.tables.Phase == surrogate.Client {
		m.findRouters(e)
		return
	}
	m.adjustSlotSize(e)
	m.remeasure(e)
	m.forgetDigests()
	if m.considerKnown(e) {
		m.exchanges[rowList].changed = e.Now() // a gap is as good a reason for exchanges as a change
	}
	m.schedule(e, timerRow, m.cfg.RowPeriod)
	quiet := m.mapIsCalm(e)
	if quiet {
		m.sampleKnown(e)
	}
	m.improve(e)
	levels := m.tables.Map.Levels()
	if levels == 0 {
		return
	}
	row := m.tables.Map.Row(min(e.Rand().IntN(levels), e.Rand().IntN(levels)))
	if quiet {
		row = m.preferKnownRows(e, row)
	}
	if to, ok := m.randomOf(e, row); ok {
		level := m.tables.Space.CommonPrefix(m.tables.Self, to)
		m.beginExchange(rowList, to)
		m.sendRow(e, to, rowToSend{level: level, ask: true})
	}
}

// mapIsCalm reports whether the map has not changed for a while. Only then rows carry
// coordinates, which are more than half of their bytes: they make a good map better. Where
// neighbors come and go all the time that is worth less than it costs.
func (m *Member) mapIsCalm(e env.Env) bool {
	return e.Now().Sub(m.exchanges[rowList].changed) > calmAfter
}

// preferKnownRows narrows a row, seven times in eight, to neighbors whose row this node has. With
// a hundred neighbors chance hardly ever picks one twice, and digests save nothing. In a calm
// overlay there is little to learn from the others.
func (m *Member) preferKnownRows(e env.Env, row []neighbormap.Neighbor) []neighbormap.Neighbor {
	known := slices.DeleteFunc(slices.Clone(row), func(n neighbormap.Neighbor) bool {
		s := m.digests[n.ID]
		return n.Suspect || s == nil || s[rowList].theirs == 0 || s[rowList].losses != m.exchanges[rowList].losses
	})
	if len(known) == 0 || e.Rand().IntN(8) == 0 {
		return row
	}
	return known
}

// remeasure orders the slots by the present round trips.
func (m *Member) remeasure(e env.Env) {
	reordered := false
	for _, n := range m.tables.Map.All() {
		if rtt, ok := m.links.RTT(n.ID); ok {
			reordered = m.tables.Map.Update(n.ID, roundRTT(rtt)) || reordered
		}
	}
	if reordered {
		m.announceChanges(e, &env.Changed{})
	}
}

// considerKnown considers the nodes that point here, since their links exist anyway. For places
// that must not stay empty it considers every node that this one knows: a candidate that refused
// may have room again, and nobody else may name it. It reports whether there was a candidate for
// such a place.
func (m *Member) considerKnown(e env.Env) (lacking bool) {
	for _, l := range m.links.All() {
		if l.Mine == wire.Use_USE_NONE && l.Theirs != wire.Use_USE_NONE {
			m.consider(e, l.ID)
		}
	}
	for _, p := range m.known.order {
		if use := m.want(p.id); use >= wire.Use_USE_SOLE {
			lacking = lacking || !m.notWorthProbing(e, p, use)
			m.consider(e, p.id)
		}
	}
	return lacking
}

// sampleKnown measures one of the nodes that this node heard of earlier, first of those that were
// drawn. In a calm overlay nobody names them again.
func (m *Member) sampleKnown(e env.Env) {
	if m.measureOne(e, m.silentDrawn(e)) || !m.sampleDue(e) {
		return
	}
	m.sample(e, slices.DeleteFunc(slices.Clone(m.known.order), func(p *knownNode) bool {
		return p.id == m.tables.Self || m.inTable(p.id)
	}))
}

// rowToSend says which row to send, and whether to ask for the receiver's row.
type rowToSend struct {
	level int
	ask   bool
}

func (m *Member) sendRow(e env.Env, to idspace.ID, r rowToSend) {
	row := m.tables.Map.Row(r.level)
	unbiased := m.unbiased(e, r.level)
	most := min(len(row)+len(unbiased), wire.MaxRefs)
	l := listContent{refs: make([]byte, 0, most*wire.RefSize)}
	settled := m.mapIsCalm(e)
	if settled {
		l.coords = make([]byte, 0, most*wire.CoordSize)
	}
	for _, n := range row[:min(len(row), wire.MaxRefs)] {
		if n.ID != to {
			l.refs = wire.AppendRef(l.refs, m.known.ref(n.ID))
			if settled {
				l.coords = m.appendCoord(l.coords, n.ID)
			}
		}
	}
	d := outgoingList{to: to, list: rowList}
	if r.ask {
		d.step = asking
	}
	for _, id := range unbiased {
		if wire.CountRefs(l.refs) < wire.MaxRefs && id != to && !slices.ContainsFunc(row, func(n neighbormap.Neighbor) bool { return n.ID == id }) {
			l.refs = wire.AppendRef(l.refs, m.known.ref(id))
			if settled {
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

// unbiased lists nodes that are named with a row, whatever their distance: those drawn for it, and
// the next ones on the ring, which nobody else would name to nodes far away.
func (m *Member) unbiased(e env.Env, level int) []idspace.ID {
	if m.cfg.NoDrawn {
		return nil
	}
	return append(m.drawnFor(e, level), m.tables.Leaves.Nearest(1)...)
}

func (m *Member) leafRefs() []byte {
	ids := m.tables.Leaves.All()
	refs := make([]byte, 0, len(ids)*wire.RefSize)
	for _, id := range ids {
		refs = wire.AppendRef(refs, m.known.ref(id))
	}
	return refs
}

const (
	// ageShare is what share of its age a new member waits between two exchanges.
	ageShare = 4
	// mapBuildTime is how long a member takes to get to know the nearest for its map.
	mapBuildTime = 5 * time.Minute
)

// schedule sets the timer of an exchange. The period is short while the tables still fill and
// grows with the node's age. It is also longer when nothing changes or the last exchanges were
// not answered.
func (m *Member) schedule(e env.Env, what uint8, period time.Duration) {
	soonest := period / time.Duration(m.cfg.Eager)
	switch age := e.Now().Sub(m.activated); {
	case m.partition.merging(e.Now()):
		period = soonest
	case age < m.cfg.EagerFor:
		period = min(max(age/ageShare, soonest), period)
	case what == timerLeaf:
		period = m.exchanges[leafList].stretch(e.Now(), period, m.cfg.Stretch)
	case age > mapBuildTime:
		period = m.exchanges[rowList].stretch(e.Now(), 2*period, m.cfg.Stretch)
	default:
		period = m.exchanges[rowList].stretch(e.Now(), period, m.cfg.Stretch)
	}
	e.SetTimer(env.TimerKey{Machine: env.Membership, What: what}, env.Jitter(e, period))
}

// randomOf draws a neighbor that is not suspected, so that a node that is behind gets no more
// work. It changes the slice, so callers pass a copy.
func (m *Member) randomOf(e env.Env, among []neighbormap.Neighbor) (idspace.ID, bool) {
	alive := slices.DeleteFunc(among, func(n neighbormap.Neighbor) bool { return n.Suspect })
	if len(alive) == 0 {
		return idspace.ID{}, false
	}
	return alive[e.Rand().IntN(len(alive))].ID, true
}

// OnLeafSet takes a member's leaf set as candidates.
func (m *Member) OnLeafSet(e env.Env, from idspace.ID, s *wire.LeafSet) {
	open := m.takeHearsay(e, from, s.Refs, s.Coords)
	m.takeSpanClaim(e, from, s)
	m.passHints(e, from, s.DeadRefs)
	a := incomingList{from, leafList, s.Digest, s.Have, s.Whole() && !open}
	if lacking := m.takeDigests(a); m.tables.Phase != surrogate.Idle && (s.WantReply || lacking) {
		m.sendLeaves(e, from, answering)
	}
}

// OnRow takes a neighbor's row as candidates.
func (m *Member) OnRow(e env.Env, from idspace.ID, r *wire.Row) {
	m.noteOtherJoiners(from)
	open := m.takeHearsay(e, from, r.Refs, r.Coords)
	m.passHints(e, from, r.DeadRefs)
	lacking := false
	if int(r.Level) == m.tables.Space.CommonPrefix(m.tables.Self, from) {
		lacking = m.takeDigests(incomingList{from, rowList, r.Digest, r.Have, r.Whole() && !open})
	}
	if m.tables.Phase != surrogate.Idle && (r.WantReply && int(r.Level) < m.tables.Space.Digits() || lacking) {
		m.sendRow(e, from, rowToSend{level: int(r.Level)})
	}
}

// passHints has heartbeat look after nodes that a neighbor has found dead.
func (m *Member) passHints(e env.Env, from idspace.ID, dead []byte) {
	if len(dead) > 0 {
		e.Post(&env.Hints{From: from, Refs: dead})
	}
}

// takeHearsay handles the nodes that a peer names. Known nodes go to the gate if a table has room
// for them. One of the others is measured: it may be nearer than a neighbor. Of unknown nodes it
// asks for the records of those that would be wanted, at the distance that their coordinates say.
// It reports whether it has asked for any.
func (m *Member) takeHearsay(e env.Env, from idspace.ID, packed, coords []byte) (asked bool) {
	m.consider(e, from)
	var strangers []byte
	var redundant []*knownNode
	for i, r := range wire.Refs(packed) {
		p, coord := m.known.resolve(r), wire.CoordAt(coords, i)
		m.noteSaid(e, p, coord)
		switch {
		case p == nil && (m.want(r.Guess()) != wire.Use_USE_NONE || m.seemsNearer(r.Guess(), coord) || m.wouldDraw(r.Guess())):
			strangers = wire.AppendRef(strangers, r)
		case p == nil || p.id == m.tables.Self:
		case wire.RefTo(p.id, p.stamp.Generation) != r:
			strangers = wire.AppendRef(strangers, r) // its record is new, or the sender's is old
		case m.want(p.id) != wire.Use_USE_NONE:
			m.consider(e, p.id)
		case !m.tables.Map.Has(p.id) && !m.tables.Leaves.Has(p.id):
			redundant = append(redundant, p)
		}
	}
	m.sample(e, redundant)
	if len(strangers) > 0 {
		e.Send(from, &wire.RecordRequest{Refs: strangers})
	}
	return len(strangers) > 0
}

// OnRecordRequest sends the records that a neighbor asks for.
func (m *Member) OnRecordRequest(e env.Env, from idspace.ID, q *wire.RecordRequest) {
	most := wire.CountRefs(q.Refs)
	records := make([]*wire.SignedRecord, 0, most)
	coords := make([]byte, 0, most*wire.CoordSize)
	var all recordBudget
	for _, r := range wire.Refs(q.Refs) {
		if p := m.known.resolve(r); p != nil && !slices.Contains(records, p.record) && all.add(p.record) {
			records = append(records, p.record)
			coords = m.appendCoord(coords, p.id)
		}
	}
	e.Send(from, &wire.Records{Records: records, Coords: coords})
}

// OnRecords takes records, which the host has verified, as candidates.
func (m *Member) OnRecords(e env.Env, from idspace.ID, r *wire.Records) {
	m.learnAt(e, r.Records, r.Coords)
}

// OnHello takes the record of a peer that has opened a link. The peer leaves its record out if it
// has heard that this node knows it.
func (m *Member) OnHello(e env.Env, from idspace.ID, h *wire.Hello) {
	m.known.clearGone(from, e.Now()) // dead nodes open no links
	m.noteNamed(e, from)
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

// learnAt is learn with the coordinates that came beside the records. All are noted before the
// first node is considered, so that the nearest come first.
func (m *Member) learnAt(e env.Env, records []*wire.SignedRecord, coords []byte) {
	candidates := make([]*knownNode, 0, len(records))
	for i, record := range records {
		id, err := m.note(e, record)
		if err != nil {
			e.Emit(&env.Dropped{Why: "node record: " + err.Error()})
			continue
		}
		p := m.known.find(id)
		m.noteSaid(e, p, wire.CoordAt(coords, i))
		candidates = append(candidates, p)
	}
	m.rank(e, candidates)
	for _, p := range candidates {
		m.consider(e, p.id)
	}
}
